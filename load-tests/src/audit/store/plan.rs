//! Plans the faults of one round of the store audit.

use std::ops::RangeInclusive;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;
use twin_wires::PartitionKind;

/// Number of boxes in the store.
pub(super) const BOXES: usize = 3;
/// The range of the pause before each of a box's actions, in milliseconds. Chosen so that a box only sometimes
/// reconnects within the pause.
const PAUSE_MS: RangeInclusive<u64> = 100..=1500;
/// The range of a killed agent's downtime, in milliseconds.
const DEAD_MS: RangeInclusive<u64> = 0..=300;
/// The kinds of partition. If a box can send but not receive (`Deaf`), the cluster accepts or refuses the box's edits,
/// but the box gets no response and must retry them.
const CUTS: [PartitionKind; 3] = [PartitionKind::BothWays, PartitionKind::Deaf, PartitionKind::Mute];

/// An action that injects a fault into a box, or ends one.
#[derive(Clone, Copy, Debug)]
pub(super) enum BoxAction {
    Kill,
    Start,
    Cut(PartitionKind),
    Heal,
}

/// An action with its box and time.
pub(super) struct PlannedStep {
    /// The time since the round began.
    pub(super) after: Duration,
    pub(super) box_index: usize,
    pub(super) action: BoxAction,
}

/// Draws `faults` kills and partitions, ordered by time. Faults of different boxes overlap, and a box may be killed
/// while it is partitioned. After the last step, all agents run and all links are up.
pub(super) fn draw(random: &mut SmallRng, faults: u32) -> Vec<PlannedStep> {
    let mut steps = Vec::new();
    for box_index in 0..BOXES {
        let mut after = Duration::ZERO;
        let mut is_cut = false;
        let mut push = |pause_ms: u64, action: BoxAction| {
            after += Duration::from_millis(pause_ms);
            steps.push(PlannedStep { after, box_index, action });
        };

        for _ in (box_index..faults as usize).step_by(BOXES) {
            if is_cut && random.random_bool(0.6) {
                push(random.random_range(PAUSE_MS), BoxAction::Heal);
                is_cut = false;
            }
            if !is_cut && random.random_bool(0.5) {
                push(random.random_range(PAUSE_MS), BoxAction::Cut(CUTS[random.random_range(0..CUTS.len())]));
                is_cut = true;
            } else {
                push(random.random_range(PAUSE_MS), BoxAction::Kill);
                push(random.random_range(DEAD_MS), BoxAction::Start);
            }
        }
        if is_cut {
            push(random.random_range(PAUSE_MS), BoxAction::Heal);
        }
    }

    steps.sort_by_key(|step| step.after);
    steps
}
