//! Helpers that build change plans.

use twin_changes::{ChangePlan, ChangeTargets, RolloutOptions, WaveAdvanceRule};
use twin_core::ids::ChangeId;
use twin_core::json::parse;
use twin_core::value::Value;

/// Parses JSON.
pub fn json(text: &str) -> Value {
    parse(text.as_bytes(), "test").unwrap()
}

/// Parses a change id.
pub fn id(text: &str) -> ChangeId {
    ChangeId::new(text).unwrap()
}

/// A change plan that patches the desired properties of all twins matching `condition` in a single wave, without
/// conditions for advancing or halting.
pub fn plan(condition: &str, desired: &str) -> ChangePlan {
    ChangePlan {
        targets: ChangeTargets::Where(condition.to_owned()),
        tags: None,
        desired: Some(json(desired)),
        method: None,
        job: None,
        options: RolloutOptions::default(),
        start_at: None,
        waves: Vec::new(),
        rule: WaveAdvanceRule { next_applied: None, halt_rejected: None, at_least: 1, settle_ms: 0 },
    }
}
