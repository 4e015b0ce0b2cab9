//! The entry point for behaviour calls from the REST API and from gateways.

use std::sync::Arc;

use bytes::Bytes;
use tokio::time::timeout;
use twin_automation::{BehaviourCause, Call, CallerKind};
use twin_cluster::feature::{Feature, FeatureContext, async_trait};

use twin_consensus::refusals::owner_changed;
use twin_core::behaviour_call::{CallResponse, FEATURE_NAME, GatewayCall};
use twin_core::grain::TurnHook as _;
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::json;
use twin_core::refusal::Refusal;

use crate::batch::Batch;
use crate::feature::Automation;
use crate::limits::CALL_TIMEOUT;

pub(super) const NO_BEHAVIOUR: &str = "no behaviour selects the twin: deploy one with `call` in its `on`";

/// Serves behaviour calls in one cell. Depends on [`Automation`].
pub struct Calls(Automation);

/// The response to a call.
#[derive(Debug)]
#[non_exhaustive]
pub struct Called {
    /// The response.
    pub response: CallResponse,
    /// True if the response is replayed from an earlier attempt with the same idempotency key.
    pub is_replayed: bool,
}

impl From<CallResponse> for Called {
    fn from(response: CallResponse) -> Self {
        Self { response, is_replayed: false }
    }
}

impl Calls {
    /// Calls a twin's behaviour, and waits until its turn is committed. If `limit` is set, twins outside that site are
    /// treated as missing.
    ///
    /// # Errors
    /// After [`Refusal::Unavailable`] the outcome is unknown. After any other error, this attempt has committed no turn
    /// of the behaviour, but may have created the twin from a template.
    pub async fn call(&self, twin: &TwinId, limit: Option<&SiteId>, call: Call) -> Result<Called, Refusal> {
        let Self(automation) = self;
        let runtime = automation.leader()?.runtime;
        let find_site = || {
            Ok::<_, Refusal>(automation.cell.site_of_twin(twin)?.filter(|site| limit.is_none_or(|limit| limit == site)))
        };

        let mut site = find_site()?;
        if site.is_none() || !runtime.is_active() {
            automation.create_for(twin, limit, &BehaviourCause::Call(Box::new(call.clone()))).await?;
            // Ask the grain, since only the grain is up to date and can tell a missing twin from a moving twin.
            if automation.behaviour(twin, limit).await?.is_none() {
                return Ok(CallResponse::NotCallable(NO_BEHAVIOUR.to_owned()).into());
            }
            site = find_site()?;
        }

        let site = site.ok_or_else(owner_changed)?;
        automation.cell.check_site_is_open(&site)?;
        runtime.lead.settled()?;

        let after = Batch::new(&runtime).latest_mail(&site);
        let response = runtime.behaviours.calls.push((site.clone(), twin.clone()), call, after)?;
        runtime.behaviours.mailboxes.note(vec![(site, twin.clone())]);
        // Do not keep the leader's runtime alive while waiting, in case the leadership ends.
        drop(runtime);

        match timeout(CALL_TIMEOUT, response).await {
            Ok(response) => response.unwrap_or_else(|_| Err(owner_changed())),
            Err(_) => Ok(CallResponse::TimedOut.into()),
        }
    }
}

#[async_trait]
impl Feature for Calls {
    const REQUEST_NAME: &'static str = FEATURE_NAME;
    type State = ();
    type Request = ();
    type Response = ();

    fn new(cell: FeatureContext, _: Arc<()>) -> Self {
        Self(cell.feature())
    }

    async fn answer(self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }

    /// **Invariant:** a gateway can call only twins of the site that its session is authenticated for.
    async fn answer_gateway(self, gateway: GatewayId, body: Bytes) -> Result<Bytes, Refusal> {
        let invalid = |message: String| Refusal::Invalid { message };
        let GatewayCall { twin, name, payload, key, is_retry } =
            rmp_serde::from_slice(&body).map_err(|error| invalid(error.to_string()))?;
        let payload = json::parse(payload.as_bytes(), "the payload").map_err(|error| invalid(error.to_string()))?;
        let call =
            Call::new(name, &payload, (CallerKind::Gateway, gateway.name.to_string()))?.with_key(Some(key), is_retry);
        let called = self.call(&twin, Some(&gateway.site), call).await.map_err(Refusal::without_foreign_site)?;
        Ok(rmp_serde::to_vec(&called.response)
            .unwrap_or_else(|error| unreachable!("plain data always encodes: {error}"))
            .into())
    }
}
