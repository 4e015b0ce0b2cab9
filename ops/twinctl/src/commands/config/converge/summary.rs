//! Summarises a survey's effects for the user. Equal effects on many twins share a line.

use std::collections::BTreeMap;

use twin_core::ids::TwinId;

use crate::cli::Discard;
use crate::commands::config::steps::{Action, Plan, Step};
use crate::limits::CONVERGE_LINES_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    Step(Action, Option<Discard>),
    /// A manually set value is kept.
    Kept,
    Note,
    Warning,
}

impl Effect {
    pub(super) const UPDATE: Self = Self::Step(Action::Update, None);
    /// An update after which a device may no longer raise alarms.
    pub(super) const LOSS: Self = Self::Step(Action::Update, Some(Discard::Coverage));
}

/// The number of twins affected by an effect, and the id of the first such twin.
type Affected = (u64, TwinId);

/// The affected twins, grouped by effect, topic and text.
#[derive(Debug, Default)]
pub(super) struct Summary(BTreeMap<(Effect, String), BTreeMap<String, Affected>>);

impl Summary {
    /// Counts the twin in the line `text` of `topic`, such as a property. Beyond `CONVERGE_LINES_MAX` distinct lines
    /// per topic, further texts share one line.
    pub(super) fn add(&mut self, effect: Effect, twin: &TwinId, topic: &str, text: String) {
        let lines = self.0.entry((effect, topic.to_owned())).or_default();
        let has_room = lines.len() < CONVERGE_LINES_MAX || lines.contains_key(&text);
        lines
            .entry(if has_room { text } else { format!("{topic}: other values") })
            .or_insert_with(|| (0, twin.clone()))
            .0 += 1;
    }

    /// Counts the twin in a line that all twins with the same `text` share.
    pub(super) fn count(&mut self, effect: Effect, twin: &TwinId, text: &str) {
        self.add(effect, twin, text, text.to_owned());
    }

    /// Adds a line for this twin alone, which shows the twin's id.
    pub(super) fn name(&mut self, effect: Effect, twin: &TwinId, text: String) {
        self.add(effect, twin, twin.as_str(), text);
    }

    pub(super) fn add_to(self, plan: &mut Plan) {
        for ((effect, _), lines) in self.0 {
            for (text, (twins, first)) in lines {
                let who = if twins == 1 { format!("twin {first}") } else { format!("{twins} twins, such as {first}") };
                let line = if text.is_empty() { who } else { format!("{who}: {text}") };
                match effect {
                    Effect::Step(action, discards) => {
                        plan.steps.push(Step { action, subject: line, details: Vec::new(), discards, request: None });
                    }
                    Effect::Kept => plan.exceptions.push(line),
                    Effect::Note => plan.kept.push(line),
                    Effect::Warning => plan.warnings.push(line),
                }
            }
        }
    }
}
