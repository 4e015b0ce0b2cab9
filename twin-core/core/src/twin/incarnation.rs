//! An incarnation of a twin id: the state that exists between a creation and a delete.

use crate::alarm::Alarms;
use crate::delta::Desired;
use crate::ids::{GatewayId, SiteId};
use crate::later_writes::LaterWrites;
use crate::mark::HighWaterMarks;
use crate::numbers::{AttachmentNo, CallNo, Floor, Incarnation, Version, WallTime};
use crate::packed::Packed;
use crate::rows::{HeadRow, HotRow, RowKind};
use crate::section::{PackedReported, Section};

/// The rows of an existing twin, in memory.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ExistingTwin {
    pub(super) hot: HotRow,
    pub(super) head: HeadRow,
    pub(super) desired: Packed<Desired>,
    pub(super) marks: HighWaterMarks,
    pub(super) alarms: Alarms,
    pub(super) row_sizes: RowSizes,
}

/// The size in bytes of each [kind of row](crate::rows::RowKind) when it was last read or written. Used only to
/// estimate memory, and not part of the twin's state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RowSizes(pub(super) [u32; RowKind::ALL.len()]);

impl PartialEq for RowSizes {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl ExistingTwin {
    /// Creates a new incarnation. All of its counters start above the floor, so that no number of an earlier
    /// incarnation is reused.
    pub(super) fn begin(site: SiteId, floor: Floor, now: WallTime) -> Self {
        let base = floor.get();
        let version = Version::new(base).next();

        Self {
            hot: HotRow {
                attachment: AttachmentNo::new(base),
                attached: false,
                mark: None,
                reported: PackedReported::new(version, now),
            },
            head: HeadRow {
                site,
                incarnation: Incarnation::new(base).next(),
                tags: Section::new(version, now).into(),
                delivered: Version::default(),
                acked: Version::default(),
                last_call: CallNo::new(base),
                open_calls: Vec::new(),
                rejections: Vec::new(),
                keys: Vec::new(),
                listens: 0,
                heard_at: WallTime::default(),
                model_id: String::new(),
                status_reason: String::new(),
                later_writes: LaterWrites::default(),
                availability: None,
                shadow_versions: None,
            },
            desired: Desired::new(version, now).into(),
            marks: HighWaterMarks::default(),
            alarms: Alarms::default(),
            row_sizes: RowSizes::default(),
        }
    }

    /// The value above which this incarnation's counters started.
    pub(super) fn base(&self) -> u64 {
        self.head.incarnation.get() - 1
    }

    /// The highest value among this incarnation's counters. A later incarnation's counters must start above it.
    pub(super) fn highest(&self) -> u64 {
        [
            self.head.incarnation.get(),
            self.head.tags.version().get(),
            self.head.last_call.get(),
            self.desired.section().version().get(),
            self.hot.reported.version().get(),
            self.hot.attachment.get(),
            self.alarms.last().get(),
        ]
        .into_iter()
        .fold(0, u64::max)
    }

    /// The time at which `reported` last changed, or zero if it never has. This differs from the section's own
    /// timestamp, which starts at the twin's creation time.
    pub(super) fn reported_at(&self) -> WallTime {
        let is_reported = self.hot.reported.version().get() > self.head.incarnation.get();
        if is_reported { self.hot.reported.updated() } else { WallTime::default() }
    }

    /// The twin's site.
    pub(super) fn site(&self) -> &SiteId {
        &self.head.site
    }

    /// The gateway that serves the device now, if one does.
    pub(super) fn gateway(&self) -> Option<&GatewayId> {
        self.hot.mark.as_ref().filter(|_| self.hot.attached).map(|mark| &mark.gateway)
    }

    /// The version of the whole twin. It starts at 1 if the floor was 0, and increases by one with each effective
    /// change of a section. It does not decrease when the twin is recreated, since a later incarnation's section
    /// versions all start above this incarnation's.
    pub(super) fn version(&self) -> u64 {
        self.head.tags.version().get() + self.desired.section().version().get() + self.hot.reported.version().get() - 2
    }

    /// The etag that `If-Match` compares. It changes only with `tags` and `desired`, and is never reused by a later
    /// incarnation.
    pub(super) fn steering_etag(&self) -> String {
        format!("{}-{}-{}", self.head.incarnation, self.head.tags.version(), self.desired.section().version())
    }
}
