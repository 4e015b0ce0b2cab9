//! The table of direct method calls that wait for their device. Each call is sent at most once, and always gets an
//! outcome.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use twin_core::ids::{GatewayId, IdempotencyKey, TwinId};
use twin_core::numbers::CallNo;
use twin_core::once::{CallAnswer, RequestFingerprint};
use twin_core::payload::Payload;
use twin_core::refusal::Refusal;
use twin_core::used_keys::KeyedChange;
use twin_transports::frames::device::CallOutcome;

use crate::limits::{METHOD_CALLS_MAX, RETRY_BUSY_MS};

/// A device's answer to a method call.
#[derive(Clone, Debug, PartialEq)]
pub struct MethodAnswer {
    /// The application's status code, usually HTTP-like.
    pub status: i32,
    /// The payload that the device returned.
    pub payload: Payload,
}

/// The outcome of a method call with an idempotency key, either new or replayed from an earlier request.
#[derive(Clone, Debug, PartialEq)]
pub struct IdempotentCallAnswer {
    /// The call's number.
    pub call: CallNo,
    /// Whether this is the answer to an earlier request with the same key.
    pub replayed: bool,
    /// The device's answer.
    pub answer: CallAnswer,
}

struct PendingCall {
    gateway: GatewayId,
    answer: oneshot::Sender<CallOutcome>,
}

/// How a call with an idempotency key ended.
pub(crate) type IdempotentCallResult = Result<IdempotentCallAnswer, Refusal>;

/// An in-flight call with an idempotency key.
struct InFlightIdempotentCall {
    fingerprint: RequestFingerprint,
    outcome: watch::Receiver<Option<IdempotentCallResult>>,
}

type IdempotentCallTable = Arc<Mutex<HashMap<(TwinId, IdempotencyKey), InFlightIdempotentCall>>>;

/// The method calls that were sent to gateways and are not yet answered.
#[derive(Default)]
pub(crate) struct MethodCalls {
    waiting: Mutex<HashMap<(TwinId, CallNo), PendingCall>>,
    /// In-flight calls with an idempotency key. A call is added before it starts, and removed once its outcome is
    /// committed.
    keyed: IdempotentCallTable,
}

/// Whether a caller with an idempotency key makes the call or joins one in flight.
pub(crate) enum CallerRole {
    /// The caller is the first, and must make the call.
    First(IdempotentCallGuard),
    /// Another caller makes the call.
    UnderWay(watch::Receiver<Option<IdempotentCallResult>>),
}

/// Guard that keeps an idempotent call in the table of in-flight calls, so that repeated requests with the same key can
/// join it. Dropping the guard removes the call.
pub(crate) struct IdempotentCallGuard {
    keyed: IdempotentCallTable,
    at: (TwinId, IdempotencyKey),
    sender: watch::Sender<Option<IdempotentCallResult>>,
}

impl IdempotentCallGuard {
    /// Subscribes to the call's outcome.
    pub(crate) fn outcome(&self) -> watch::Receiver<Option<IdempotentCallResult>> {
        self.sender.subscribe()
    }

    /// Sends the outcome to all callers that wait.
    pub(crate) fn complete(self, outcome: IdempotentCallResult) {
        self.sender.send_replace(Some(outcome));
    }
}

impl Drop for IdempotentCallGuard {
    fn drop(&mut self) {
        self.keyed.lock().remove(&self.at);
    }
}

impl MethodCalls {
    /// Registers a method call before it is sent to the gateway. If the gateway's link is lost, the returned channel
    /// closes without an answer.
    pub(crate) fn register(
        &self,
        twin: &TwinId,
        call: CallNo,
        gateway: GatewayId,
    ) -> Result<oneshot::Receiver<CallOutcome>, Refusal> {
        let mut waiting = self.waiting.lock();
        if waiting.len() >= METHOD_CALLS_MAX {
            return Err(too_many());
        }
        let (answer, receiver) = oneshot::channel();
        waiting.insert((twin.clone(), call), PendingCall { gateway, answer });
        Ok(receiver)
    }

    /// Joins the in-flight call with this idempotency key, or registers a new one.
    pub(crate) fn join(&self, twin: &TwinId, once: &KeyedChange) -> Result<CallerRole, Refusal> {
        let at = (twin.clone(), once.key.clone());
        let mut keyed = self.keyed.lock();
        if let Some(InFlightIdempotentCall { fingerprint, outcome }) = keyed.get(&at) {
            if *fingerprint != once.fingerprint {
                let used_for = format!("a method call of twin {twin} that is still in progress");
                return Err(Refusal::KeyReused { key: once.key.to_string(), used_for });
            }
            return Ok(CallerRole::UnderWay(outcome.clone()));
        }
        if keyed.len() >= METHOD_CALLS_MAX {
            return Err(too_many());
        }
        let (sender, outcome) = watch::channel(None);
        keyed.insert(at.clone(), InFlightIdempotentCall { fingerprint: once.fingerprint, outcome });
        Ok(CallerRole::First(IdempotentCallGuard { keyed: self.keyed.clone(), at, sender }))
    }

    /// Delivers a gateway's answer to the waiting caller. Ignores late answers, and answers from a gateway that the
    /// call was not sent to.
    pub(crate) fn answered(&self, gateway: &GatewayId, twin: &TwinId, call: CallNo, outcome: CallOutcome) {
        let mut waiting = self.waiting.lock();
        let key = (twin.clone(), call);
        if waiting.get(&key).is_some_and(|waiting| waiting.gateway == *gateway)
            && let Some(waiting) = waiting.remove(&key)
        {
            // The caller may just have timed out.
            let _ = waiting.answer.send(outcome);
        }
    }

    /// Removes a call whose caller no longer waits.
    pub(crate) fn forget(&self, twin: &TwinId, call: CallNo) {
        self.waiting.lock().remove(&(twin.clone(), call));
    }

    /// Drops all calls when this node's leadership ends or a new term begins. Their outcomes are unknown.
    pub(crate) fn all_lost(&self) {
        self.waiting.lock().clear();
    }

    /// Drops the calls of a gateway whose link was lost. Their outcomes are unknown, and they are not retried.
    pub(crate) fn link_lost(&self, gateway: &GatewayId) {
        self.waiting.lock().retain(|_, waiting| waiting.gateway != *gateway);
    }
}

fn too_many() -> Refusal {
    Refusal::Busy { what: "too many method calls are in progress".into(), retry_after_ms: RETRY_BUSY_MS }
}
