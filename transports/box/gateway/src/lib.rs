//! The gateway SDK: connects the devices behind a gateway to their twins on a Twinmesh node.
//!
//! [`Gateway::open`] opens a durable outbox, and maintains a session with the node. Most gateways then need three
//! calls:
//!
//! 1. [`Gateway::attach`] starts serving a device.
//! 2. [`Gateway::desired`] receives what the device should do. [`Value::decode`] turns that into your own type.
//! 3. [`Gateway::report`] reports the device's state, also while offline. A desired value counts as applied once the
//!    same value is reported. [`Receipt::acked`] waits until the node has committed the report.
//!
//! ```no_run
#![doc = include_str!("../examples/minimal.rs")]
//! ```
//!
//! # Further calls
//!
//! | to | use |
//! |---|---|
//! | reject a desired value, or confirm it without a report | [`Gateway::reject_desired`], [`Gateway::ack_desired`] |
//! | send an event or an alarm | [`Gateway::event`], [`Gateway::alarm`] |
//! | answer a device's methods | [`Gateway::on_method`] |
//! | declare whether a device is reachable | [`Gateway::declare`] |
//! | read the site's twins, or call their behaviours | [`Gateway::get`], [`Gateway::read_all`], [`Gateway::call`] |
//! | share one uplink with the site's other gateways | [`Options::lan`] |
//! | find out why a report is waiting | [`Gateway::status`], [`Status::why_waiting`] |
//! | drain the outbox and stop | [`Gateway::shutdown`] |
//!
//! # Reporting in special cases
//!
//! | case | instead of `report` |
//! |---|---|
//! | several reports must be queued atomically, or the patch is already a [`Value`] | [`Gateway::report_all`] |
//! | a file or queue is replayed, and must resume after a crash | [`Gateway::report_all`] with [`Report::at`] |
//! | a full outbox should delay the caller, not fail | set [`Options::wait_at_cap`] |
//! | readings have their own time of measurement | [`Gateway::report_observations`] |
//! | the rate is so high that building JSON costs too much | [`Gateway::update`], [`Gateway::update_all`] |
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
mod unknown_devices;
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
pub use crate::lan::Lan;
pub use crate::method::{MethodAnswer, MethodCall};
pub use crate::nodes::{NodeList, NodeListError};
pub use crate::options::{Extensions, Options, TraceBatch};
#[doc(hidden)]
pub use crate::outbox::any_rows::outbox_rows_again;
pub use crate::outbox::body::Body;
pub use crate::outbox::dead_letters::{DeadLetter, DeadLetterId};
pub use crate::outbox::disk::OUTBOX_FILE;
#[doc(hidden)]
pub use crate::outbox::disk::{DirectoryDisk, OutboxDisk};
pub use crate::outbox::file::OutboxError;
pub use crate::outbox::format::Class;
pub use crate::receipt::{NotAcked, Receipt, Receipts};
pub use crate::session::enrolment::{EnrolledBox, Enrolment, EnrolmentError};
pub use crate::status::{Counters, CreditLeft, Status, WaitingDevice};
pub use crate::update::{Property, Update};
/// The type of the request and response bodies of [`Gateway::ask_feature`].
pub use bytes::Bytes;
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
pub use twin_transports::http_proxy::{HttpProxy, HttpProxyError};
