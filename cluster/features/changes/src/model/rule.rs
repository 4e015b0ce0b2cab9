//! Decides from counts alone whether a change advances to its next wave, waits or halts.

use super::plan::{WHOLE, WaveAdvanceRule};
use super::tally::ChangeTwinCounts;

/// The phase of a wave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WavePhase {
    /// The wave's twins have been changed, and their devices still have time to answer.
    Settling,
    /// The settle time is over.
    Settled,
}

/// Decision about a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RolloutDecision {
    /// Too early to decide.
    Wait,
    /// The next wave begins.
    Next,
    /// The change pauses, for this reason.
    Pause(String),
}

/// Decides from the current wave's counts whether the change advances, waits or pauses. Enough devices must have
/// answered: one early rejection among a thousand labels must not halt the change, and a store whose gateway is offline
/// must not pass as healthy. The `next` threshold also counts connected devices that did not answer.
pub(crate) fn judge(rule: &WaveAdvanceRule, wave: &ChangeTwinCounts, moment: WavePhase) -> RolloutDecision {
    if let Some(why) = halt_reason(rule, wave) {
        return RolloutDecision::Pause(why);
    }

    let answered = wave.answered();
    let concerned = wave.concerned();
    let is_over = match moment {
        WavePhase::Settling => wave.open() == 0,
        WavePhase::Settled => true,
    };
    if !is_over {
        return RolloutDecision::Wait;
    }

    if concerned == 0 && wave.twins() > 0 && rule.next_applied.is_some() {
        let ChangeTwinCounts { superseded, gone, .. } = wave;
        return RolloutDecision::Pause(format!(
            "no device in the wave confirmed the change (overwritten twins: {superseded}, deleted or moved: {gone})"
        ));
    }
    if concerned == 0 || rule.next_applied.or(rule.halt_rejected).is_none() {
        return RolloutDecision::Next;
    }

    let needed = answers_needed(rule, wave);
    if answered < needed {
        return RolloutDecision::Pause(format!(
            "{answered} of {concerned} devices responded in time, but {needed} are required"
        ));
    }

    let silent = wave.open().saturating_sub(wave.away);
    let reached = answered + silent;
    if let Some(least) = rule.next_applied
        && wave.applied * u64::from(WHOLE) < u64::from(least) * reached
    {
        let silent = if silent == 0 { String::new() } else { format!("; {silent} are connected, but did not respond") };
        let applied = wave.applied;
        let least = shown(least);
        return RolloutDecision::Pause(format!(
            "{applied} of {reached} devices applied the change, which is less than {least} %{silent}"
        ));
    }
    RolloutDecision::Next
}

/// Whether a settled wave must keep waiting, because twins that received the change late still have time to confirm it,
/// and the rule needs their outcome.
pub(crate) fn awaits_late_twins(rule: &WaveAdvanceRule, wave: &ChangeTwinCounts) -> bool {
    wave.unconfirmed > 0 && rule.next_applied.or(rule.halt_rejected).is_some()
}

/// Returns why a wave's rejections halt the change; `None` if they do not, or if too few devices have answered to tell.
pub(crate) fn halt_reason(rule: &WaveAdvanceRule, wave: &ChangeTwinCounts) -> Option<String> {
    let most = rule.halt_rejected?;
    let answered = wave.answered();
    let rejected = wave.rejected;
    let halts = answered >= answers_needed(rule, wave) && rejected * u64::from(WHOLE) > u64::from(most) * answered;
    halts.then(|| {
        let what = match wave.overdue {
            0 => "that responded rejected the change".to_owned(),
            overdue => format!("failed ({overdue} did not confirm the change in time)"),
        };
        format!("{rejected} of {answered} devices {what}, which is more than {} %", shown(most))
    })
}

fn answers_needed(rule: &WaveAdvanceRule, wave: &ChangeTwinCounts) -> u64 {
    rule.at_least.min(wave.concerned()).max(1)
}

