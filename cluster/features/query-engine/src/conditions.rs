//! Evaluates conditions on single twins, such as an observer's filter on events.

use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_core::view::{Scalar, StoredTwin};
use twin_query::{FieldSource, ParsedQuery, TwinField};
use twin_storage::families::twin_head;

use crate::engine::QueryEngine;
use crate::record::{TwinRecord, TwinRecordContext};
use crate::scan::NeededRows;

/// The fields that are still known of a deleted twin.
struct DeletedTwinRecord<'a> {
    twin: &'a TwinId,
    site: &'a SiteId,
}

impl FieldSource for DeletedTwinRecord<'_> {
    type Error = Refusal;

    fn scalar(&self, field: &TwinField) -> Result<Option<Scalar<'_>>, Refusal> {
        Ok(match field {
            TwinField::DeviceId => Some(Scalar::Text(self.twin.as_str())),
            TwinField::Site => Some(Scalar::Text(self.site.as_str())),
            _ => None,
        })
    }

    fn value(&self, _: &TwinField) -> Result<Option<Value>, Refusal> {
        Ok(None)
    }
}

impl QueryEngine {
    /// Evaluates a condition on a twin's head, hot and desired rows, as read by the cell's leader. Does blocking I/O.
    pub fn holds(&self, condition: &ParsedQuery, twin: &TwinId, stored: StoredTwin<'_>) -> Result<bool, Refusal> {
        let beside = TwinRecordContext { cell: &self.cell, group: None, is_active: true, is_azure_form: false };
        condition.holds(&TwinRecord::new(twin.as_str(), stored, beside))
    }

    /// Returns whether a condition may hold for a twin, based on this node's committed state. A deleted twin matches
    /// unless its id or site rules that out. An unreadable twin matches, since a spurious event is better than a
    /// missing event. Does blocking I/O.
    pub fn may_concern(&self, condition: &ParsedQuery, twin: &TwinId, site: &SiteId) -> bool {
        let needs = NeededRows::of_condition(condition);
        let Ok(rows) = self.cell.reader().join_keys(&needs.families(), &[twin_head::key(twin)]) else {
            return true;
        };
        let Some(rows) = rows.first().filter(|rows| rows.value(0).is_some()) else {
            return condition.truth(&DeletedTwinRecord { twin, site }) != Ok(Some(false));
        };
        let beside = TwinRecordContext { cell: &self.cell, group: None, is_active: true, is_azure_form: false };
        condition.holds(&TwinRecord::new(twin.as_str(), needs.stored(rows), beside)).unwrap_or(true)
    }
}
