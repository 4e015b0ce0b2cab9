//! The commands that a grain accepts, and its answers.

mod answer;

use crate::alarm::Alarm;
use crate::availability::Declaration;
use crate::credentials::DeviceCredentials;
use crate::fleet_change::FleetChangeStep;
use crate::history::{AuthoredCommand, Writer};
use crate::ids::{GatewayId, SiteId};
use crate::numbers::{AttachmentNo, Boot, CallNo, OutboxId, Seq, Stay, Version};
use crate::once::IdempotentChange;
use crate::op::Op;
use crate::path::Path;
use crate::payload::Payload;
use crate::provenance::Provenance;
use crate::report::PackedReport;
use crate::value::Value;
use crate::view::ViewAudience;
use crate::will::WillChange;

pub use self::answer::{CommandAnswer, DesiredDelta, LatestAttachment};

/// A change of `tags` or `desired` from the back office, as the REST API expresses it. The grain translates it to path
/// operations.
#[derive(Clone, Debug, PartialEq)]
pub struct SectionChange {
    /// The path within the section; the root for the whole section.
    pub at: Path,
    /// The change to make at that path.
    pub kind: ChangeKind,
}

impl SectionChange {
    /// The change that a merge patch of a twin makes to one section. Null removes the section, which leaves it empty.
    pub fn merge_patch(patch: Value) -> Self {
        Self {
            at: Path::root(),
            kind: if patch == Value::Null { ChangeKind::Remove } else { ChangeKind::Merge(patch) },
        }
    }
}

/// The kind of change that a REST request makes to a section, or to a part of a section.
#[derive(Clone, Debug, PartialEq)]
pub enum ChangeKind {
    /// RFC 7396 merge patch.
    Merge(Value),
    /// Full replacement; nulls inside count as absent.
    Replace(Value),
    /// Removes the property; refused with `PathNotFound` if it does not exist. At the root, replaces the section with
    /// `{}`.
    Remove,
    /// Wraps another change, so that setting a property to its current value counts as a change and is sent to the
    /// device again.
    Again(Box<Self>),
}

impl ChangeKind {
    /// Wraps the change in [`ChangeKind::Again`].
    #[must_use]
    pub fn again(self) -> Self {
        Self::Again(Box::new(self))
    }
}

/// The precondition of a write, usually from `If-Match` or `If-None-Match`. Etags are compared with the steering etag,
/// which covers `tags` and `desired`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Precondition {
    /// No precondition.
    #[default]
    None,
    /// `If-Match: *`: the twin must exist.
    Exists,
    /// `If-None-Match: *`: the twin must not exist.
    Absent,
    /// `If-Match` with etags: one of them must be the current steering etag.
    AnyOf(Vec<String>),
    /// This gateway must be the last one that served the twin.
    LastServedBy(GatewayId),
    /// For a line of an export: the write must not change a section that is newer than this etag. An etag of another
    /// incarnation or lineage says nothing.
    ExportedAt(String),
}

/// The sender of a numbered message: the gateway, its outbox, and the `Stay` during which it queued the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageSender {
    /// The authenticated gateway of the session.
    pub gateway: GatewayId,
    /// The id of the gateway's outbox, as committed in the session's hello.
    pub outbox: OutboxId,
    /// The `Stay` that was current when the message was appended to the outbox.
    pub stay: Stay,
}

/// The content of a numbered message of the twin-state class.
#[derive(Clone, Debug, PartialEq)]
pub enum StateBody {
    /// Path operations on `reported`.
    Report(Vec<Op>),
    /// The device has applied all changes up to this version of `desired`.
    DesiredApplied(Version),
    /// The device rejects the value that `version` set at `path`.
    DesiredRejected {
        /// The rejected property.
        path: Path,
        /// The version of `desired` that the device rejects.
        version: Version,
        /// A human-readable reason.
        reason: String,
    },
    /// A placeholder for messages that are permanently lost (dead-lettered or refused). Their sequence numbers count as
    /// seen.
    Lost,
}

