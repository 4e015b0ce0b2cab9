//! Rewrites a twin's rows for a new lineage when they are restored from a backup.
//!
//! The twin loses all changes made after the backup, but gateways, devices and back offices may have seen them. So that
//! no number is ever reused, **every counter is raised by a multiple of [`LINEAGE_SPAN`]**: each lineage's numbers lie
//! in their own span, above those of all earlier lineages. The consequences for each counter:
//!
//! - Versions: a reader at a version of an older lineage gets a snapshot, since the delta floor of [`Desired`] is
//!   raised. The snapshot's version is always newer than the reader's.
//! - Attachments: a gateway that attached after the backup has seen a higher number than the twin knows. That number is
//!   translated to the same offset in this lineage (`carried_over`), so of two such gateways the one that attached last
//!   still wins.
//! - High-water marks: the sequence numbers that the twin accepted after the backup are missing. For state and alarms,
//!   the gateway is told of the gap, declares the numbers lost and counts them. A range of events cannot be declared
//!   lost, so the first new event is accepted regardless of its sequence number ([`HighWaterMark::recovered`]).
//! - Alarms: new alarms are numbered in the new span. Stored alarms keep the numbers under which they were published.
//! - The device's acknowledgements are reset, since it may have applied a newer `desired` that the twin does not know.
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

/// The size of each lineage's range of counter values. A twin's counters would take years to exhaust it.
pub const LINEAGE_SPAN: u64 = 1 << 32;

/// The amount by which the version of `desired` skips ahead if a gateway has a version that was issued after an earlier
/// restore of the same backup. The agent treats a version jump of at least this size as a restore.
pub const RESYNC_SPAN: u64 = 1 << 12;

/// Maximum number of lineages that one raise may skip. After a thousand such recoveries, each counter is still an exact
/// integer in JSON (2^53).
pub const LINEAGES_PASSED_MAX: u64 = 1 << 10;

/// The size of each lineage's range of short versions (see `short_version`). Larger than the number of changes that a
/// device makes between a backup and its restore. A twin's version is the sum of its three sections' versions, so three
/// times [`LINEAGES_PASSED_MAX`] of these spans must fit into 31 bits.
const SHORT_SPAN: u64 = 1 << 19;

/// Maps a version to 31 bits, for clients that read versions as 32-bit integers: the SDKs of Azure IoT Hub and AWS IoT.
///
/// The result increases by one with each change, and by `SHORT_SPAN` with each lineage. So it never decreases, as long
/// as fewer than `SHORT_SPAN` changes are discarded by a restore. A version below 2^31 maps to itself.
pub fn short_version(version: u64) -> u32 {
    let short = version % LINEAGE_SPAN + version / LINEAGE_SPAN * SHORT_SPAN;
    (short % (1 << 31)) as u32
}

/// The amount by which counters are raised: a whole number of [`LINEAGE_SPAN`]s, at least one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CounterRaise {
    by: u64,
}

impl CounterRaise {
    /// Creates a raise by this many lineages. Returns `None` unless `lineages` is between 1 and
    /// [`LINEAGES_PASSED_MAX`].
    pub fn past(lineages: u64) -> Option<Self> {
        (1..=LINEAGES_PASSED_MAX).contains(&lineages).then_some(Self { by: lineages * LINEAGE_SPAN })
    }

    /// The amount that is added to each counter.
    pub fn get(self) -> u64 {
        self.by
    }

    /// Raises a counter.
    pub fn number(self, counter: u64) -> u64 {
        counter.saturating_add(self.by)
    }

    /// Raises a counter in which 0 means "none", leaving 0 unchanged.
    fn some(self, counter: u64) -> u64 {
        if counter == 0 { 0 } else { self.number(counter) }
    }

    /// Raises the floor of a home slot (a hash bucket of twin ids), so that recreated twins start above all numbers
    /// that the older lineage may have issued.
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

    /// Raises a twin's incarnation. A raised incarnation also tells the twin that it may have lost gateways' marks, so
    /// it accepts an event from an unknown gateway only if the event's sequence number is 1, or after the gateway
    /// attaches.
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
        // Drop an availability declaration with the state `Polled`: it asserts that the values sent by the gateway are
        // current, but the restore may have lost the latest values.
        head.availability.take_if(|stored| stored.declared.state == Some(AvailabilityState::Polled));
        head.last_call = CallNo::new(self.number(head.last_call.get()));
        // All AWS shadows continue from the raised `state_version`, the combined version of `desired` and `reported`.
        head.shadow_versions = None;
        // The callers that waited for the open calls are gone.
        head.open_calls.clear();
        // A gateway restarts the numbering of its availability declarations when it restarts, which may have happened
        // since the backup. With number 0, the next declaration replaces the stored declaration.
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

/// Translates `saw`, an attachment number that a gateway saw in an older lineage, to the same offset in the lineage of
/// `last`. Returns `None` if `saw` is from the same lineage (or from a newer one, which cannot happen).
pub(crate) fn carried_over(saw: AttachmentNo, last: AttachmentNo) -> Option<AttachmentNo> {
    let lineage = last.get() / LINEAGE_SPAN;
    (saw.get() / LINEAGE_SPAN < lineage).then(|| AttachmentNo::new(lineage * LINEAGE_SPAN + saw.get() % LINEAGE_SPAN))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_attachment_numbers_of_older_lineages_are_carried_over() {
        let number = |lineage: u64, n: u64| AttachmentNo::new(lineage * LINEAGE_SPAN + n);
        assert_eq!(carried_over(number(0, 7), number(1, 5)), Some(number(1, 7)));
        assert_eq!(carried_over(number(1, 7), number(3, 5)), Some(number(3, 7)));
        assert_eq!(carried_over(number(0, 0), number(1, 5)), Some(number(1, 0)));
        assert_eq!(carried_over(number(1, 5), number(1, 5)), None);
        assert_eq!(carried_over(number(0, 7), number(0, 5)), None);
    }

    #[test]
    fn short_versions_fit_an_i32_and_increase_across_lineages() {
        let raised = |version: u64, lineages| CounterRaise::past(lineages).unwrap().number(version);
        assert_eq!(
            [7, 8, u64::from(short_version(raised(7, 1)))].map(short_version),
            [7, 8, short_version(raised(7, 1))]
        );
        // The version was 1,000 when the older lineage ended, and is 10 in the backup.
        let after = [raised(10, 1), raised(11, 1), raised(10, 2)].map(short_version);
        assert!(short_version(1000) < after[0] && after.is_sorted(), "{after:?}");
        // The sum of two sections' versions, as in a shadow's version.
        assert!(short_version(1000 + 1000) < short_version(raised(10, 1) + raised(10, 1)));
        // The sum of three sections' versions, as in a twin's version, with the largest possible raise.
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
