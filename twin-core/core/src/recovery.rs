//! A new lineage: what a twin's rows become when they are restored from a backup.
//!
//! The twin forgets what came after the backup; gateways, devices and back offices do not. So that no number that was ever seen
//! is ever given out for something else, **every counter is raised by whole [`LINEAGE_SPAN`]s**: the numbers of each lineage lie in a
//! span of their own, above those of all before it. What follows from that, at each counter:
//!
//! - versions: a reader at a version of an older lineage gets a snapshot ([`Desired`] begins at its floor), and never one that is not
//!   newer;
//! - attachments: a gateway that was attached after the backup has *seen more* than the twin knows. What it saw counts as the number in
//!   the same place of this lineage (`carried_over`), so that of two such gateways the one that attached last still wins;
//! - marks: numbers that the twin took after the backup are missing here. Of state and alarms the gateway hears of the gap, declares
//!   them lost and counts them; of events, whose numbers are one each, the first that comes is taken ([`HighWaterMark::recovered`]);
//! - alarms: their numbers, too, go on above; those that are kept have the numbers under which they were sent;
//! - what the device acknowledged is forgotten: it may have taken over something newer since, which nobody knows here.
//!
//! [`HighWaterMark::recovered`]: crate::mark::HighWaterMark::recovered

use bytes::Bytes;

use crate::alarm::Alarms;
use crate::availability::AvailabilityState;
use crate::convergence::DesiredRejection;
use crate::delta::Desired;
use crate::mark::{HighWaterMark, HighWaterMarks};
use crate::numbers::{AttachmentNo, CallNo, Floor, Incarnation, Version};
use crate::rows::{HeadRow, HomeRow, HotRow, RowError, RowKind, decode, encode};

/// How far a lineage's numbers lie above those of the one before it: more than a twin counts in a life of years.
pub const LINEAGE_SPAN: u64 = 1 << 32;

/// How far `desired` continues above a version that an earlier restore of the same backup has given out. By the jump, a box notices the restore.
pub const RESYNC_SPAN: u64 = 1 << 12;

/// Most lineages that are passed at once. With a thousand of such recoveries all numbers still are whole numbers in JSON (2^53).
pub const LINEAGES_PASSED_MAX: u64 = 1 << 10;

/// How far a lineage's short versions lie above those of the one before it: more changes than a device makes between a backup and its restore.
/// A twin's version is the sum of those of its three sections, so that three times [`LINEAGES_PASSED_MAX`] of these spans fit into the 31 bits.
const SHORT_SPAN: u64 = 1 << 19;

/// A version in 31 bits, for clients that read versions as integers of 32: SDKs of Azure IoT Hub and AWS IoT.
///
/// It rises by one with each change, and by `SHORT_SPAN` with each lineage, so that what such a client sees does not go back either, as long as
/// no more changes than that were lost with the older lineage. What is short already stays as it is.
pub fn short_version(version: u64) -> u32 {
    let short = version % LINEAGE_SPAN + version / LINEAGE_SPAN * SHORT_SPAN;
    (short % (1 << 31)) as u32
}

/// The amount by which counters are raised: a whole number of [`LINEAGE_SPAN`]s, at least one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CounterRaise {
    by: u64,
    holds_desired: Option<bool>,
}

impl CounterRaise {
    /// Past this many lineages; `None` unless it is 1 to [`LINEAGES_PASSED_MAX`].
    pub fn past(lineages: u64) -> Option<Self> {
        (1..=LINEAGES_PASSED_MAX)
            .contains(&lineages)
            .then_some(Self { by: lineages * LINEAGE_SPAN, holds_desired: None })
    }

    /// Sets whether devices keep a `desired` that is newer than the backup's.
    #[must_use]
    pub const fn holding_desired(self, holds_desired: bool) -> Self {
        Self { holds_desired: Some(holds_desired), ..self }
    }

    /// Do devices keep a `desired` that is newer than the backup's? `None`: the rows are no backup, and their holds continue.
    pub const fn holds_desired(self) -> Option<bool> {
        self.holds_desired
    }

    /// The number that is added.
    pub fn get(self) -> u64 {
        self.by
    }

    /// A counter, raised.
    pub fn number(self, counter: u64) -> u64 {
        counter.saturating_add(self.by)
    }

    /// A counter of which 0 means "none".
    fn some(self, counter: u64) -> u64 {
        if counter == 0 { 0 } else { self.number(counter) }
    }

    /// A home slot's floor, raised: twins that are made again start above all that the older lineage may have given out.
    pub fn floor(self, floor: Floor) -> Floor {
        Floor::new(self.number(floor.get()))
    }

    fn version(self, version: Version) -> Version {
        Version::new(self.number(version.get()))
    }