/// A command to a twin.
#[derive(Clone, Debug, PartialEq)]
pub enum TwinCommand {
    /// REST PUT: creates the twin, or replaces the sections given.
    Put {
        /// The twin's site. If the twin already exists in a different site, the command is refused with `OtherSite`.
        site: Option<SiteId>,
        /// New tags; `None` leaves them unchanged, or empty for a new twin.
        tags: Option<Value>,
        /// New `desired`; `None` leaves it unchanged, or empty for a new twin.
        desired: Option<Value>,
        /// The precondition that must hold.
        precondition: Precondition,
    },
    /// Like [`TwinCommand::Put`], but answered with [`CommandAnswer::Steered`] instead of the whole document, because in
    /// bulk work rendering each document would cost more than the change.
    PutBriefly {
        /// The twin's site. If the twin already exists in a different site, the command is refused with `OtherSite`.
        site: Option<SiteId>,
        /// New tags; `None` leaves them unchanged, or empty for a new twin.
        tags: Option<Value>,
        /// New `desired`; `None` leaves it unchanged, or empty for a new twin.
        desired: Option<Value>,
        /// The precondition that must hold.
        precondition: Precondition,
        /// The device's new credentials, stored in the same commit. With `None`, an existing device keeps its
        /// credentials, and a new device uses the key that the cluster derives for it.
        credentials: Option<Box<DeviceCredentials>>,
    },
    /// Replaces all of the device's credentials with these.
    Register(Box<DeviceCredentials>),
    /// REST PATCH, and PUT/PATCH/DELETE of a section or a part of it.
    Steer {
        /// Change of tags.
        tags: Option<SectionChange>,
        /// The change to `desired`.
        desired: Option<SectionChange>,
        /// The precondition that must hold.
        precondition: Precondition,
    },
    /// Like [`TwinCommand::Steer`], but answered with [`CommandAnswer::Steered`] instead of the whole document, for
    /// bulk work.
    SteerBriefly {
        /// Change of tags.
        tags: Option<SectionChange>,
        /// The change to `desired`.
        desired: Option<SectionChange>,
        /// The precondition that must hold.
        precondition: Precondition,
    },
    /// Changes `desired` and `reported` atomically, for a client that may write both. The command has no sequence
    /// number, so a duplicate is applied twice.
    ChangeBoth {
        /// The client's site. The command is refused for a twin of another site.
        site: SiteId,
        /// If the twin does not exist, create it in `site`, with the change applied.
        may_create: bool,
        /// The change to `desired`.
        desired: Option<SectionChange>,
        /// The change to `reported`.
        reported: Option<SectionChange>,
        /// The [state version](crate::view::TwinView::state_version) that the twin must have, in full or
        /// [short](crate::recovery::short_version) form. `None` matches any version.
        state_version: Option<u64>,
    },
    /// Applies the twin's step of a fleet change, and records the step in the same commit. Answered with
    /// [`CommandAnswer::Done`].
    FleetStep(Box<FleetChangeStep>),
    /// A `Put`, a `Steer` or a method call with an idempotency key. Executed by
    /// [`Twin::step_once`](crate::twin::Twin::step_once).
    Once(Box<IdempotentChange>),
    /// A change together with the author to record in the twin's history. Created by [`TwinCommand::by`].
    By(Box<AuthoredCommand>),
    /// Wraps a command from a caller who is limited to one site. Checked by
    /// [`Twin::unwrap_in_site`](crate::twin::Twin::unwrap_in_site).
    InSite {
        /// The caller's site.
        site: SiteId,
        /// The command for a twin of that site.
        command: Box<Self>,
    },
    /// REST DELETE of the twin. The device's credentials remain, for a later twin with this id.
    Delete {
        /// The precondition that must hold.
        precondition: Precondition,
    },
    /// Like [`TwinCommand::Delete`], but also deletes the device's credentials.
    Deregister {
        /// The precondition that must hold.
        precondition: Precondition,
    },
    /// Reads the whole document.
    Read,
    /// Reads the whole document in packed form: see [`crate::view`].
    View {
        /// The audience that the view is made for.
        audience: ViewAudience,
    },
    /// Reads the changes of `desired` since a version, as path operations or a snapshot.
    ReadDelta {
        /// The version that the caller already has; 0 if it has none.
        since: Version,
    },
    /// A gateway begins or resumes a `Stay`, its period of serving the device.
    Attach {
        /// The attaching gateway and its `Stay`.
        sender: MessageSender,
        /// The last attachment number that the gateway saw, or 0 if it has seen none.
        saw: AttachmentNo,
        /// Whether to create the twin if it does not exist, as when the site's enrolment is open.
        may_create: bool,
        /// Whether the `Stay` began in the gateway's current boot. A `Stay` from an earlier boot may take the device
        /// from another gateway only to regain an attachment that was lost in a restore.
        is_new: bool,
        /// The version of the gateway's copy of `desired`, or 0 if the gateway has no copy.
        knows: Version,
    },
    /// Ends the hold that lets a device keep its newer `desired` after a restore, so that the device gets the twin's
    /// `desired`. Answered with `Duplicate` if there is no hold.
    Release,
    /// The gateway no longer serves the device.
    Detach {
        /// The detaching gateway and its `Stay`.
        sender: MessageSender,
    },
    /// A numbered message of the twin-state class, covering the sequence numbers `first..=last`. The range has more
    /// than one number if messages were coalesced.
    State {
        /// The sending gateway, and the `Stay` during which it sent the message.
        sender: MessageSender,
        /// The first sequence number that the message covers.
        first: Seq,
        /// The last sequence number that the message covers.
        last: Seq,
        /// The message's content.
        body: StateBody,
    },
    /// A numbered message with path operations on `reported`, still packed as they arrived in a frame.
    Report {
        /// The sending gateway, and the `Stay` during which it sent the report.
        sender: MessageSender,
        /// The first sequence number that the message covers.
        first: Seq,
        /// The last sequence number that the message covers.
        last: Seq,
        /// The operations.
        report: PackedReport,
    },
    /// A numbered message of the alarm class.
    Alarm {
        /// The sending gateway, and the `Stay` during which it sent the alarm.
        sender: MessageSender,
        /// The first sequence number that the message covers.
        first: Seq,
        /// The last sequence number that the message covers. Equal to `first`, unless the message declares a range of
        /// alarms lost.
        last: Seq,
        /// The alarm; `None` if the gateway has permanently lost these messages, whose numbers then count as seen.
        alarm: Option<Box<Alarm>>,
        /// The alarm's age and origin.
        provenance: Provenance,
    },
    /// Reads the latest alarms.
    ReadAlarms,
    /// A device's event. Its sequence number is scoped to the outbox, boot and twin. The gateway does not need to be
    /// attached.
    Event {
        /// The gateway that sent the event. `sender.stay` is not used.
        sender: MessageSender,
        /// The gateway's boot in which the event got its sequence number.
        boot: Boot,
        /// The event's sequence number.
        seq: Seq,
        /// Event name.
        name: String,
        /// Payload.
        payload: Payload,
        /// The event's age and origin.
        provenance: Provenance,
    },
    /// An event without a sequence number, used when several clients may publish events for the twin. It cannot be
    /// deduplicated, so a retry is published again.
    UnnumberedEvent {
        /// The client's site. The command is refused for a twin of another site.
        site: SiteId,
        /// Event name.
        name: String,
        /// Payload.
        payload: Payload,
    },
    /// The attached gateway has received `desired` up to this version.
    DesiredDelivered {
        /// The gateway that received the version.
        gateway: GatewayId,
        /// The highest version received.
        version: Version,
    },
    /// Sets an MQTT device's subscriptions, which persist while it is offline.
    Listens {
        /// The attached gateway.
        gateway: GatewayId,
        /// See [`HeadRow::listens`](crate::rows::HeadRow::listens).
        listens: u32,
    },
    /// The attached gateway declares the device's availability.
    Declare {
        /// The authenticated gateway.
        gateway: GatewayId,
        /// The declaration.
        declaration: Box<Declaration>,
    },
    /// Stores a note about the device, outside the twin's three sections.
    Note(DeviceNote),
    /// Stores, discards or publishes the device's MQTT last will.
    Will(Box<WillChange>),
    /// A request to a [`TurnHook`](crate::grain::TurnHook) of the owning cell. If no hook handles the request, the twin
    /// refuses it.
    Hook(HookRequest),
    /// Opens a direct method call. The call's number is committed first, and the call is then sent to the gateway only
    /// once.
    CallMethod {
        /// Method name.
        method: String,
        /// Payload.
        payload: Payload,
        /// How long the caller waits, in milliseconds.
        timeout_ms: u64,
    },
    /// Closes a method call (answered, timed out or lost).
    CloseCall {
        /// The number of the call to close.
        call: CallNo,
        /// The call's outcome, if it had an idempotency key.
        end: MethodCallOutcome,
    },
}

