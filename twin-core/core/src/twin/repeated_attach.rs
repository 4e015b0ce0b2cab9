//! Confirms a repeated attach that would change nothing, using three stored rows and without loading the twin.

use bytes::Bytes;

use crate::command::MessageSender;
use crate::delta::Desired;
use crate::ids::TwinId;
use crate::mark::StayRelation;
use crate::numbers::{AttachmentNo, Version};
use crate::rows::{HeadRow, HotRow, RowKind, decode};

/// A gateway's request to reattach a device, for a `Stay` that attached in an earlier session and has no queued
/// reports.
#[derive(Clone, Debug)]
pub struct RepeatedAttach {
    /// The device.
    pub twin: TwinId,
    /// The gateway, with its outbox and stay.
    pub sender: MessageSender,
    /// The version of `desired` that the gateway has.
    pub knows: Version,
}

/// An attachment that is still current, and whose gateway has the current `desired`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfirmedAttach {
    /// The attachment's number.
    pub attachment: AttachmentNo,
    /// The version of `desired` whose delivery the twin has recorded.
    pub delivered: Version,
}

impl RepeatedAttach {
    /// Checks the attach against the twin's rows. Returns `None` if the rows do not confirm the attachment, in which
    /// case the attach must run as a turn of the twin.
    pub fn confirm(&self, hot: &Bytes, head: &[u8], desired: &[u8]) -> Option<ConfirmedAttach> {
        let HotRow { attachment, attached, mark, .. } = HotRow::decode(hot).ok()?;
        let mark = mark.filter(|mark| attached && mark.gateway == self.sender.gateway)?;
        let head: HeadRow = decode(RowKind::Head, head).ok()?;
        let desired: Desired = decode(RowKind::Desired, desired).ok()?;
        let holds = mark.attachment == attachment
            && mark.stay_of(&self.sender) == StayRelation::Marked
            && head.site == self.sender.gateway.site
            && desired.section().version() == self.knows
            && desired.after_attach(self.knows, false).is_none();
        holds.then_some(ConfirmedAttach { attachment, delivered: head.delivered })
    }
}
