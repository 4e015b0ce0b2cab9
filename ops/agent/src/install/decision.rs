//! Decides whether to install a desired value, from the twin and the box's last attempt. Does no I/O.
//!
//! The attempt supplies only the facts that the twin lacks: an interrupted command, or a result that a restore has
//! lost. For a box's own twin, the attempt takes precedence, since after a replacement the twin's `reported` describes
//! the old box's disk.
//!
//! **Invariant:** neither a restore nor a missing attempt alone starts a command for a device. A missing attempt does
//! not prove that the value is not installed, since the box may be a replacement.

use twin_core::recovery::LINEAGE_SPAN;
use twin_core::section::SectionTreeNode::Leaf;
use twin_gateway::{Incarnation, Path, TwinView, WallTime};
use twin_gateway_content::names_in;

use super::attempts::{Attempt, INTERRUPTED};

const RESTORED: &str = "a restore has brought back an earlier value, which is not installed by itself";

/// The cluster's state of one desired value.
#[derive(Clone, Copy, Debug)]
pub(super) struct TwinState<'a> {
    value: &'a str,
    incarnation: Incarnation,
    desired_at: WallTime,
    /// When the property was last reported, with any value.
    reported_at: Option<WallTime>,
    is_reported: bool,
    reports_other_content: bool,
    is_rejected: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Store this attempt, and run the command.
    Install(Attempt),
    /// Store this attempt, and report or reject the value according to its outcome.
    Answer(Attempt),
    /// Like [`Self::Answer`], but first report the given value, which is the value actually installed on the device.
    Correct(Attempt, String),
    /// Do nothing: the twin already records a rejection, which holds until the value is set again.
    Skip,
}

impl<'a> TwinState<'a> {
    /// Reads the state from the twin. Returns `None` if the cluster and the box have different desired values, which
    /// means that one of them is behind.
    pub(super) fn read(view: &TwinView, property: &str, value: &'a str) -> Option<Self> {
        let path = Path::from_keys([property]);
        let desired_at = match view.desired_section().ok()?.node(&path)? {
            Leaf { value: desired, stamp } if desired.as_str() == Some(value) => stamp.at,
            _ => return None,
        };

        let section = view.reported_section().ok()?;
        let (reported_at, reported) = match section.node(&path) {
            Some(Leaf { value, stamp }) => (Some(stamp.at), value.as_str().unwrap_or_default()),
            _ => (None, ""),
        };
        let is_reported = reported == value;
        let reports_other_content = !is_reported && names_in(reported).next().is_some();

        let convergence = serde_json::to_value(view.convergence().ok()?).ok()?;
        let is_rejected = convergence[path.to_string()]["state"] == "rejected";
        Some(Self {
            value,
            incarnation: view.incarnation().ok()?,
            desired_at,
            reported_at,
            is_reported,
            reports_other_content,
            is_rejected,
        })
    }

    /// Returns whether another box has installed a different value since the successful attempt `last`, and `desired`
    /// was then set back to this value.
    fn has_overwritten(self, last: &Attempt) -> bool {
        let is_set_again = last.desired_at.is_some_and(|at| at < self.desired_at);
        last.error.is_none() && is_set_again && self.reports_other_content && self.reported_at > last.replaced_report_at
    }

