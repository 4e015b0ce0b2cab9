//! The handle to the health feature, and the handling of gateways' availability declarations.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use twin_automation_engine::Automation;
use twin_cluster::feature::{Feature, FeatureContext, async_trait};
use twin_consensus::LeaderHandle;
use twin_core::availability::{Declaration, DeclarationRequest, FEATURE_NAME};
use twin_core::command::TwinCommand;
use twin_core::grain::ReplyHandle;
use twin_core::ids::{GatewayId, TwinId};
use twin_core::limits::DECLARATIONS_MAX;
use twin_core::refusal::Refusal;
use twin_transports::server::SubmittedMessage;

use crate::audit::CellAudit;
use crate::counts::LatestCounts;
use crate::limits::ACTIVATION_TIMEOUT;
use crate::preview::{CoverageDraft, Effects};
use crate::watch;

/// The health of one cell's sites. Cheap to clone.
#[derive(Clone)]
pub struct Health {
    pub(crate) cell: FeatureContext,
    pub(crate) state: Arc<HealthState>,
}

/// The state of the feature in one cell.
#[derive(Default)]
pub struct HealthState {
    pub(crate) counts: tokio::sync::watch::Sender<LatestCounts>,
    /// The latest audit. The lock is held while the next audit runs.
    pub(crate) audit: tokio::sync::Mutex<Option<Arc<CellAudit>>>,
}

impl Health {
    /// Activates automation, which stores alarms. If that fails, device faults are still shown, but raise no alarms.
    pub(crate) async fn prepare_alarms(&self) {
        let automation = self.cell.feature::<Automation>();
        let activation = self.cell.spawn(async move {
            if let Err(error) = automation.activate().await {
                tracing::debug!(%error, "cannot raise system alarms");
            }
        });
        drop(tokio::time::timeout(ACTIVATION_TIMEOUT, activation).await);
    }
}

#[async_trait]
impl Feature for Health {
    const REQUEST_NAME: &'static str = FEATURE_NAME;
    const REQUEST_TIMEOUT: Duration = Automation::REQUEST_TIMEOUT;

    type State = HealthState;
    type Request = CoverageDraft;
    type Response = Effects;

    fn new(cell: FeatureContext, state: Arc<HealthState>) -> Self {
        Self { cell, state }
    }

    async fn lead(self, _: LeaderHandle) {
        self.forget_counts();
        watch::run(self).await;
    }

    async fn answer(self, draft: CoverageDraft) -> Result<Effects, Refusal> {
        self.own_preview(draft).await
    }

    async fn answer_gateway(self, gateway: GatewayId, body: Bytes) -> Result<Bytes, Refusal> {
        let invalid = |message| Refusal::Invalid { message };
        let DeclarationRequest { items } = rmp_serde::from_slice(&body).map_err(|error| invalid(error.to_string()))?;
        if items.len() > DECLARATIONS_MAX {
            return Err(invalid(format!("a request can have at most {DECLARATIONS_MAX} declarations")));
        }

        // Without this check, a gateway could activate the twins of other sites.
        let is_served = |twin: &TwinId| self.cell.is_connected_through(&gateway, twin);
        if items.iter().any(|(twin, declaration)| declaration.availability.has_fault() && is_served(twin)) {
            self.prepare_alarms().await;
        }

        let bytes = body.len() / items.len().max(1);
        let mut batch = Vec::new();
        let submit = |(twin, declaration): (TwinId, Declaration)| {
            let (sender, answer) = tokio::sync::oneshot::channel();
            if is_served(&twin) {
                let reply = ReplyHandle::once(move |answer| drop(sender.send(answer)));
                let command = TwinCommand::Declare { gateway: gateway.clone(), declaration: Box::new(declaration) };
                batch.push(SubmittedMessage { twin, command, bytes, reply });
            }
            answer
        };
        let answers: Vec<_> = items.into_iter().map(submit).collect();

        self.cell.submit_all(&self.cell.lead()?, batch);
        let accepted: Vec<bool> = join_all(answers).await.iter().map(|answer| matches!(answer, Ok(Ok(_)))).collect();
        Ok(rmp_serde::to_vec(&accepted).map_err(|error| invalid(error.to_string()))?.into())
    }
}
