//! Direct method calls: opens a call in the twin, sends it to the gateway, and commits its outcome.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use twin_consensus::boxed_future;
use twin_core::command::{CommandAnswer, MethodCallOutcome, TwinCommand};
use twin_core::grain::ReplyHandle;
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::numbers::CallNo;
use twin_core::once::{CallAnswer, IdempotentChange};
use twin_core::payload::Payload;
use twin_core::refusal::Refusal;
use twin_core::trace::{Span, SpanKind};
use twin_core::used_keys::KeyedChange;
use twin_transports::frames::device::{Call, CallOutcome};

use super::handle::CellHandle;
use crate::cell::counters::ClusterCounters;
use crate::cell::gateways::{CallerRole, IdempotentCallAnswer, IdempotentCallResult, MethodAnswer};

/// A method call to a device.
#[derive(Clone, Debug)]
pub struct MethodCall {
    /// The method's name.
    pub method: String,
    /// The payload for the method's handler.
    pub payload: Payload,
    /// How long the device has to answer.
    pub timeout: Duration,
    /// A token that is cancelled to signal that the call has been sent to the gateway. The caller can then drop any
    /// data that it kept for a retry.
    pub sent: CancellationToken,
    /// The only site whose devices the caller may reach; `None` if the caller may reach all sites.
    pub site_limit: Option<SiteId>,
}

impl MethodCall {
    fn timeout_ms(&self) -> u64 {
        self.timeout.as_millis() as u64
    }

    fn command(&self) -> TwinCommand {
        let method = self.method.clone();
        let payload = self.payload.clone();
        TwinCommand::CallMethod { method, payload, timeout_ms: self.timeout_ms() }
    }
}

impl CellHandle {
    /// Calls a method of a device, at most once. The call's number is committed before the call is sent, and the call
    /// is never retried.
    pub async fn call_method(&self, twin: &TwinId, call: MethodCall) -> Result<MethodAnswer, Refusal> {
        ClusterCounters::count(&self.counters.method_calls);
        match self.call(twin, self.confine(call.command(), call.site_limit.as_ref())?, call.payload.len()).await? {
            CommandAnswer::CallOpened { call: number, gateway } => self.send(twin, call, number, gateway).await.0,
            other => Err(unexpected(&other)),
        }
    }

    /// Calls a reserved method of a box. The method's name begins with a control character, so API callers cannot
    /// invoke it. The `order` lock is released once the call is sent, so calls are sent in the order in which they
    /// acquired that lock.
    pub(crate) async fn call_reserved_method(
        &self,
        twin: &TwinId,
        owner: &GatewayId,
        call: MethodCall,
        order: tokio::sync::MutexGuard<'_, ()>,
    ) -> Result<MethodAnswer, Refusal> {
        let method = call.method.trim_start_matches(char::is_control).to_owned();
        let open = MethodCall { method, ..call.clone() }.command();
        let (number, gateway) = match self.call(twin, open, call.payload.len()).await? {
            CommandAnswer::CallOpened { call, gateway } => (call, gateway),
            other => return Err(unexpected(&other)),
        };

        if gateway != *owner {
            let close = TwinCommand::CloseCall { call: number, end: MethodCallOutcome::NotDone };
            self.submit(twin, close, 0, ReplyHandle::once(|_| ()));
            return Err(Refusal::NotConnected {
                message: format!(
                    "the twin of gateway {owner} is attached to a different gateway, so the call was not sent; check that twin-agent is \
                     running on {owner}"
                ),
            });
        }

        let sent = call.sent.clone();
        let mut sending = std::pin::pin!(self.send(twin, call, number, gateway));
        tokio::select! {
            biased;
            ended = &mut sending => return ended.0,
            () = sent.cancelled() => drop(order),
        }
        sending.await.0
    }

    /// Calls a method with an idempotency key, so that repeated requests cause only one call. A repeated request waits
    /// for the call if it is in flight, and otherwise gets the stored outcome, if any. The call is never resent. A call
    /// that reached no device is not recorded.
    ///
    /// The call continues if its caller is cancelled, since a retry will ask for the answer. The answer is committed
    /// before it is returned, so every retry gets the same answer, or an unknown outcome if that commit failed.
    #[boxed_future]
    pub async fn call_method_once(
        &self,
        twin: &TwinId,
        call: MethodCall,
        once: KeyedChange,
    ) -> Result<IdempotentCallAnswer, Refusal> {
        if call.site_limit.is_some() {
            // Joining an in-flight call bypasses the twin's grain, where the caller's site limit is enforced. So check
            // the limit first, by sending the grain a read command.
            self.call(twin, self.confine(TwinCommand::ReadAlarms, call.site_limit.as_ref())?, 0).await?;
        }

        let (mut outcome, joined) = match self.methods.join(twin, &once)? {
            CallerRole::UnderWay(outcome) => (outcome, true),
            CallerRole::First(place) => {
                let outcome = place.outcome();
                let this = self.clone();
                let twin = twin.clone();
                self.node.tasks.spawn(Span::current().instrument(Box::pin(async move {
                    let ended = this.run_keyed_call(&twin, call, once).await;
                    place.complete(ended);
                })));
                (outcome, false)
            }
        };

        let ended = outcome.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        // The task ends without an outcome only if it panicked.
        let answer = ended.unwrap_or(Err(Refusal::OutcomeUnknown))?;
        Ok(IdempotentCallAnswer { replayed: answer.replayed || joined, ..answer })
    }

