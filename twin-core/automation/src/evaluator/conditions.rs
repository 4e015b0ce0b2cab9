//! Reads a rule's conditions and the details of its alarm from a twin.

use twin_core::duration_text;
use twin_core::value::{Members, Value};
use twin_core::view::Scalar;

use crate::definitions::{Rule, Trigger};
use crate::fields::{TwinFields, dotted};
use crate::phase::{Conditions, RulePhase};

impl Rule {
    /// Evaluates `when` and `until`. An unknown condition neither starts nor ends a rule. The result is always unknown
    /// for a `silentFor` rule, since a twin's fields do not show whether its device is silent.
    pub(crate) fn conditions(&self, twin: TwinFields<'_>, phase: &RulePhase) -> Conditions {
        let Trigger::Condition { when, until, for_ms } = &self.trigger else { return Conditions::UNKNOWN };
        let truth = when.truth(twin);
        // An idle rule, which is the common case, does not need to know whether `until` holds.
        let is_idle = truth != Some(true) && !phase.is_active && !phase.has_timer();
        let ends = until.as_ref().map_or(truth == Some(false), |until| !is_idle && until.holds(twin));
        Conditions {
            starts: truth == Some(true) && !ends,
            ends,
            start_ms: *for_ms,
            end_ms: if until.is_some() { 0 } else { *for_ms },
            is_unknown: truth.is_none() && !ends,
        }
    }

    /// The current values of the properties that the rule reads, as the details of its alarm.
    pub(crate) fn details(&self, twin: TwinFields<'_>) -> Value {
        let value = |kind, path| twin.section(kind, path).and_then(Scalar::to_value);
        let mut details: Members =
            self.reads().filter_map(|(kind, path)| Some((dotted(path).into(), value(kind, path)?))).collect();
        let own_limit = self.threshold().and_then(|threshold| threshold.limit(twin)?.own(threshold.side, twin));
        details.extend(
            own_limit
                .and_then(|(tag, limit)| Some((tag.into(), limit.to_value().filter(|own| own.as_f64().is_some())?))),
        );
        if let Trigger::Silence { for_ms } = self.trigger {
            details.insert("silentFor".into(), duration_text::write(for_ms).as_str().into());
        }
        Value::Object(details)
    }
}