/// A request that only a [`TurnHook`](crate::grain::TurnHook) understands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HookRequest {
    /// The name of the hook.
    pub hook: &'static str,
    /// The request, in the hook's own encoding.
    pub body: bytes::Bytes,
    /// Selects the admission-control budget for the request.
    pub class: HookRequestClass,
}

/// Selects the admission-control budget for a [`HookRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookRequestClass {
    /// A read-only request, which changes no row.
    Read,
    /// An ordinary write.
    Write,
    /// A write that may use the share of the admission budget that is reserved for alarms.
    Urgent,
}

/// A note about a device, stored outside the twin's three sections. Each note has at most
/// [`NOTE_BYTES_MAX`](crate::limits::NOTE_BYTES_MAX) bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeviceNote {
    /// The model id that the device announced.
    Model(String),
    /// Why the back office enabled or disabled the device.
    StatusReason(String),
    /// An AWS client uses the twin, so from now on each shadow has its own version.
    OwnShadowVersions,
}

/// How a method call ended, as far as its caller knows.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum MethodCallOutcome {
    /// It is unknown whether the device executed the method: the device did not answer in time, or the connection to
    /// the device or the caller was lost.
    #[default]
    Unknown,
    /// The call did not reach the device, so its idempotency key can be reused.
    NotDone,
    /// The device answered.
    Answered {
        /// The status code that the device chose, usually HTTP-like.
        status: i32,
        /// The payload of the device's answer.
        payload: Payload,
    },
}

