//! Reads from a twin's rows whether its device has confirmed a change.

use std::cell::Cell;

use twin_cluster::feature::FeatureContext;
use twin_cluster::rows::unreadable;
use twin_content::Contents;
use twin_core::availability::AvailabilityState;
use twin_core::aws::is_in_job;
use twin_core::content::names_in_value;
use twin_core::convergence::Convergence;
use twin_core::fleet_change::{FleetChangedProperty, PropertyAfterChange};
use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;
use twin_core::section::SectionKind;
use twin_core::value::Value;
use twin_core::view::{StoredTwin, ViewError};
use twin_query::ParsedQuery;
use twin_query_engine::QueryEngine;

use crate::model::{RolloutOptions, TwinEvidence};

/// The parsed conditions of a change.
pub(crate) struct ConfirmationRules {
    applied_if: Option<ParsedQuery>,
    failed_if: Option<ParsedQuery>,
    /// Whether the wave is waiting at a gate. If so, a device that received content and is declared offline does not
    /// count as having confirmed the change, since new firmware may have hung the device.
    pub(crate) is_at_gate: bool,
    /// Set once a twin names content that this node's copy of the registry lacks.
    pub(crate) has_unknown_content: Cell<bool>,
}

impl ConfirmationRules {
    /// Parses the conditions in `options`, and refuses an invalid condition.
    pub(crate) fn parse(options: &RolloutOptions) -> Result<Self, Refusal> {
        let parse = |condition: Option<&str>| {
            let parsed = condition.map(ParsedQuery::parse_condition).transpose();
            parsed.map_err(|error| Refusal::Invalid { message: error.to_string() })
        };
        Ok(Self {
            applied_if: parse(options.applied_if.as_deref())?,
            failed_if: parse(options.failed_if.as_deref())?,
            is_at_gate: false,
            has_unknown_content: Cell::new(false),
        })
    }

    /// Returns the evidence about a patched twin, and whether the change set content where the twin had no value. Does
    /// blocking I/O.
    ///
    /// Content references are detected in the twin rather than in the plan, so that lists and reverts follow the same
    /// rule. An AWS job counts as content, so that a device which starts a job and never reports back is counted as
    /// rejected.
    pub(crate) fn evidence(
        &self,
        cell: &FeatureContext,
        twin: &TwinId,
        stored: StoredTwin<'_>,
        touched: &[FleetChangedProperty],
    ) -> Result<(TwinEvidence, bool), Refusal> {
        let readable = |error: ViewError| unreadable(twin, error);
        let mut evidence = TwinEvidence::default();
        let mut lacks_previous = false;
        let mut has_content = false;

        for property in touched {
            let state = stored.follows(property).map_err(readable)?;
            if state != Convergence::Superseded
                && matches!(property.left, PropertyAfterChange::Desired(_))
                && let Some(desired) = stored.value(SectionKind::Desired, &property.path).map_err(readable)?
                && (is_in_job(&property.path) || self.names_uploaded_content(cell, &desired)?)
            {
                has_content = true;
                let reported = stored.value(SectionKind::Reported, &property.path).map_err(readable)?;
                evidence.has_unreported_content |= reported != Some(desired);
                // A revert never restores an earlier AWS job, so a job does not need a previous value.
                lacks_previous |=
                    !is_in_job(&property.path) && property.before.as_ref().is_some_and(|before| before.value.is_none());
            }
            evidence.properties.push(state);
        }

        let holds = |condition: &ParsedQuery| QueryEngine::new(cell.clone()).holds(condition, twin, stored);
        evidence.applied_if = self.applied_if.as_ref().map(holds).transpose()?;
        if self.is_at_gate && has_content {
            let declared =
                stored.availability().map_err(readable)?.and_then(|availability| availability.declared.state);
            if declared == Some(AvailabilityState::Offline) {
                evidence.applied_if = Some(false);
            }
        }
        evidence.is_failed = self.failed_if.as_ref().map(holds).transpose()? == Some(true);
        Ok((evidence, lacks_previous))
    }

    fn names_uploaded_content(&self, cell: &FeatureContext, value: &Value) -> Result<bool, Refusal> {
        for content in names_in_value(value) {
            if cell.feature::<Contents>().info(content)?.is_some() {
                return Ok(true);
            }
            self.has_unknown_content.set(true);
        }
        Ok(false)
    }
}
