//! The gateway SDK: connects the devices behind a gateway to their twins on a Twinmesh node.
//!
//! [`Gateway::open`] opens a durable outbox and maintains a session with the node. Messages from devices
//! ([`Gateway::report`], [`Gateway::event`]) are numbered, made durable and sent, and leave the outbox only after the
//! node has committed them, or as dead letters. Desired state changes arrive as a stream ([`Gateway::desired`]), and
//! method calls go to handlers ([`Gateway::on_method`]). [`Gateway::get`] and [`Gateway::read_all`] read the site's
//! twins, and [`Gateway::call`] calls their behaviours.
//!
//! # Guarantees
//!
//! - Once `report` returns `Ok`, the message survives any crash (`outbox::writer`). Unless it becomes a dead letter, it
//!   takes effect once, possibly merged with later reports, because sequence numbers are never reused (`stay`).
//! - One device never blocks another (`core::refusals`). A permanently refused message becomes a dead letter
//!   ([`Gateway::dead_letters`]), and a message that must wait delays only its own device.
//! - Every resource is bounded ([`limits`]). A call that would exceed a limit returns an error, or waits.
//!
//! # Terms
//!
//! - **Boot**: one run of the gateway on an outbox. The boot number increases each time the outbox is opened.
//! - **Stay**: a period in which this gateway serves one device. Messages have sequence numbers within their stay.
//! - **Attachment**: a stay that the node has accepted. Only a twin's latest attachment may write `reported`.
//! - **Cap**: the outbox's size limit, [`Options::outbox_bytes_max`].
//! - **Neighbour**: another gateway on the same LAN. The **proxy** is the gateway that holds the site's shared uplink
//!   and relays its neighbours' sessions; see [`Lan`].

mod availability;
mod call;
mod contest;
mod core;
mod dead_letters;
mod draft;
mod error;
mod feature_requests;
mod gateway;
mod health;
mod http_proxy;
mod lan;
pub mod limits;
mod method;
mod nodes;
mod options;
mod outbox;
mod patch;
mod readings;
mod receipt;
mod session;
mod shared;
mod status;
mod stay;
mod update;

pub use crate::availability::Availability;
pub use crate::call::CallError;
pub use crate::core::admission::AppendError;
pub use crate::core::attaching::TwinLink;
pub use crate::core::dead_letters::{DeadLetterPage, ListedDeadLetter, NotReplayed, Outlook};
pub use crate::core::desired::DesiredChange;
pub use crate::core::merging::MERGED_ALARM;
pub use crate::core::refusals::LOST_EVENT;
pub use crate::core::stranded::StrandedReport;
pub use crate::dead_letters::{ReplayError, Replayed};
pub use crate::draft::{Observation, Report, SourcePosition};
pub use crate::error::{GetError, OpenError, ReportError};
pub use crate::gateway::{DesiredChanges, Gateway};
pub use crate::health::GatewayHealth;
pub use crate::http_proxy::{HttpProxy, HttpProxyError};
pub use crate::lan::Lan;
pub use crate::method::{MethodAnswer, MethodCall};
pub use crate::nodes::{NodeList, NodeListError};
pub use crate::options::{Extensions, Options, TraceBatch};
#[doc(hidden)]
pub use crate::outbox::any_rows::outbox_rows_again;
pub use crate::outbox::body::Body;
pub use crate::outbox::dead_letters::{DeadLetter, DeadLetterId};
pub use crate::outbox::disk::{DirectoryDisk, OUTBOX_FILE, OutboxDisk};
pub use crate::outbox::file::OutboxError;
pub use crate::outbox::format::Class;
pub use crate::receipt::{NotAcked, Receipt, Receipts};
pub use crate::session::enrolment::{EnrolledBox, Enrolment, EnrolmentError};
pub use crate::status::{Counters, CreditLeft, Status, WaitingDevice};
pub use crate::update::{Property, Update};
/// The type of the request and response bodies of [`Gateway::ask_feature`].
pub use bytes::Bytes;
/// The database library of the outbox file, re-exported because [`OutboxDisk`] names its types.
pub use redb;
/// The span type passed to [`TraceBatch`].
pub use tracing::Span;
// Types from other crates that appear in this API, so that applications need not depend on those crates.
pub use twin_core::alarm::{Alarm, Severity};
pub use twin_core::availability::{AvailabilityState, UnknownValue};
pub use twin_core::clock::{Clock, SystemClock};
pub use twin_core::command::StateBody;
pub use twin_core::ids::{GatewayId, GatewayName, IdError, SiteId, TwinId};
pub use twin_core::numbers::{AttachmentNo, Boot, Incarnation, OutboxId, Seq, Stay, Version, WallTime};
pub use twin_core::op::Op;
pub use twin_core::path::{Path, PointerError};
pub use twin_core::provenance::ReportOrigin;
pub use twin_core::refusal::{Refusal, RuleViolation};
pub use twin_core::section::{Reported, Section, Versioned};
pub use twin_core::value::{DecodeError, Members, Number, Value};
pub use twin_core::view::{Office, OpenView, TwinView, ViewError};
pub use twin_transports::auth::{
    ClientCertificate, Credentials, CredentialsError, GatewaySecret, Identity, SecretError,
};
pub use twin_transports::entropy::{Entropy, EntropyError, SystemEntropy};
pub use twin_transports::frames::fleet::{OPEN_TUNNEL, USE_TUNNEL};
pub use twin_transports::frames::health::HealthError;

/// Compiles the examples in the manual as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../../docs/gateway-sdk.md")]
struct Manual;