    async fn run_keyed_call(&self, twin: &TwinId, call: MethodCall, once: KeyedChange) -> IdempotentCallResult {
        ClusterCounters::count(&self.counters.method_calls);
        let KeyedChange { key, fingerprint } = once;
        let open = TwinCommand::Once(Box::new(IdempotentChange { key, fingerprint, change: call.command() }));

        match self.call(twin, self.confine(open, call.site_limit.as_ref())?, call.payload.len()).await? {
            CommandAnswer::CallOpened { call: number, gateway } => {
                let (answer, mut closing) = tokio::select! {
                    ended = self.send(twin, call, number, gateway) => ended,
                    // The node is stopping, so the outcome will never arrive. The call's record is left without an
                    // outcome, which means "unknown".
                    () = self.node.stop.cancelled() => return Err(Refusal::OutcomeUnknown),
                };
                closing.closed().await;
                let MethodAnswer { status, payload } = answer?;
                let answer = CallAnswer { status, payload, is_cut: false };
                Ok(IdempotentCallAnswer { call: number, replayed: false, answer })
            }
            CommandAnswer::CallKnown { call, answer: Some(answer) } => {
                Ok(IdempotentCallAnswer { call, replayed: true, answer })
            }
            // The call has no stored answer and is not in flight here: the node that made it has stopped or no longer
            // leads.
            CommandAnswer::CallKnown { answer: None, .. } => Err(Refusal::OutcomeUnknown),
            other => Err(unexpected(&other)),
        }
    }

    /// Sends a call that is already open in the twin, and waits for its outcome. The returned guard closes the call,
    /// either explicitly or on drop.
    async fn send(
        &self,
        twin: &TwinId,
        call: MethodCall,
        number: CallNo,
        gateway: GatewayId,
    ) -> (Result<MethodAnswer, Refusal>, OpenCallGuard) {
        // The call is open in the twin. The guard closes it in every case, even if this future is dropped.
        let mut closing = OpenCallGuard {
            cell: self.clone(),
            twin: twin.clone(),
            call: number,
            end: Some(MethodCallOutcome::NotDone),
        };
        let span = Span::current().child("method call", SpanKind::Client);
        span.set_gateway(&gateway);
        let answer = self.deliver(twin, call, number, gateway, &mut closing).await;
        span.finish(&answer);
        (answer, closing)
    }

    async fn deliver(
        &self,
        twin: &TwinId,
        call: MethodCall,
        number: CallNo,
        gateway: GatewayId,
        closing: &mut OpenCallGuard,
    ) -> Result<MethodAnswer, Refusal> {
        let timeout_ms = call.timeout_ms();
        let MethodCall { method, mut payload, timeout, sent, .. } = call;
        let owner = self.owner_order(&gateway.site)?;

        if let Some(takes) = self.sessions.call_payloads(&gateway) {
            if !takes.any_json {
                let value = payload.to_value();
                payload = value.map_err(|error| Refusal::Invalid { message: error.to_string() })?.into();
            }
            payload.check_within("method call", takes.bytes_max)?;
        }

        let answer = self.methods.register(twin, number, gateway.clone())?;
        let down = Call { twin: twin.clone(), owner, call: number, method: method.clone(), payload, timeout_ms };
        if !self.sessions.call(&gateway, down) {
            return Err(Refusal::NotConnected {
                message: format!("its gateway {gateway} is offline, or has too many method calls pending"),
            });
        }

        closing.end = Some(MethodCallOutcome::Unknown);
        sent.cancel();
        match tokio::time::timeout(timeout, answer).await {
            Ok(Ok(CallOutcome::Answered { status, payload })) => {
                closing.end = Some(MethodCallOutcome::Answered { status, payload: payload.clone() });
                Ok(MethodAnswer { status, payload })
            }
            Ok(Ok(CallOutcome::NoSuchMethod)) => {
                closing.end = Some(MethodCallOutcome::NotDone);
                Err(Refusal::MethodNotFound { method })
            }
            Ok(Ok(CallOutcome::NotHere)) => {
                closing.end = Some(MethodCallOutcome::NotDone);
                Err(Refusal::NotConnected { message: format!("gateway {gateway} no longer serves the device") })
            }
            Ok(Err(_)) => Err(Refusal::OutcomeUnknown),
            Err(_) => Err(Refusal::TimedOut { timeout_ms }),
        }
    }
}

fn unexpected(answer: &CommandAnswer) -> Refusal {
    Refusal::Invalid { message: format!("internal error: the twin returned {answer:?} for a method call") }
}

/// Closes an open method call in its twin when the caller finishes or is cancelled.
struct OpenCallGuard {
    cell: CellHandle,
    twin: TwinId,
    call: CallNo,
    /// The outcome to record; `None` once the call is closed.
    end: Option<MethodCallOutcome>,
}

impl OpenCallGuard {
    /// Closes the call now, and waits for the commit.
    async fn closed(&mut self) {
        let Some(end) = self.end.take() else { return };
        self.cell.methods.forget(&self.twin, self.call);
        let bytes = if let MethodCallOutcome::Answered { payload, .. } = &end { payload.len() } else { 0 };
        let close = TwinCommand::CloseCall { call: self.call, end };
        if let Err(refusal) = self.cell.call(&self.twin, close, bytes).await {
            // Only log the failure: the device may already have acted, so the caller still gets the call's result. A
            // repeated request will get an unknown outcome.
            tracing::warn!(twin = %self.twin, call = %self.call, %refusal, "failed to commit method call outcome");
        }
    }
}

impl Drop for OpenCallGuard {
    fn drop(&mut self) {
        let Some(end) = self.end.take() else { return };
        self.cell.methods.forget(&self.twin, self.call);
        // The result is ignored. If closing fails, the call is closed as stale the next time that the twin is loaded.
        self.cell.store.submit(
            &self.twin,
            TwinCommand::CloseCall { call: self.call, end },
            0,
            ReplyHandle::once(|_| ()),
        );
    }
}
