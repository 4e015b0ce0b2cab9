//! The facts about a command that automation needs after the twin has applied it.

use twin_core::command::{ChangeKind, SectionChange};
use twin_core::merge::ops_of_patch_at;
use twin_core::op::Op;
use twin_core::provenance::Provenance;
use twin_core::report::PackedReport;
use twin_core::twin::Twin;

use super::availability::DeclaredTimes;
use super::messages::Message;

/// The parts of one command that automation acts on: its report, message, availability declaration and timing.
pub(super) struct Cause {
    pub(super) report: Option<Report>,
    /// A late reading, which the twin has not applied.
    pub(super) history: Option<PackedReport>,
    /// A device message for the template's map, or the reason why it is unreadable.
    pub(super) message: Option<Box<Result<Message, String>>>,
    /// The age and origin of the device's message.
    pub(super) provenance: Provenance,
    /// How long ago the device was alive, if the command is evidence of that.
    pub(super) evidence_age_ms: Option<u64>,
    /// Set if the command declares the device's availability, detaches the device, or attaches it over a direct
    /// connection.
    pub(super) declared: Option<DeclaredTimes>,
    /// The command is so large that its log entry has no room for the effects of rules.
    pub(super) is_large: bool,
}

/// A report that the turn has applied.
pub(super) struct Report {
    pub(super) age_ms: u64,
    /// The report's operations. `None` if they are not needed, or if the report may have set any property.
    pub(super) ops: Option<PackedReport>,
    /// For a late reading, a copy of the twin with the reading's values applied.
    pub(super) past: Option<Box<Twin>>,
}

impl Report {
    pub(super) fn of_change(change: &SectionChange) -> Self {
        let kind = if let ChangeKind::Again(kind) = &change.kind { kind } else { &change.kind };
        let path = change.at.clone();
        let ops = match kind {
            ChangeKind::Merge(patch) => Some(ops_of_patch_at(&path, patch.clone())),
            // The change replaces the whole section, so it may have set any property.
            _ if path.is_root() => None,
            ChangeKind::Replace(value) => Some(vec![Op::Replace { path, value: value.clone() }]),
            _ => Some(vec![Op::Remove { path }]),
        };
        let ops = ops.map(|ops| ops[..].into());
        Self { age_ms: 0, ops, past: None }
    }
}
