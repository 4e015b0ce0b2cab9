//! Decides a twin's state in a change when the device's acknowledgement is not sufficient confirmation.
//!
//! An acknowledgement covers all earlier versions, so acknowledging a price would also confirm firmware that is still
//! downloading.
//!
//! Content references are detected in each twin when it is counted, rather than in the plan. So firmware from a list or
//! a revert also needs the device's report, and no flag has to be stored. If set, `appliedIf` replaces the comparison
//! with `reported`, since a device that echoes a URL before flashing would otherwise count as applied.

use twin_core::convergence::Convergence;

use super::rows::ChangeRow;
use super::tally::TwinRolloutState;

/// The reason shown for a twin that has received the change, but whose device has yet to confirm it with a report.
pub(crate) const UNCONFIRMED: &str = "waiting for the device's report";

/// The reason shown for an unconfirmed twin once it is overdue.
pub(crate) fn overdue_reason(row: &ChangeRow) -> String {
    if row.is_at_gate() {
        return "not confirmed, or the device has fallen back or gone offline since".to_owned();
    }
    format!("not confirmed within {} s", row.plan.rule.settle_ms / 1000)
}

/// The known state of one twin that a change has patched.
#[derive(Debug, Default)]
pub(crate) struct TwinEvidence {
    /// The convergence of each property that the change touches.
    pub(crate) properties: Vec<Convergence>,
    /// A property names uploaded content, and `reported` does not show the same value.
    pub(crate) has_unreported_content: bool,
    /// Whether `appliedIf` holds; `None` if the change has no such condition.
    pub(crate) applied_if: Option<bool>,
    /// Whether `failedIf` holds.
    pub(crate) is_failed: bool,
}

/// A twin's state in a change.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TwinVerdict {
    pub(crate) state: TwinRolloutState,
    /// The change is delivered, and the twin counts as rejected unless a report confirms the change in time.
    pub(crate) is_unconfirmed: bool,
    /// The reason for the state; empty if there is none.
    pub(crate) reason: String,
}

impl TwinEvidence {
    /// Decides the twin's state. Any sign of failure outweighs all signs of success.
    pub(crate) fn verdict(self) -> TwinVerdict {
        let verdict = |state, reason: &str| TwinVerdict { state, is_unconfirmed: false, reason: reason.to_owned() };
        let is_confirmed = self.applied_if.unwrap_or(!self.has_unreported_content);
        match TwinRolloutState::of(&self.properties) {
            TwinRolloutState::Rejected => {
                let reason = self.properties.iter().find_map(|property| match property {
                    Convergence::Rejected { reason } => Some(reason.as_str()),
                    _ => None,
                });
                verdict(TwinRolloutState::Rejected, reason.unwrap_or_default())
            }
            TwinRolloutState::Superseded => verdict(TwinRolloutState::Superseded, ""),
            _ if self.is_failed => verdict(TwinRolloutState::Rejected, "matches the `failedIf` condition"),
            _ if self.applied_if == Some(true) => verdict(TwinRolloutState::Applied, ""),
            TwinRolloutState::Delivered | TwinRolloutState::Applied if !is_confirmed => {
                TwinVerdict { is_unconfirmed: true, ..verdict(TwinRolloutState::Delivered, UNCONFIRMED) }
            }
            state => verdict(state, ""),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ChangeStage;

    #[test]
    fn only_a_report_confirms_content_and_any_failure_outweighs_it() {
        use Convergence::{Applied, Delivered, Pending, Superseded};
        let rejected = || Convergence::Rejected { reason: "self-test".to_owned() };
        for (property, has_unreported_content, applied_if, is_failed, expected) in [
            (Applied, false, None, false, ("applied", false)),
            (Delivered, false, None, false, ("delivered", false)),
            (Applied, true, None, false, ("delivered", true)),
            (Delivered, true, None, false, ("delivered", true)),
            (Pending, true, None, false, ("pending", false)),
            (Delivered, true, Some(true), false, ("applied", false)),
            (Applied, false, Some(false), false, ("delivered", true)),
            (Pending, false, Some(false), false, ("pending", false)),
            (Applied, false, Some(true), true, ("rejected", false)),
            (Pending, true, None, true, ("rejected", false)),
            (rejected(), true, Some(true), false, ("rejected", false)),
            (Superseded, false, Some(true), true, ("superseded", false)),
        ] {
            let evidence = TwinEvidence { properties: vec![property], has_unreported_content, applied_if, is_failed };
            let case = format!("{evidence:?}");
            let verdict = evidence.verdict();
            assert_eq!((verdict.state.name(), verdict.is_unconfirmed), expected, "{case}");
        }
    }

    #[test]
    fn a_wave_is_overdue_once_it_has_settled() {
        let overdue = |stage, settled_ms| {
            let mut row = ChangeRow { wave: 1, settled_ms, ..ChangeRow::for_tests(stage) };
            row.plan.rule.settle_ms = 10;
            [0, 1, 2].map(|wave| row.is_overdue(wave))
        };
        assert_eq!(overdue(ChangeStage::Changing, 10), [true, false, false]);
        assert_eq!(overdue(ChangeStage::Settling, 9), [true, false, false]);
        assert_eq!(overdue(ChangeStage::Settling, 10), [true, true, false]);
        assert_eq!(overdue(ChangeStage::Soaking, 0), [true, true, false]);
        assert_eq!(overdue(ChangeStage::Approving, 0), [true, true, false]);
        assert_eq!(overdue(ChangeStage::Cancelled, 9), [true, false, false]);
        assert_eq!(overdue(ChangeStage::Completed, 0), [true, true, true]);
    }
}
