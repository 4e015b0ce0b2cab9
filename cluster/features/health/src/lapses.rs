//! The unwatched twins that an audit has found in a site, and the alarms that each lapse would suppress.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use twin_automation::{Audience, CoveragePair, LapseCause};
use twin_core::alarm::Severity;
use twin_core::ids::{DefinitionName, TwinId};

use crate::limits::LAPSE_TWINS_MAX;

/// A site's lapses by cause. A twin counts once for each of its causes.
pub type SiteLapses = BTreeMap<LapseCause, LapseCount>;

/// The twins of a site whose lapses have the same cause.
#[derive(Clone, Debug)]
pub struct LapseCount {
    /// Number of twins.
    pub twins: u64,
    /// The first of these twins, with its coverage pair that has the lapse.
    pub(crate) example: (TwinId, CoveragePair),
    /// The twins whose lapse may open an alarm, ordered by id.
    pub(crate) unwatched: Vec<Unwatched>,
}

/// A twin with a lapse.
#[derive(Clone, Debug)]
pub(crate) struct Unwatched {
    pub(crate) twin: TwinId,
    /// Number of twins that this entry represents. It is 1, except in the last of [`LAPSE_TWINS_MAX`] entries, which
    /// also counts all later twins.
    pub(crate) count: u64,
    pub(crate) stake: Arc<Stake>,
}

/// The alarms that a lapse prevents from reaching people.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stake {
    /// The severity and the lapse reason of the most severe rule.
    pub(crate) severity: Severity,
    pub(crate) reason: String,
    /// The delay before the lapse's alarm opens. Combining stakes keeps the shortest delay. `None` means the cause's
    /// default delay, and counts as the shortest.
    pub(crate) delay_ms: Option<u64>,
    pub(crate) rules: BTreeSet<DefinitionName>,
    pub(crate) audience: Audience,
    /// Whether nobody, not even a fallback, can be notified of the lapse.
    pub(crate) has_no_route: bool,
    pub(crate) system_alarm: Option<SystemAlarm>,
}

/// A system alarm that would report a lapse's cause to everyone whom the lapse's own alarm would notify.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SystemAlarm {
    pub(crate) name: String,
    /// Whether the alarm belongs to the twin rather than the site.
    pub(crate) is_of_twin: bool,
    /// The severities with which the system alarm would reach all of the lapse's audience.
    pub(crate) severities: Vec<Severity>,
}

impl Stake {
    /// Combines `stakes` into one. Returns `None` if the iterator is empty.
    pub(crate) fn sum(mut stakes: impl Iterator<Item = Self>) -> Option<Self> {
        let mut sum = stakes.next()?;
        stakes.for_each(|other| sum.add(&other));
        Some(sum)
    }

    /// Adds the stake of another pair or twin.
    pub(crate) fn add(&mut self, other: &Self) {
        if other.severity > self.severity {
            self.severity = other.severity;
            self.reason.clone_from(&other.reason);
        }
        self.delay_ms = self.delay_ms.min(other.delay_ms);
        self.rules.extend(other.rules.iter().cloned());
        self.audience.add(&other.audience);
        self.has_no_route |= other.has_no_route;
        self.system_alarm.take_if(|own| own.is_of_twin || other.system_alarm.as_ref() != Some(own));
    }
}

impl LapseCount {
    /// Adds a twin. Twins must be added in order of id.
    pub(crate) fn add(&mut self, twin: &TwinId, stake: Option<Stake>) {
        self.twins += 1;
        let Some(stake) = stake else { return };
        if let Some(last) = self.unwatched.get_mut(LAPSE_TWINS_MAX - 1) {
            last.count += 1;
            return Arc::make_mut(&mut last.stake).add(&stake);
        }
        // Adjacent twins usually have equal stakes, so they share one allocation.
        let shared = self.unwatched.last().map(|last| last.stake.clone()).filter(|last| **last == stake);
        self.unwatched.push(Unwatched {
            twin: twin.clone(),
            count: 1,
            stake: shared.unwrap_or_else(|| Arc::new(stake)),
        });
    }
}

/// Finds the item that represents `twin` in a list ordered by twin id. `twins_of` returns an item's first twin and its
/// number of twins.
pub(crate) fn item_of<'a, T>(items: &'a [T], twin: &TwinId, twins_of: impl Fn(&T) -> (&TwinId, u64)) -> Option<&'a T> {
    let item = items[..items.partition_point(|item| twins_of(item).0 <= twin)].last()?;
    let (first, count) = twins_of(item);
    (first == twin || count > 1).then_some(item)
}

/// The name of a cause's alarm.
pub(crate) fn alarm_name(cause: LapseCause) -> String {
    format!("unwatched-{}", cause.name())
}