    /// Decides how to handle the value. `is_box` means that this is the box's own twin, whose report may come from a
    /// replaced box.
    pub(super) fn decide(self, last: Option<Attempt>, is_box: bool) -> Decision {
        // A restore or recovery raises the incarnation by multiples of `LINEAGE_SPAN`. Only a recreated twin has a
        // higher offset within its span.
        let offset = |incarnation: Incarnation| incarnation.get() % LINEAGE_SPAN;
        let last = last.filter(|last| last.incarnation.is_none_or(|known| offset(self.incarnation) <= offset(known)));
        let is_restored =
            last.as_ref().and_then(|last| last.incarnation).is_some_and(|known| known != self.incarnation);

        let attempt = |error: Option<&str>, is_reported, replaced_report_at| Attempt {
            value: self.value.to_owned(),
            error: error.map(str::to_owned),
            is_reported,
            incarnation: Some(self.incarnation),
            desired_at: Some(self.desired_at),
            replaced_report_at,
        };
        let install = Decision::Install(attempt(Some(INTERRUPTED), false, self.reported_at));

        match last {
            Some(last) if last.value == self.value && !self.has_overwritten(&last) => {
                // An attempt file without an incarnation counts as written before any restore.
                let lineage = |incarnation: Incarnation| incarnation.get() / LINEAGE_SPAN;
                let is_reported = self.is_reported
                    || last.is_reported && last.incarnation.map_or(0, lineage) == lineage(self.incarnation);
                Decision::Answer(attempt(last.error.as_deref(), is_reported, last.replaced_report_at))
            }
            Some(last) if is_restored && Some(self.desired_at) < last.desired_at => match last.error {
                None => Decision::Correct(attempt(Some(RESTORED), false, None), last.value),
                Some(_) => Decision::Answer(attempt(Some(RESTORED), false, None)),
            },
            _ if self.is_rejected => Decision::Skip,
            // The desired value was reverted before the last installation's report reached the twin, so `reported` is
            // stale. Install again.
            Some(last) if last.error.is_none() && self.reported_at <= last.replaced_report_at => install,
            None if is_box => install,
            _ if self.is_reported => Decision::Answer(attempt(None, true, None)),
            _ => install,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A twin whose desired value was set to `new` at time 20, and that reported another value at time 10.
    const PENDING: TwinState<'static> = TwinState {
        value: "new",
        incarnation: Incarnation::new(5),
        desired_at: WallTime::new(20),
        reported_at: Some(WallTime::new(10)),
        is_reported: false,
        reports_other_content: true,
        is_rejected: false,
    };
    const RESTORED_TWIN: TwinState<'static> = TwinState { incarnation: Incarnation::new(LINEAGE_SPAN + 5), ..PENDING };

    fn installed() -> Attempt {
        let Decision::Install(attempt) = PENDING.decide(None, false) else { panic!("a new value is installed") };
        Attempt { error: None, is_reported: true, ..attempt }
    }

    fn installs(twin: TwinState<'_>, last: Option<Attempt>) -> bool {
        matches!(twin.decide(last, false), Decision::Install(_))
    }

    #[test]
    fn a_replacement_box_installs_only_its_own_software_again() {
        let applied = TwinState { is_reported: true, ..PENDING };
        assert!(!installs(applied, None) && !installs(TwinState { is_rejected: true, ..PENDING }, None));
        assert!(matches!(applied.decide(None, true), Decision::Install(_)));
    }

    #[test]
    fn a_recreated_twin_is_flashed_and_a_restored_one_gets_its_report_again() {
        for (incarnation, is_new) in [(5, false), (9, true), (LINEAGE_SPAN + 1, false), (LINEAGE_SPAN + 9, true)] {
            let twin = TwinState { incarnation: Incarnation::new(incarnation), ..PENDING };
            assert_eq!(installs(twin, Some(installed())), is_new, "{incarnation}");
        }
        let decision = RESTORED_TWIN.decide(Some(installed()), false);
        assert!(matches!(decision, Decision::Answer(Attempt { error: None, is_reported: false, .. })));
    }

    #[test]
    fn a_restored_earlier_value_is_rejected_but_a_rollout_after_the_restore_runs() {
        let with_value_of = |at| TwinState { value: "other", desired_at: WallTime::new(at), ..RESTORED_TWIN };
        let decision = with_value_of(5).decide(Some(installed()), false);
        assert!(matches!(decision, Decision::Correct(Attempt { error: Some(_), .. }, value) if value == "new"));
        assert!(installs(with_value_of(30), Some(installed())));
    }

    #[test]
    fn a_value_that_is_set_again_runs_only_if_another_box_has_overwritten_it() {
        let set_again = TwinState { desired_at: WallTime::new(50), ..PENDING };
        assert!(!installs(set_again, Some(installed())));
        assert!(installs(TwinState { reported_at: Some(WallTime::new(40)), ..set_again }, Some(installed())));
    }

    #[test]
    fn attempt_files_with_only_three_fields_count() {
        for error in ["null", "\"no answer\""] {
            let file = format!(r#"{{"value": "new", "error": {error}, "is_reported": false}}"#);
            assert!(!installs(RESTORED_TWIN, Some(serde_json::from_str(&file).unwrap())));
        }
    }

    #[test]
    fn a_revert_is_installed_unless_another_box_has_reported_it_since() {
        let reverted = TwinState { value: "old", desired_at: WallTime::new(30), is_reported: true, ..PENDING };
        assert!(installs(reverted, Some(installed())));
        assert!(!installs(TwinState { reported_at: Some(WallTime::new(40)), ..reverted }, Some(installed())));
    }
}
