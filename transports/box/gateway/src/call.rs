//! Calls to a twin's behaviour. Unlike messages, calls are not durable: dropping the future ends the retries.

use std::hash::{BuildHasher as _, RandomState};

use bytes::Bytes;
use serde::Serialize;
use tokio::time::{Instant, sleep_until, timeout_at};
use twin_core::behaviour_call::{CallResponse, FEATURE_NAME, GatewayCall};
use twin_core::ids::{DefinitionName, IdempotencyKey, TwinId};
use twin_core::json;
use twin_core::refusal::Refusal;
use twin_core::value::Value;

use crate::error::GetError;
use crate::feature_requests::await_response;
use crate::gateway::Gateway;
use crate::limits::{CALL_RETRY_PAUSE, CALL_TIMEOUT};

/// Why a call returned no reply. The call may have taken effect only if the error is [`CallError::OutcomeUnknown`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The behaviour's code has refused the call.
    #[error("{message} ({code})")]
    Refused {
        /// The error code chosen by the behaviour.
        code: String,
        /// The behaviour's error message.
        message: String,
    },
    /// The behaviour's code has failed, with this error.
    #[error("{0}")]
    Failed(String),
    /// The twin has no behaviour that takes calls from gateways.
    #[error("{0}")]
    NotCallable(String),
    /// The node refused the call, or the gateway refused it locally as invalid or over a limit. A twin of another site
    /// gives [`Refusal::NotFound`].
    #[error(transparent)]
    Node(#[from] Refusal),
    /// The gateway has no session.
    #[error("the gateway is not connected to the node")]
    NotConnected,
    /// The call may have taken effect, or may still do so, for example because no attempt got a response in time.
    #[error("the call's outcome is unknown: it may have taken effect, or may still do so")]
    OutcomeUnknown,
}

impl CallError {
    /// Converts a call's response into the behaviour's reply, or into an error.
    pub fn check(response: CallResponse) -> Result<Value, Self> {
        match response {
            CallResponse::Reply(reply) => json::parse(reply.as_bytes(), "the reply").map_err(|_| Self::OutcomeUnknown),
            CallResponse::Refused { code, message } => Err(Self::Refused { code, message }),
            CallResponse::Failed(error) => Err(Self::Failed(error)),
            CallResponse::NotCallable(why) => Err(Self::NotCallable(why)),
            CallResponse::TimedOut => Err(Self::OutcomeUnknown),
        }
    }
}

fn invalid(error: impl ToString) -> Refusal {
    Refusal::Invalid { message: error.to_string() }
}

impl Gateway {
    /// Calls the behaviour of a twin in the gateway's site, and returns its reply once the turn is committed.
    ///
    /// Without a session the call fails at once. Otherwise it is retried for up to [`CALL_TIMEOUT`], across failovers
    /// and site moves, and takes effect at most once. It may overtake reports that are still in the outbox: await their
    /// [`Receipt`](crate::Receipt) first if that matters.
    pub async fn call(&self, twin: &TwinId, name: &str, payload: &(impl Serialize + Sync)) -> Result<Value, CallError> {
        let random = || RandomState::new().hash_one(());
        self.call_with_key(twin, name, payload, &format!("{:016x}{:016x}", random(), random()), false).await
    }

    /// Like [`Self::call`], with the caller's own idempotency key of 1 to 64 visible ASCII characters.
    ///
    /// Set `is_retry` if an earlier call with this key had an unknown outcome. A reply, [`CallError::Refused`] or
    /// [`CallError::Failed`] then gives that call's outcome.
    pub async fn call_with_key(
        &self,
        twin: &TwinId,
        name: &str,
        payload: &(impl Serialize + Sync),
        key: &str,
        is_retry: bool,
    ) -> Result<Value, CallError> {
        let mut call = GatewayCall {
            twin: twin.clone(),
            name: DefinitionName::new(name).map_err(invalid)?,
            payload: serde_json::to_string(payload).map_err(invalid)?,
            key: IdempotencyKey::new(key).map_err(invalid)?,
            is_retry,
        };

        if self.session().is_none() {
            return Err(CallError::NotConnected);
        }

        let deadline = Instant::now() + CALL_TIMEOUT;
        let mut is_in_doubt = false;
        loop {
            let mut is_sent = false;
            let attempt = timeout_at(deadline, self.attempt(&call, &mut is_sent)).await;
            let busy = || Refusal::Busy { what: "too many calls are in progress".to_owned(), retry_after_ms: 0 };
            let error = match attempt
                .unwrap_or_else(|_| Err(if is_sent { CallError::OutcomeUnknown } else { busy().into() }))
            {
                settled @ (Ok(_) | Err(CallError::Refused { .. } | CallError::Failed(_))) => return settled,
                Err(error) => error,
            };

            is_in_doubt |= matches!(error, CallError::OutcomeUnknown | CallError::Node(Refusal::Unavailable { .. }));
            call.is_retry |= is_in_doubt;

            let pause = match &error {
                CallError::Node(refusal) => refusal.retry_after(),
                CallError::NotCallable(_) => None,
                _ => Some(CALL_RETRY_PAUSE),
            };
            match pause.map(|pause| Instant::now() + pause.max(CALL_RETRY_PAUSE)) {
                Some(retry_at) if retry_at < deadline => sleep_until(retry_at).await,
                _ => return Err(if is_in_doubt { CallError::OutcomeUnknown } else { error }),
            }
        }
    }

    async fn attempt(&self, call: &GatewayCall, is_sent: &mut bool) -> Result<Value, CallError> {
        let _permit = self.shared().calls.acquire().await;
        let body = Bytes::from(rmp_serde::to_vec(call).map_err(invalid)?);
        let response = self.shared().send_to_feature(FEATURE_NAME, body).map_err(|error| match error {
            GetError::Refused(refusal) => CallError::Node(refusal),
            GetError::Busy => {
                Refusal::Busy { what: "too many requests are in progress".to_owned(), retry_after_ms: 0 }.into()
            }
            GetError::NotConnected | GetError::TimedOut => CallError::NotConnected,
        })?;
        *is_sent = true;
        match await_response(response).await {
            Ok(body) => CallError::check(rmp_serde::from_slice(&body).map_err(|_| CallError::OutcomeUnknown)?),
            Err(GetError::Refused(refusal)) => Err(refusal.into()),
            Err(_) => Err(CallError::OutcomeUnknown),
        }
    }
}