    /// Rewrites one of a twin's rows for the new lineage.
    pub fn row(self, kind: RowKind, row: &Bytes) -> Result<Bytes, RowError> {
        match kind {
            RowKind::Home => {
                let home: HomeRow = decode(kind, row)?;
                Ok(encode(&HomeRow { incarnation: self.incarnation(home.incarnation), ..home }))
            }
            RowKind::Hot => Ok(self.hot(HotRow::decode(row)?).encode()),
            RowKind::Head => Ok(encode(&self.head(decode(kind, row)?))),
            RowKind::Desired => {
                let mut desired: Desired = decode(kind, row)?;
                desired.recover(self);
                Ok(encode(&desired))
            }
            RowKind::Marks => {
                let mut marks: HighWaterMarks = decode(kind, row)?;
                marks.recover(self);
                Ok(encode(&marks))
            }
            RowKind::Alarms => {
                let mut alarms: Alarms = decode(kind, row)?;
                alarms.recover(self);
                Ok(encode(&alarms))
            }
        }
    }

    /// A twin's incarnation in the new lineage. Raised like all else, so that the twin takes an event of a gateway that it does not know only
    /// where it can tell.
    pub fn incarnation(self, incarnation: Incarnation) -> Incarnation {
        Incarnation::new(self.number(incarnation.get()))
    }

    fn hot(self, mut hot: HotRow) -> HotRow {
        hot.attachment = AttachmentNo::new(self.number(hot.attachment.get()));
        if let Some(mark) = &mut hot.mark {
            self.mark(mark);
        }
        hot.reported.raise(self);
        hot
    }

    fn head(self, mut head: HeadRow) -> HeadRow {
        head.incarnation = self.incarnation(head.incarnation);
        head.tags.raise(self);
        head.delivered = Version::default();
        head.acked = Version::default();
        // A poll confirms the values that its gateway has sent, and the twin may have lost the latest.
        head.availability.take_if(|stored| stored.declared.state == Some(AvailabilityState::Polled));
        head.last_call = CallNo::new(self.number(head.last_call.get()));
        // The callers that waited for them are gone.
        head.open_calls.clear();
        // A gateway numbers its declarations for one run, and may have restarted since the backup.
        if let Some(availability) = &mut head.availability {
            availability.number = 0;
        }
        for DesiredRejection { version, .. } in &mut head.rejections {
            *version = self.version(*version);
        }
        head
    }

    pub(crate) fn mark(self, mark: &mut HighWaterMark) {
        mark.attachment = AttachmentNo::new(self.some(mark.attachment.get()));
        mark.recovered = true;
    }
}

/// Translates an attachment number that a gateway saw in an older lineage to the same offset in the lineage of `last`. Returns `None` if it
/// is of the same lineage (or of a newer one, which cannot be).
pub(crate) fn carried_over(saw: AttachmentNo, last: AttachmentNo) -> Option<AttachmentNo> {
    let lineage = last.get() / LINEAGE_SPAN;
    (saw.get() / LINEAGE_SPAN < lineage).then(|| AttachmentNo::new(lineage * LINEAGE_SPAN + saw.get() % LINEAGE_SPAN))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_of_an_older_lineage_is_carried_over_and_one_of_this_one_is_not() {
        let number = |lineage: u64, n: u64| AttachmentNo::new(lineage * LINEAGE_SPAN + n);
        assert_eq!(carried_over(number(0, 7), number(1, 5)), Some(number(1, 7)));
        assert_eq!(carried_over(number(1, 7), number(3, 5)), Some(number(3, 7)));
        assert_eq!(carried_over(number(0, 0), number(1, 5)), Some(number(1, 0)));
        assert_eq!(carried_over(number(1, 5), number(1, 5)), None);
        assert_eq!(carried_over(number(0, 7), number(0, 5)), None);
    }

    #[test]
    fn a_short_version_fits_a_signed_integer_and_goes_on_above_in_a_later_lineage() {
        let raised = |version: u64, lineages| CounterRaise::past(lineages).unwrap().number(version);
        assert_eq!(
            [7, 8, u64::from(short_version(raised(7, 1)))].map(short_version),
            [7, 8, short_version(raised(7, 1))]
        );
        // The twin was at 1,000 when the older lineage ended, and at 10 in the backup.
        let after = [raised(10, 1), raised(11, 1), raised(10, 2)].map(short_version);
        assert!(short_version(1000) < after[0] && after.is_sorted(), "{after:?}");
        // Of two sections in sum, as shadows have it.
        assert!(short_version(1000 + 1000) < short_version(raised(10, 1) + raised(10, 1)));
        // Of three, as twins have it, and past as many lineages as there may be at once.
        let sum = |lineages| short_version(3 * raised(1000, lineages));
        assert!(sum(LINEAGES_PASSED_MAX - 1) < sum(LINEAGES_PASSED_MAX));
        assert!(short_version(3000) < sum(LINEAGES_PASSED_MAX));
        assert!(short_version(u64::MAX) <= i32::MAX.cast_unsigned());
    }

    #[test]
    fn a_raise_is_a_whole_number_of_lineages() {
        assert_eq!(CounterRaise::past(0), None);
        assert_eq!(CounterRaise::past(1).map(CounterRaise::get), Some(1 << 32));
        assert_eq!(CounterRaise::past(LINEAGES_PASSED_MAX + 1), None);
    }
}
