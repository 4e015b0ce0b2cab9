//! The high-water marks of the gateways that do not currently serve the device.

use super::HighWaterMark;
use crate::ids::GatewayId;
use crate::limits::MARKS_MAX;
use crate::numbers::AttachmentNo;
use crate::recovery::CounterRaise;

crate::record! {
    /// The marks of a twin's other gateways. Together with the current gateway's mark, which is in the hot row, there
    /// are at most [`MARKS_MAX`].
    #[derive(Clone, Debug, Default, PartialEq)]
    pub struct HighWaterMarks {
        /// The marks, in no order.
        others: Vec<HighWaterMark>,
        /// Whether a mark has been evicted in this incarnation. If so, a gateway without a mark may have had a mark
        /// earlier.
        evicted: bool = false,
    }
}

impl HighWaterMarks {
    /// The gateway's mark, if it is in this row.
    pub fn get(&self, gateway: &GatewayId) -> Option<&HighWaterMark> {
        self.others.iter().find(|mark| mark.gateway == *gateway)
    }

    /// Returns true if one of these marks has the attachment number immediately before `attachment`.
    pub(crate) fn precede(&self, attachment: AttachmentNo) -> bool {
        self.others.iter().any(|mark| mark.attachment.get() > 0 && mark.attachment.next() == attachment)
    }

    pub(crate) fn get_mut(&mut self, gateway: &GatewayId) -> Option<&mut HighWaterMark> {
        self.others.iter_mut().find(|mark| mark.gateway == *gateway)
    }

    pub(crate) fn take(&mut self, gateway: &GatewayId) -> Option<HighWaterMark> {
        let at = self.others.iter().position(|mark| mark.gateway == *gateway)?;
        Some(self.others.swap_remove(at))
    }

    /// Stores a mark. If that exceeds the limit, evicts the previously stored mark with the lowest attachment number;
    /// marks of gateways that never attached are evicted first. A gateway whose mark was evicted has to attach with a
    /// new `Stay`.
    pub(crate) fn put(&mut self, mark: HighWaterMark) {
        self.others.push(mark);
        // The current mark, in the hot row, also counts towards the limit.
        while self.others.len() > MARKS_MAX - 1 {
            let oldest = (0..self.others.len() - 1).min_by_key(|&at| self.others[at].attachment);
            self.others.swap_remove(oldest.unwrap_or(0));
            self.evicted = true;
        }
    }

    /// Raises the marks' attachment numbers for a new lineage, and flags the marks as recovered.
    pub(crate) fn recover(&mut self, raise: CounterRaise) {
        self.others.iter_mut().for_each(|mark| raise.mark(mark));
    }

    /// Has a mark been evicted in this incarnation?
    pub fn evicted(&self) -> bool {
        self.evicted
    }

    /// The number of marks in this row.
    pub fn len(&self) -> usize {
        self.others.len()
    }

    /// Returns whether the row can be omitted: it has no marks, and no mark was evicted.
    pub fn is_empty(&self) -> bool {
        self.others.is_empty() && !self.evicted
    }
}
