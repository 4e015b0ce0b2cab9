//! Limits the number of audit lines for each gateway's edits, so that one box cannot push other entries out of the
//! audit log's `steering` series.

use std::collections::HashMap;

use twin_core::ids::GatewayId;

use super::line::{Kind, Record};
use crate::limits::{AUDIT_EDIT_LINES_MAX, AUDIT_EDIT_WINDOWS};

/// Counts each gateway's edits in the current one-hour period. The map is bounded, because only gateways with a session
/// can add an entry.
#[derive(Debug, Default)]
pub(super) struct EditLineBudgets {
    /// Number of one-minute audit windows that have ended in this period.
    windows: u32,
    gateways: HashMap<GatewayId, GatewayEdits>,
}

#[derive(Debug, Default)]
struct GatewayEdits {
    /// Number of edits in this period that got their own audit line.
    written: u32,
    /// Number of edits in this window that were not logged individually.
    omitted: u64,
}

impl EditLineBudgets {
    /// Counts an edit, and returns whether it gets its own line.
    pub(super) fn admit(&mut self, gateway: GatewayId) -> bool {
        let edits = self.gateways.entry(gateway).or_default();
        let has_room = edits.written < AUDIT_EDIT_LINES_MAX;
        if has_room {
            edits.written += 1;
        } else {
            edits.omitted += 1;
        }
        has_room
    }

    /// Ends a one-minute audit window, and returns a summary line for each gateway that had edits omitted from the log.
    pub(super) fn end_window(&mut self) -> Vec<Record> {
        let mut records = Vec::new();
        for (gateway, edits) in self.gateways.iter_mut().filter(|(_, edits)| edits.omitted > 0) {
            records.push(Record {
                target: Some(gateway.to_string()),
                detail: Some(format!(
                    "in-store edits not logged: this gateway exceeded {AUDIT_EDIT_LINES_MAX} audit entries an hour"
                )),
                count: Some(std::mem::take(&mut edits.omitted)),
                ..Record::new(Kind::Steering, "edits-omitted")
            });
        }
        self.windows += 1;
        if self.windows == AUDIT_EDIT_WINDOWS {
            *self = Self::default();
        }
        records
    }
}

#[cfg(test)]
mod tests {
    use twin_core::ids::{GatewayName, SiteId};

    use super::*;

    #[test]
    fn edit_flood_is_aggregated_without_affecting_other_gateways() {
        let gateway = |name: &str| GatewayId { site: SiteId::default_site(), name: GatewayName::new(name).unwrap() };
        let counts = |records: Vec<Record>| records.iter().filter_map(|record| record.count).collect::<Vec<_>>();
        let mut budgets = EditLineBudgets::default();
        let written = (0..AUDIT_EDIT_LINES_MAX + 70).filter(|_| budgets.admit(gateway("bs-1"))).count();
        assert_eq!(written, AUDIT_EDIT_LINES_MAX as usize);
        assert!(budgets.admit(gateway("bs-2")));
        assert_eq!(counts(budgets.end_window()), [70]);
        for _ in 1..AUDIT_EDIT_WINDOWS {
            assert!(!budgets.admit(gateway("bs-1")));
            assert_eq!(counts(budgets.end_window()), [1]);
        }
        assert!(budgets.admit(gateway("bs-1")), "a new period has begun");
        assert!(budgets.end_window().is_empty());
    }
}