impl TwinCommand {
    /// Creates or replaces a twin, without a precondition.
    pub fn put(site: Option<SiteId>, tags: Value, desired: Value) -> Self {
        Self::Put { site, tags: Some(tags), desired: Some(desired), precondition: Precondition::None }
    }

    /// Attaches an existing twin, for a new `Stay` of a gateway that has no copy of `desired`.
    pub fn attach(sender: MessageSender, saw: AttachmentNo) -> Self {
        Self::Attach { sender, saw, may_create: false, is_new: true, knows: Version::default() }
    }

    /// Wraps a change of `tags` or `desired` with its author. Call this last: [`TwinCommand::By`] must wrap
    /// [`TwinCommand::Once`], not the reverse.
    #[must_use]
    pub fn by(self, writer: impl Into<Writer>) -> Self {
        Self::By(Box::new(AuthoredCommand { writer: writer.into(), command: self }))
    }

    /// The command without its `By` wrapper, which holds the author.
    pub fn bare(&self) -> &Self {
        match self {
            Self::By(authored) => &authored.command,
            command => command,
        }
    }

    /// Like [`TwinCommand::bare`], but returns a mutable reference.
    pub fn bare_mut(&mut self) -> &mut Self {
        match self {
            Self::By(authored) => &mut authored.command,
            command => command,
        }
    }

    /// Is the command read-only, whatever the twin's state? Such a command needs no space in the log.
    pub fn is_read(&self) -> bool {
        if let Self::InSite { command, .. } = self {
            return command.is_read();
        }
        matches!(self, Self::Read | Self::View { .. } | Self::ReadDelta { .. } | Self::ReadAlarms)
    }

    /// Is this an event so large that it is committed separately from the earlier turns of its batch?
    pub fn is_large_event(&self) -> bool {
        let (Self::Event { payload, .. } | Self::UnnumberedEvent { payload, .. }) = self else { return false };
        payload.len_at_most() > crate::limits::LARGE_EVENT_BYTES
    }

    /// May the command create or delete the twin? If so, its step needs the [`Floor`](crate::numbers::Floor) of the
    /// twin's id.
    pub fn may_create_or_delete(&self) -> bool {
        matches!(
            self.bare(),
            Self::Put { .. }
                | Self::PutBriefly { .. }
                | Self::ChangeBoth { may_create: true, .. }
                | Self::Delete { .. }
                | Self::Deregister { .. }
                | Self::Attach { .. }
                | Self::Once(_)
        )
    }

    /// May the command write `tags` or `desired`?
    pub fn may_steer(&self) -> bool {
        matches!(
            self.bare(),
            Self::Put { .. }
                | Self::PutBriefly { .. }
                | Self::Steer { .. }
                | Self::SteerBriefly { .. }
                | Self::ChangeBoth { desired: Some(_), .. }
                | Self::FleetStep(_)
                | Self::Once(_)
        )
    }

    /// Does the command set or delete the device's credentials?
    pub fn registers(&self) -> bool {
        match self.bare() {
            Self::PutBriefly { credentials, .. } => credentials.is_some(),
            Self::Register(_) | Self::Deregister { .. } => true,
            Self::Once(once) => once.change.registers(),
            Self::InSite { command, .. } => command.registers(),
            _ => false,
        }
    }

    /// The site that the command specifies for a twin that it may create or replace, if any. That site must exist.
    pub fn names_site(&self) -> Option<&SiteId> {
        match self.bare() {
            Self::Put { site, .. } | Self::PutBriefly { site, .. } => site.as_ref(),
            Self::ChangeBoth { site, may_create: true, .. } => Some(site),
            Self::Once(once) => once.change.names_site(),
            Self::InSite { command, .. } => command.names_site(),
            _ => None,
        }
    }
}