fn shown(hundredths: u32) -> f64 {
    f64::from(hundredths) / 100.0
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULE: WaveAdvanceRule =
        WaveAdvanceRule { next_applied: Some(9_800), halt_rejected: Some(200), at_least: 50, settle_ms: 0 };

    /// A wave whose pending devices are offline.
    fn wave(applied: u64, rejected: u64, pending: u64) -> ChangeTwinCounts {
        ChangeTwinCounts { pending, away: pending, applied, rejected, ..ChangeTwinCounts::default() }
    }

    fn is_pause(verdict: &RolloutDecision, why: &str) -> bool {
        matches!(verdict, RolloutDecision::Pause(said) if said.contains(why))
    }

    #[test]
    fn the_next_wave_waits_until_all_have_answered_or_their_time_is_over() {
        assert_eq!(judge(&RULE, &wave(99, 0, 1), WavePhase::Settling), RolloutDecision::Wait);
        assert_eq!(judge(&RULE, &wave(100, 0, 0), WavePhase::Settling), RolloutDecision::Next);
        assert_eq!(judge(&RULE, &wave(50, 0, 1000), WavePhase::Settled), RolloutDecision::Next);
    }

    #[test]
    fn rejections_halt_the_change_in_any_phase_once_enough_devices_have_answered() {
        for moment in [WavePhase::Settling, WavePhase::Settled] {
            assert!(is_pause(&judge(&RULE, &wave(48, 2, 100), moment), "2 of 50"), "{moment:?}");
        }
        assert_eq!(judge(&RULE, &wave(47, 2, 100), WavePhase::Settling), RolloutDecision::Wait);
        assert_eq!(judge(&RULE, &wave(98, 2, 100), WavePhase::Settling), RolloutDecision::Wait);
    }

    #[test]
    fn all_devices_of_a_small_wave_must_answer() {
        assert_eq!(judge(&RULE, &wave(3, 0, 0), WavePhase::Settling), RolloutDecision::Next);
        assert!(is_pause(&judge(&RULE, &wave(2, 0, 1), WavePhase::Settled), "2 of 3"));
        assert!(is_pause(&judge(&RULE, &wave(0, 0, 3), WavePhase::Settled), "0 of 3"));
    }

    #[test]
    fn a_wave_of_calls_that_reached_nobody_does_not_pass() {
        let unreached = ChangeTwinCounts { failed: 2, unknown: 1, ..ChangeTwinCounts::default() };
        assert!(is_pause(&judge(&RULE, &unreached, WavePhase::Settling), "0 of 3"));
    }

    #[test]
    fn too_few_applied_devices_pause_the_change() {
        let lenient = WaveAdvanceRule { halt_rejected: None, ..RULE };
        assert!(is_pause(&judge(&lenient, &wave(97, 3, 0), WavePhase::Settling), "97 of 100"));
        assert_eq!(judge(&lenient, &wave(98, 2, 0), WavePhase::Settling), RolloutDecision::Next);
    }

    #[test]
    fn a_wave_without_a_rule_or_devices_passes() {
        let none = WaveAdvanceRule { next_applied: None, halt_rejected: None, at_least: 1, settle_ms: 0 };
        assert_eq!(judge(&none, &wave(0, 7, 3), WavePhase::Settled), RolloutDecision::Next);
        assert_eq!(judge(&RULE, &wave(0, 0, 0), WavePhase::Settling), RolloutDecision::Next);
    }

    #[test]
    fn a_wave_that_was_overwritten_or_deleted_does_not_pass_next() {
        let undone = ChangeTwinCounts { gone: 5, superseded: 3, ..ChangeTwinCounts::default() };
        assert!(is_pause(&judge(&RULE, &undone, WavePhase::Settling), "overwritten twins: 3, deleted or moved: 5"));
        assert_eq!(
            judge(&WaveAdvanceRule { next_applied: None, ..RULE }, &undone, WavePhase::Settling),
            RolloutDecision::Next
        );
    }

    #[test]
    fn silent_devices_count_against_next_unless_they_are_offline() {
        let rule = WaveAdvanceRule { at_least: 1, ..RULE };
        let silent = ChangeTwinCounts { applied: 2, delivered: 8, ..ChangeTwinCounts::default() };
        assert_eq!(judge(&rule, &silent, WavePhase::Settling), RolloutDecision::Wait);
        assert!(is_pause(&judge(&rule, &silent, WavePhase::Settled), "2 of 10 devices applied the change"));
        assert_eq!(judge(&rule, &ChangeTwinCounts { away: 8, ..silent }, WavePhase::Settled), RolloutDecision::Next);
    }

    #[test]
    fn a_silent_wave_does_not_pass_a_rule_that_only_halts() {
        let only_halts = WaveAdvanceRule { next_applied: None, ..RULE };
        assert!(is_pause(&judge(&only_halts, &wave(0, 0, 100), WavePhase::Settled), "0 of 100"));
        assert!(is_pause(&judge(&only_halts, &wave(0, 49, 51), WavePhase::Settled), "49 of 100"));
        assert_eq!(judge(&only_halts, &wave(50, 0, 50), WavePhase::Settled), RolloutDecision::Next);
    }

    #[test]
    fn overdue_devices_halt_even_when_offline_but_an_offline_store_does_not() {
        let rule = WaveAdvanceRule { at_least: 2, ..RULE };
        let mut bricked =
            ChangeTwinCounts { delivered: 8, unconfirmed: 8, away: 13, unconfirmed_away: 8, ..wave(2, 0, 5) };
        assert_eq!(judge(&rule, &bricked, WavePhase::Settling), RolloutDecision::Wait);
        bricked.reject_unconfirmed(8);
        assert_eq!(bricked, ChangeTwinCounts { overdue: 8, ..wave(2, 8, 5) });
        assert!(is_pause(&judge(&rule, &bricked, WavePhase::Settled), "8 of 10 devices failed (8 did not confirm"));
        let mut offline_store = wave(2, 0, 5);
        offline_store.reject_unconfirmed(8);
        assert_eq!(judge(&rule, &offline_store, WavePhase::Settled), RolloutDecision::Next);
    }

    #[test]
    fn twins_that_were_delivered_late_neither_halt_nor_pass_their_wave() {
        let mut late = ChangeTwinCounts { delivered: 50, unconfirmed: 50, ..wave(100, 0, 0) };
        late.reject_unconfirmed(1);
        assert!(halt_reason(&RULE, &late).is_none() && awaits_late_twins(&RULE, &late));
        assert!(!awaits_late_twins(&WaveAdvanceRule { next_applied: None, halt_rejected: None, ..RULE }, &late));
        late.reject_unconfirmed(49);
        assert!(halt_reason(&RULE, &late).is_some() && !awaits_late_twins(&RULE, &late));
    }

    #[test]
    fn no_rejection_is_rounded_away() {
        let strict = WaveAdvanceRule { halt_rejected: Some(0), ..RULE };
        assert!(is_pause(&judge(&strict, &wave(999_999, 1, 0), WavePhase::Settling), "1 of 1000000"));
        assert_eq!(judge(&strict, &wave(1_000_000, 0, 0), WavePhase::Settling), RolloutDecision::Next);
    }
}
