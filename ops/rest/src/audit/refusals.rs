//! Aggregates each caller's repeated refusals and rate-limits the caller's audit lines, so that even a week of refusals
//! does not push other entries out of the audit log.

use std::collections::{HashMap, HashSet};

use super::line::{Kind, Record};
use crate::limits::{AUDIT_EDIT_WINDOWS, AUDIT_REFUSAL_LINES_MAX, AUDIT_REFUSAL_WINDOWS};

/// Per-caller budgets of audit lines for refusals, kept separately for each series. A caller's entry is removed once
/// its budget has fully refilled.
#[derive(Debug, Default)]
pub(super) struct RefusalBudgets {
    windows: u32,
    callers: HashMap<(Kind, String), CallerRefusals>,
}

#[derive(Debug, Default)]
struct CallerRefusals {
    /// Number of lines that the caller has used from its budget. It decreases as the budget refills.
    used: u32,
    /// The deduplication keys (`identity`) of the refusals logged in the current hour.
    written: HashSet<String>,
    /// The latest omitted refusal. Its `count` is the number of refusals omitted since the last summary.
    omitted: Option<Record>,
    has_summary_this_hour: bool,
}

impl RefusalBudgets {
    /// Returns the record if it should be logged; otherwise counts the refusal and returns `None`. Refusals with the
    /// same `identity` are repeats.
    pub(super) fn admit(&mut self, caller: String, identity: String, record: Record) -> Option<Record> {
        let own = self.callers.entry((record.kind, caller)).or_default();
        if own.used < AUDIT_REFUSAL_LINES_MAX && own.written.insert(identity) {
            own.used += 1;
            return Some(record);
        }

        let before = own.omitted.as_ref().and_then(|omitted| omitted.count).unwrap_or_default();
        own.omitted = Some(Record { count: Some(before + record.count.unwrap_or(1)), ..record });
        None
    }

    /// Ends an audit window, and returns the summaries of omitted refusals that are due: at most one per hour for each
    /// caller, or all pending summaries if `is_last` is set.
    pub(super) fn end_window(&mut self, is_last: bool) -> Vec<Record> {
        self.windows = (self.windows + 1) % AUDIT_EDIT_WINDOWS;
        let mut summaries = Vec::new();

        self.callers.retain(|_, own| {
            if self.windows.is_multiple_of(AUDIT_REFUSAL_WINDOWS) {
                own.used = own.used.saturating_sub(1);
            }
            if self.windows == 0 {
                own.written.clear();
                own.has_summary_this_hour = false;
            }
            if let Some(latest) = own.omitted.take_if(|_| is_last || !own.has_summary_this_hour) {
                let detail = format!("refusals without a line of their own; the latest: {}", describe(&latest));
                summaries.push(Record { detail: Some(detail), ..latest });
                own.has_summary_this_hour = true;
            }
            own.used > 0 || own.has_summary_this_hour || !own.written.is_empty()
        });
        summaries
    }
}

fn describe(record: &Record) -> &str {
    record.detail.as_ref().or(record.code.as_ref()).unwrap_or(&record.what)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the audit lines of a simulated week, in which one caller is refused ten times a minute, and another
    /// caller once at the end.
    fn week(identity: fn(u32) -> u32) -> Vec<Record> {
        let mut budgets = RefusalBudgets::default();
        let mut lines = Vec::new();
        for minute in 0..7 * 24 * 60 {
            for n in 10 * minute..10 * minute + 10 {
                lines.extend(budgets.admit("till".into(), identity(n).to_string(), Record::new(Kind::Steering, "PUT")));
            }
            lines.extend(budgets.end_window(false));
        }

        assert!(budgets.admit("office".into(), "0".into(), Record::new(Kind::Steering, "PUT")).is_some());
        lines.extend(budgets.end_window(true));
        assert_eq!(lines.iter().map(|line| line.count.unwrap_or(1)).sum::<u64>(), 100_800, "each is counted");

        (0..2 * 24 * 60).for_each(|_| assert_eq!(budgets.end_window(false), []));
        assert!(budgets.callers.is_empty());
        lines
    }

    #[test]
    fn a_week_of_one_refusal_has_two_lines_an_hour() {
        assert_eq!(week(|_| 0).len(), 2 * 7 * 24 + 1);
    }

    #[test]
    fn a_week_of_different_refusals_has_fewer_than_1000_lines() {
        assert!((900..1000).contains(&week(|n| n).len()));
    }
}
