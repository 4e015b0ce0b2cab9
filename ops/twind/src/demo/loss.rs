//! The loss of the active node: when it is killed, and how long the store waited.

use std::sync::Arc;
use std::time::Duration;

use super::cluster::ThreeNodeCluster;
use super::nodes::DemoNodes;

/// Without an end of the demo, the active node is killed after this.
const KILL_AFTER: Duration = Duration::from_secs(20);
/// The killed node is started again so long after the store went on.
const BACK_AFTER: Duration = Duration::from_secs(3);
/// Reports acknowledged before the kill may be counted up to this much later.
const LATE_ACKS: Duration = Duration::from_millis(100);

/// Kills, and measures.
pub(crate) struct NodeKiller {
    trio: Option<Arc<ThreeNodeCluster>>,
    course: KillSchedule,
    /// Whom the store lost last.
    last: String,
}

/// The course of the demo's node failures: how the store fared, and the next step.
#[derive(Default)]
pub(crate) struct KillSchedule {
    kill_at: Option<Duration>,
    under_way: Option<NodeKill>,
    /// Number of times that the active node was killed.
    pub(crate) kills: usize,
    /// How long the store waited each time that it went on.
    waited: Vec<Duration>,
}

struct NodeKill {
    at: Duration,
    acked: u64,
    went_on_at: Option<Duration>,
}

#[derive(Debug, PartialEq, Eq)]
enum KillStep {
    KillActive,
    StartKilled,
}

impl KillSchedule {
    /// The step to take now, given the number of reports acknowledged.
    fn next(&mut self, now: Duration, acked: u64) -> Option<KillStep> {
        let Some(loss) = &mut self.under_way else {
            return self.kill_at.is_some_and(|at| now >= at).then_some(KillStep::KillActive);
        };
        match loss.went_on_at {
            None if now < loss.at + LATE_ACKS => loss.acked = acked,
            None if acked > loss.acked => {
                loss.went_on_at = Some(now);
                self.waited.push(now.saturating_sub(loss.at));
            }
            Some(went_on_at) if now >= went_on_at + BACK_AFTER => {
                self.under_way = None;
                return Some(KillStep::StartKilled);
            }
            _ => {}
        }
        None
    }

    fn killed(&mut self, now: Duration, acked: u64) {
        self.kill_at = None;
        self.kills += 1;
        self.under_way = Some(NodeKill { at: now, acked, went_on_at: None });
    }

    /// Longest time that the store waited; `None`: it has not gone on since the last kill.
    pub(crate) fn back_after(&self) -> Option<Duration> {
        let waits = self.under_way.as_ref().is_some_and(|loss| loss.went_on_at.is_none());
        (!waits).then(|| self.waited.iter().max().copied().unwrap_or_default())
    }
}

impl NodeKiller {
    /// Of a demo that lasts so long.
    pub(crate) fn new(nodes: &DemoNodes, lasts: Option<Duration>) -> Self {
        let trio = match nodes {
            DemoNodes::One(_) => None,
            DemoNodes::Three(trio) => Some(Arc::clone(trio)),
        };
        let kill_at = trio.is_some().then(|| lasts.map_or(KILL_AFTER, |lasts| lasts / 3));
        Self { trio, course: KillSchedule { kill_at, ..KillSchedule::default() }, last: String::new() }
    }

    /// The active node is to be killed now, unless one is missing already.
    pub(crate) fn ask(&mut self, now: Duration) {
        if self.trio.is_some() && self.course.under_way.is_none() {
            self.course.kill_at = Some(now);
        }
    }

    /// To be called often: so exactly is the time known that the store waited.
    pub(crate) fn look(&mut self, now: Duration, acked: u64) {
        let Some(trio) = self.trio.clone() else { return };
        match self.course.next(now, acked) {
            Some(KillStep::KillActive) => {
                if let Some(name) = trio.kill_active() {
                    self.last = name;
                    self.course.killed(now, acked);
                }
            }
            Some(KillStep::StartKilled) => {
                tokio::task::spawn_blocking(move || {
                    if let Err(error) = trio.start_missing() {
                        tracing::warn!(%error, "failed to restart the killed node");
                    }
                });
            }
            None => {}
        }
    }

    /// The course of the node failures so far.
    pub(crate) fn course(&self) -> &KillSchedule {
        &self.course
    }

    /// For the picture; empty: nothing was killed.
    pub(crate) fn text(&self) -> String {
        match (&self.course.under_way, self.course.waited.last()) {
            (Some(NodeKill { went_on_at: None, .. }), _) => {
                format!("killed active node {}; waiting for failover", self.last)
            }
            (_, Some(waited)) => {
                format!("killed active node {}; failover took {:.1} s", self.last, waited.as_secs_f64())
            }
            (_, None) => String::new(),
        }
    }
}

#[cfg(test)]
impl KillSchedule {
    /// After one kill. `None`: the store still waits.
    pub(crate) fn after_a_kill(waited: Option<Duration>) -> Self {
        let under_way = Some(NodeKill { at: Duration::ZERO, acked: 0, went_on_at: waited });
        Self { kill_at: None, under_way, kills: 1, waited: waited.into_iter().collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kill_counts_also_where_the_store_never_goes_on() {
        let at = Duration::from_secs;
        let mut course = KillSchedule { kill_at: Some(at(2)), ..KillSchedule::default() };
        assert_eq!((course.next(at(1), 10), course.kills, course.back_after()), (None, 0, Some(Duration::ZERO)));
        assert_eq!(course.next(at(2), 20), Some(KillStep::KillActive));
        course.killed(at(2), 20);
        // Acknowledged before the kill, and counted after it.
        assert_eq!(course.next(at(2), 25), None);
        for second in 3..60 {
            assert_eq!((course.next(at(second), 25), course.kills, course.back_after()), (None, 1, None));
        }
        assert_eq!((course.next(at(60), 26), course.kills, course.back_after()), (None, 1, Some(at(58))));
        assert_eq!(course.next(at(60) + BACK_AFTER, 90), Some(KillStep::StartKilled));
        assert_eq!((course.next(at(99), 99), course.kills, course.back_after()), (None, 1, Some(at(58))));
    }
}
