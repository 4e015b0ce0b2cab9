use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use twin_core::numbers::CellId;

use super::{CellRoundTrips, PlacementDecision, PlacementHistory, SurveyTrend};
use crate::limits::{NEARER_FOR, NEARNESS_CHECK_INTERVAL, REST_AFTER_MOVE, SURVEY_INTERVAL};

/// Builds a survey from the total distances to the cells 1, 2, … in milliseconds. Each total includes 1 ms from the
/// leader to its nearest other voter.
fn survey(totals: &[u64]) -> Vec<CellRoundTrips> {
    let distance = |(total, cell): (&u64, u32)| CellRoundTrips {
        cell: CellId::new(cell),
        to_leader: Some(Duration::from_millis(total - 1)),
        to_voter: Some(Duration::from_millis(1)),
    };
    totals.iter().zip(1..).map(distance).collect()
}

/// A simulated site, which moves as the placement rule decides.
struct Site {
    cell: CellId,
    standing: PlacementHistory,
    trend: SurveyTrend,
    now: Duration,
    moved_at: Vec<Duration>,
}

impl Site {
    fn new(cell: u32, standing: PlacementHistory) -> Self {
        let now = Duration::ZERO;
        Self { cell: CellId::new(cell), standing, trend: SurveyTrend::new(now), now, moved_at: Vec::new() }
    }

    fn take(&mut self, distances: &[CellRoundTrips]) {
        self.now += if self.standing == PlacementHistory::New { NEARNESS_CHECK_INTERVAL } else { SURVEY_INTERVAL };
        self.trend.add(self.cell, distances, self.standing, self.now);
        match self.trend.verdict(self.standing, self.now) {
            PlacementDecision::Move(cell) => {
                (self.cell, self.standing, self.trend) = (cell, PlacementHistory::Moved, SurveyTrend::new(self.now));
                self.moved_at.push(self.now);
            }
            PlacementDecision::Stay if self.standing == PlacementHistory::New => {
                self.standing = PlacementHistory::Settled;
            }
            _ => {}
        }
    }

    fn take_for(&mut self, time: Duration, distances: &[CellRoundTrips]) {
        let end = self.now + time;
        while self.now < end {
            self.take(distances);
        }
    }
}

#[test]
fn new_site_moves_to_the_nearest_further_cell_in_seconds_and_a_pinned_site_never_moves() {
    let mut site = Site::new(2, PlacementHistory::New);
    site.take_for(Duration::from_secs(6), &survey(&[2, 40, 30, 20]));
    assert_eq!(site.cell, CellId::new(4), "the first cell is no target");
    let mut pinned = Site::new(2, PlacementHistory::Pinned);
    pinned.take_for(3 * REST_AFTER_MOVE, &survey(&[2, 400, 3]));
    assert_eq!(
        (pinned.cell, pinned.trend.verdict(PlacementHistory::Pinned, pinned.now)),
        (CellId::new(2), PlacementDecision::Pinned)
    );
}

#[test]
fn settled_site_moves_only_for_a_gain_of_10_ms_and_30_percent_over_15_minutes() {
    for (here, there, moves) in [(20, 11, false), (20, 10, true), (100, 71, false), (100, 70, true)] {
        let mut site = Site::new(2, PlacementHistory::Settled);
        site.take_for(NEARER_FOR, &survey(&[500, here, there]));
        assert!(site.moved_at.is_empty());
        site.take(&survey(&[500, here, there]));
        assert_eq!(!site.moved_at.is_empty(), moves, "{here} ms against {there}");
    }
}

#[test]
fn leaderless_cell_blocks_moves_and_restarts_the_waiting_period() {
    let (whole, mut troubled) = (survey(&[50, 90, 5, 50]), survey(&[50, 90, 5, 50]));
    troubled[3].to_voter = None;
    for standing in [PlacementHistory::New, PlacementHistory::Settled] {
        let mut site = Site::new(2, standing);
        site.take_for(2 * REST_AFTER_MOVE, &troubled);
        assert!(site.moved_at.is_empty());
    }
    let mut site = Site::new(2, PlacementHistory::Settled);
    site.take_for(NEARER_FOR, &whole);
    site.take(&troubled);
    site.take_for(NEARER_FOR, &whole);
    assert!(site.moved_at.is_empty());
}

#[test]
fn surveys_start_over_after_a_long_gap() {
    let mut site = Site::new(2, PlacementHistory::Settled);
    site.take(&survey(&[50, 90, 5]));
    site.now += NEARER_FOR;
    assert_eq!(site.trend.verdict(site.standing, site.now), PlacementDecision::Unmeasured);
    site.take(&survey(&[50, 90, 5]));
    assert_eq!(site.trend.verdict(site.standing, site.now), PlacementDecision::Wait(CellId::new(3), NEARER_FOR));
}

proptest! {
    /// Each link's round-trip time exceeds its minimum by up to 20% plus 4 ms. In four of five surveys, one link is
    /// also congested.
    #[test]
    fn jitter_does_not_move_a_site_from_its_nearest_cell(
        lines in vec(5_u64..80, 4),
        noise in vec((vec(0_u64..100, 4), 0_usize..4), 200),
    ) {
        let nearest = (1..4).min_by_key(|at| lines[*at]).unwrap();
        let mut site = Site::new(nearest as u32 + 1, PlacementHistory::Settled);
        for (number, (noise, congested)) in noise.into_iter().enumerate() {
            let mut totals: Vec<u64> = lines.iter().zip(noise).map(|(line, noise)| line + (line / 5 + 4) * noise / 100).collect();
            totals[congested] += if number % 5 == 0 { 0 } else { 500 };
            site.take(&survey(&totals));
        }
        prop_assert!(site.moved_at.is_empty(), "{:?}", site.moved_at);
    }

    #[test]
    fn site_moves_at_most_hourly_and_ends_within_the_margin_of_its_best_cell(
        spells in vec((vec(2_u64..200, 4), 1_u32..30), 1..20),
        is_new: bool,
    ) {
        let mut site = Site::new(2, if is_new { PlacementHistory::New } else { PlacementHistory::Settled });
        for (lines, surveys) in &spells {
            site.take_for(SURVEY_INTERVAL * *surveys, &survey(lines));
        }
        let lines = &spells[spells.len() - 1].0;
        site.take_for(3 * REST_AFTER_MOVE, &survey(lines));
        prop_assert!(site.moved_at.windows(2).all(|pair| pair[1] >= pair[0] + REST_AFTER_MOVE), "{:?}", site.moved_at);
        let (own, best) = (lines[site.cell.get() as usize - 1], *lines[1..].iter().min().unwrap());
        prop_assert!(own < best + 10 || own * 70 < best * 100, "{} ms, and {} elsewhere", own, best);
        let moves = site.moved_at.len();
        site.take_for(REST_AFTER_MOVE, &survey(lines));
        prop_assert_eq!(site.moved_at.len(), moves, "a steady hour");
    }
}
