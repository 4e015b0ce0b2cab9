//! A grain's answers to commands.

use crate::alarm::RecordedAlarm;
use crate::ids::GatewayId;
use crate::numbers::{AttachmentNo, CallNo, Version, WallTime};
use crate::once::{CallAnswer, IdempotentAnswer};
use crate::op::Op;
use crate::path::Path;
use crate::view::TwinView;

/// The latest attachment of a device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LatestAttachment {
    /// The attachment's number.
    pub last: AttachmentNo,
    /// The gateway that holds the attachment.
    pub gateway: GatewayId,
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq)]
pub enum CommandAnswer {
    /// Done (applied and committed).
    Done,
    /// The command was a duplicate, and nothing changed.
    Duplicate,
    /// The twin's document.
    Document {
        /// The document.
        document: Box<crate::document::TwinDocument>,
        /// Did this command create the twin?
        created: bool,
    },
    /// The answer to a [`TwinCommand::View`](super::TwinCommand::View).
    View {
        /// The twin as the requested audience sees it.
        view: TwinView,
        /// When the device was last heard from, as far as the active grain knows.
        last_activity: WallTime,
    },
    /// The outcome of a [`TwinCommand::Once`](super::TwinCommand::Once), whether it was executed by this request or by
    /// an earlier request with the same key.
    Once(Box<IdempotentAnswer>),
    /// The outcome of a [`TwinCommand::SteerBriefly`](super::TwinCommand::SteerBriefly) or
    /// [`TwinCommand::PutBriefly`](super::TwinCommand::PutBriefly).
    Steered {
        /// Did this command create the twin?
        created: bool,
        /// Version of the whole twin, as in its document.
        version: u64,
        /// The version of `desired`, which the device will acknowledge once it has applied the change.
        desired_version: Version,
        /// The steering etag, without quotes.
        steering_etag: String,
    },
    /// The outcome of a [`TwinCommand::ChangeBoth`](super::TwinCommand::ChangeBoth).
    BothChanged {
        /// The whole twin after the change.
        view: TwinView,
        /// The twin's [state version](TwinView::state_version) before the change.
        before: u64,
    },
    /// The gateway's `Stay` was attached.
    Attached {
        /// The attachment's number.
        attachment: AttachmentNo,
        /// The current `desired.$version`. If it is higher than the gateway's, there is a delta to fetch.
        desired_version: Version,
        /// The newer attachment that has since taken the device over from this `Stay`, if any.
        lost_to: Option<Box<LatestAttachment>>,
        /// Set only in a takeover from another gateway: the age of the twin's latest reading, in milliseconds. Reports
        /// from the new gateway's `Stay` that are older than this reading are outdated.
        reading_age_ms: Option<u64>,
    },
    /// The attach was refused, because another gateway serves the device. The attaching gateway receives
    /// [`Refusal::Conflict`](crate::refusal::Refusal::Conflict).
    Held(Box<LatestAttachment>),
    /// The requested delta of `desired`.
    Delta(DesiredDelta),
    /// The latest alarms, oldest first.
    Alarms(Vec<RecordedAlarm>),
    /// The answer to a [`TwinCommand::Hook`](super::TwinCommand::Hook), in the hook's own encoding.
    Hook(bytes::Bytes),
    /// The method call is committed under this number, and is to be sent to this gateway.
    CallOpened {
        /// The call's number.
        call: CallNo,
        /// The gateway of the current attachment.
        gateway: GatewayId,
    },
    /// A call with this idempotency key was already opened, and is not opened again.
    CallKnown {
        /// The call's number.
        call: CallNo,
        /// The device's answer; `None` if the call is still open or its outcome is unknown.
        answer: Option<CallAnswer>,
    },
}

/// The changes of `desired` since version `from`.
#[derive(Clone, Debug, PartialEq)]
pub struct DesiredDelta {
    /// The version that the receiver already has.
    pub from: Version,
    /// The version after applying `ops`.
    pub to: Version,
    /// Whether this is a snapshot: `ops` is then a single `Replace` at the root, which discards the receiver's copy.
    pub snapshot: bool,
    /// The changes.
    pub ops: Vec<Op>,
    /// The paths of the `Replace` operations that replace one object with another. If these operations were sent as a
    /// merge patch, members of the old object would be left behind.
    pub renewed: Vec<Path>,
}
