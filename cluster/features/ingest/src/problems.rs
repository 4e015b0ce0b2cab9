//! The latest messages of each template that were not accepted.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};
use twin_automation::limits::TEMPLATES_MAX;
use twin_core::ids::{DefinitionName, TwinId};
use twin_core::numbers::WallTime;

use crate::limits::PROBLEMS_MAX;

/// A message that was not accepted, or was accepted only in part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MessageProblem {
    /// When the message arrived.
    pub at: WallTime,
    /// The twin id in the message, if any.
    pub twin: Option<TwinId>,
    /// The human-readable reason.
    pub reason: String,
}

/// The problems by template, newest first, with at most one per twin id.
#[derive(Debug, Default)]
pub(crate) struct LatestProblems(HashMap<DefinitionName, Vec<MessageProblem>>);

impl LatestProblems {
    pub(crate) fn add(&mut self, template: DefinitionName, problems: Vec<MessageProblem>) {
        // Bounds the map, in which entries of deleted templates would otherwise accumulate.
        if self.0.len() >= 2 * TEMPLATES_MAX && !self.0.contains_key(&template) {
            self.0.clear();
        }
        let latest = self.0.entry(template).or_default();
        for problem in problems {
            latest.retain(|other| other.twin != problem.twin);
            latest.insert(0, problem);
            latest.truncate(PROBLEMS_MAX);
        }
    }

    pub(crate) fn of(&self, template: &DefinitionName) -> Vec<MessageProblem> {
        self.0.get(template).cloned().unwrap_or_default()
    }
}
