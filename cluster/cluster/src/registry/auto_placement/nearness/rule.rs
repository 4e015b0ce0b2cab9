//! The placement rule, and the survey state that it keeps for each site.
//!
//! A site moves only if another cell is nearer by a margin, which is smaller for a new site than for a settled site. A
//! new site has few twins to copy, and its cell was chosen only by the number of sites per cell, so the larger margin
//! would make an arbitrary choice permanent. An even smaller margin would let jitter trigger moves.

use std::collections::BTreeMap;
use std::time::Duration;

use twin_core::numbers::CellId;

use crate::FIRST_CELL;
use crate::limits::{NEARER_FOR, NEARER_MARGIN, NEW_SITE_MARGIN, NEW_SITE_SURVEYS, REST_AFTER_MOVE, SURVEY_INTERVAL};

/// Both round-trip times between a site and a cell, in one survey. A time is `None` if it was not measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CellRoundTrips {
    pub(crate) cell: CellId,
    /// From the site to the cell's leader.
    pub(crate) to_leader: Option<Duration>,
    /// From the leader to the nearest other voter.
    pub(crate) to_voter: Option<Duration>,
}

impl CellRoundTrips {
    /// The site's distance to the cell: the sum of both round-trip times, which the network adds to each
    /// acknowledgement.
    pub(crate) fn total(&self) -> Option<Duration> {
        Some(self.to_leader? + self.to_voter?)
    }
}

/// A site's placement history, according to the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlacementHistory {
    /// Not evaluated since it was created, or since an operator returned it to automatic placement.
    New,
    /// Settled in the cell in which it was created.
    Settled,
    /// Settled after at least one move.
    Moved,
    /// Pinned to its cell by an operator.
    Pinned,
}

/// Outcome of the rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlacementDecision {
    /// An operator has pinned the site.
    Pinned,
    /// There are too few measurements.
    Unmeasured,
    /// No other cell is nearer by at least the margin that a move requires.
    Stay,
    /// The given cell is nearer by the required margin. The site moves if that cell stays nearer until the given
    /// duration has elapsed.
    Wait(CellId, Duration),
    /// The site moves to this cell.
    Move(CellId),
}

/// Consecutive surveys that found the same cell to be nearer than the site's own cell by the required margin.
#[derive(Clone, Copy, Debug)]
struct SurveyStreak {
    since: Duration,
    surveys: u32,
    /// The cell's distance in the latest survey.
    total: Duration,
}

/// The trend of a site's surveys under one leader. Times are monotonic.
#[derive(Clone, Debug)]
pub(crate) struct SurveyTrend {
    /// When this leader began to track the site. The site has not moved since.
    known_since: Duration,
    surveys: u32,
    surveyed_at: Duration,
    streaks: BTreeMap<CellId, SurveyStreak>,
}

impl SurveyTrend {
    /// Creates an empty trend for a site that this leader has served since `now` or earlier.
    pub(crate) fn new(now: Duration) -> Self {
        Self { known_since: now, surveys: 0, surveyed_at: now, streaks: BTreeMap::new() }
    }

    /// Discards all surveys, because they may have been taken while the cluster was unstable.
    pub(crate) fn forget(&mut self) {
        self.surveys = 0;
        self.streaks.clear();
    }

    /// Adds a survey of a site in the cell `here`. If any cell had no leader or no second voter, all streaks end, since
    /// a whole zone may be offline.
    pub(crate) fn add(
        &mut self,
        here: CellId,
        distances: &[CellRoundTrips],
        standing: PlacementHistory,
        now: Duration,
    ) {
        if now.saturating_sub(std::mem::replace(&mut self.surveyed_at, now)) > 2 * SURVEY_INTERVAL {
            self.forget();
        }

        let own = distances.iter().find(|distance| distance.cell == here).and_then(CellRoundTrips::total);
        let Some(own) = own.filter(|_| distances.iter().all(|distance| distance.to_voter.is_some())) else {
            return self.forget();
        };

        let (least, percent) = if standing == PlacementHistory::New { NEW_SITE_MARGIN } else { NEARER_MARGIN };
        let margin = least.max(own * percent / 100);
        let before = std::mem::take(&mut self.streaks);
        // The first cell is never a target: it replicates each report to all nodes, and is reserved for the registry.
        for distance in distances.iter().filter(|distance| distance.cell != FIRST_CELL) {
            if let Some(total) = distance.total().filter(|total| *total + margin <= own) {
                let (since, surveys) =
                    before.get(&distance.cell).map_or((now, 0), |streak| (streak.since, streak.surveys));
                self.streaks.insert(distance.cell, SurveyStreak { since, surveys: surveys.saturating_add(1), total });
            }
        }

        self.surveys = self.surveys.saturating_add(1);
    }

    /// The cell that the registry should be asked to place the site in, given its current cell `here`. Returns `here`
    /// itself if a new site should be marked as settled.
    pub(crate) fn wanted_cell(&self, here: CellId, standing: PlacementHistory, now: Duration) -> Option<CellId> {
        match self.verdict(standing, now) {
            PlacementDecision::Move(to) => Some(to),
            PlacementDecision::Stay if standing == PlacementHistory::New => Some(here),
            _ => None,
        }
    }

    /// Applies the placement rule to the surveys so far.
    pub(crate) fn verdict(&self, standing: PlacementHistory, now: Duration) -> PlacementDecision {
        let nearest = |counts: &dyn Fn(&SurveyStreak) -> bool| {
            let streaks = self.streaks.iter().filter(|(_, streak)| counts(streak));
            streaks.min_by_key(|(_, streak)| streak.total).map(|(cell, streak)| (*cell, *streak))
        };

        if standing == PlacementHistory::Pinned {
            return PlacementDecision::Pinned;
        }
        if self.surveys == 0 || now.saturating_sub(self.surveyed_at) > 2 * SURVEY_INTERVAL {
            return PlacementDecision::Unmeasured;
        }

        if standing == PlacementHistory::New {
            let is_decided = self.surveys >= NEW_SITE_SURVEYS * if self.streaks.is_empty() { 1 } else { 2 };
            return match nearest(&|streak| streak.surveys >= NEW_SITE_SURVEYS) {
                Some((cell, _)) => PlacementDecision::Move(cell),
                None if is_decided => PlacementDecision::Stay,
                None => PlacementDecision::Unmeasured,
            };
        }

        let rests_until =
            if standing == PlacementHistory::Moved { self.known_since + REST_AFTER_MOVE } else { Duration::ZERO };
        let due_at = |streak: &SurveyStreak| (streak.since + NEARER_FOR).max(rests_until);
        match (nearest(&|streak| due_at(streak) <= self.surveyed_at), nearest(&|_| true)) {
            (Some((cell, _)), _) => PlacementDecision::Move(cell),
            (None, Some((cell, streak))) => PlacementDecision::Wait(cell, due_at(&streak).saturating_sub(now)),
            (None, None) => PlacementDecision::Stay,
        }
    }
}
