//! Runs the twins' behaviours, one turn at a time, in a child process. Their logic is in `twin-automation`.
//!
//! The causes of turns are queued in memory, so a report is acknowledged without waiting for the behaviour. A durable
//! mailbox would cost a write to the box's flash for each report.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use twin_automation::limits::MAIL_PAYLOAD_BYTES_MAX;
use twin_automation::store::{EndedTurn, StartedTurn, TurnEnd};
use twin_automation::{BehaviourCause, Call, CauseKind, Invocation, MethodReply};
use twin_core::behaviour_call::CallResponse;
use twin_core::json::to_compact;
use twin_gateway::{Clock as _, MethodCall, Refusal, SystemClock, TwinId};
use twin_runner::{FailureKind, Runner, RunnerCommand, Turn};

use crate::agent::Agent;
use crate::behaviour_code::CodeCache;
use crate::limits::{
    CAUSE_BYTES, CAUSES_BYTES_MAX, CAUSES_MERGE_BYTES, EARLY_CAUSES_BYTES_MAX, INVOCATIONS_MAX, PENDING_EFFECTS_MAX,
    RULES_TICK, TICK, UNSAVED_TURNS_MAX,
};
use crate::twins::{LocalTwins, Object, twin_value};

/// The name of the self-test check for behaviours. The check is listed only while it fails.
const CHECK: &str = "behaviours";

type Caller = oneshot::Sender<Result<Called, Refusal>>;

/// A call's response, which must not be sent until the twins are saved.
pub(crate) struct Called {
    pub(crate) response: CallResponse,
    /// Whether the response was replayed from an earlier attempt with the same idempotency key.
    pub(crate) is_replayed: bool,
}

/// The queued causes of turns, and the behaviours' code.
pub(crate) struct Behaviours {
    pub(crate) code: CodeCache,
    /// Lock order: acquire after the lock on the twins.
    causes: Mutex<Causes>,
    /// Causes for devices whose behaviour is not known yet; `None` after a sync returned revision zero in `SiteTerms`,
    /// since no behaviour then runs on the box. Lock order: acquire after the lock on the twins.
    early: Mutex<Option<Causes>>,
    has_causes: Notify,
    /// Limits the method invocations in flight: each holds a permit until it has an outcome.
    invocations: Arc<Semaphore>,
}

#[derive(Default)]
struct Causes {
    /// The queued causes, oldest first, each with its twin and its size in bytes.
    queue: VecDeque<(TwinId, BehaviourCause, usize)>,
    bytes: usize,
    /// Per twin, the number of merged reports for which no cause is queued yet.
    merged: HashMap<TwinId, u64>,
    /// The response channel of each call in `queue`, in the same order.
    callers: VecDeque<Caller>,
}

/// The cause whose turn is next.
struct NextCause {
    id: TwinId,
    cause: BehaviourCause,
    /// Set if the cause is a call.
    caller: Option<Caller>,
}

impl Behaviours {
    pub(crate) fn new(code: CodeCache) -> Self {
        Self {
            code,
            causes: Mutex::default(),
            early: Mutex::new(Some(Causes::default())),
            has_causes: Notify::new(),
            invocations: Arc::new(Semaphore::new(INVOCATIONS_MAX)),
        }
    }

    /// Queues the turn for a report. If the queue is long, only counts the report, to merge it with others into one
    /// turn.
    pub(crate) fn post_report(&self, twins: &LocalTwins, id: &TwinId, patch: &Object) {
        if !runs_on(twins, id, CauseKind::Reported) {
            return self.hold_early(twins, id, patch, |patch| report(patch, 1));
        }
        let mut causes = self.causes.lock();
        if causes.bytes >= CAUSES_MERGE_BYTES || causes.merged.contains_key(id) {
            return causes.merge(id.clone(), 1);
        }
        let patch = text_of(patch);
        let bytes = patch.as_ref().map_or(0, String::len);
        causes.push(id.clone(), report(patch, 1), bytes);
        self.has_causes.notify_one();
    }

    /// Queues the turn for an event. Returns `false` if the queue is full.
    pub(crate) fn post_event(&self, twins: &LocalTwins, id: &TwinId, name: &str, payload: &impl Serialize) -> bool {
        if !runs_on(twins, id, CauseKind::Event) {
            self.hold_early(twins, id, payload, |payload| BehaviourCause::Event { name: name.to_owned(), payload });
            return true;
        }
        let payload = text_of(payload);
        let mut causes = self.causes.lock();
        if causes.bytes >= CAUSES_BYTES_MAX {
            return false;
        }
        let bytes = name.len() + payload.as_ref().map_or(0, String::len);
        causes.push(id.clone(), BehaviourCause::Event { name: name.to_owned(), payload }, bytes);
        self.has_causes.notify_one();
        true
    }

    /// Queues a call. Returns `None` if this box does not run the twin's behaviour for calls.
    pub(crate) fn post_call(
        &self,
        twins: &LocalTwins,
        id: &TwinId,
        call: &Call,
    ) -> Option<oneshot::Receiver<Result<Called, Refusal>>> {
        if !runs_on(twins, id, CauseKind::Call) {
            return None;
        }
        let (caller, response) = oneshot::channel();
        let mut causes = self.causes.lock();
        if causes.bytes >= CAUSES_BYTES_MAX {
            drop(caller.send(Err(busy("the input queue of the box's behaviours is full"))));
        } else {
            causes.push(id.clone(), BehaviourCause::Call(Box::new(call.clone())), call.payload.len());
            causes.callers.push_back(caller);
            self.has_causes.notify_one();
        }
        Some(response)
    }

    /// Buffers a cause for a new device until a sync with the cell shows whether the device has a behaviour. When the
    /// buffer is full, the oldest causes are dropped.
    fn hold_early(
        &self,
        twins: &LocalTwins,
        id: &TwinId,
        payload: &impl Serialize,
        cause: impl FnOnce(Option<String>) -> BehaviourCause,
    ) {
        if let Some(early) = self.early.lock().as_mut().filter(|_| !has_assignment(twins, id)) {
            let payload = text_of(payload);
            let bytes = payload.as_ref().map_or(0, String::len);
            early.push(id.clone(), cause(payload), bytes);
            while early.bytes > EARLY_CAUSES_BYTES_MAX {
                early.pop();
            }
        }
    }

    /// Moves the buffered causes of twins that now have an assignment into the queue. If a twin has no behaviour, its
    /// causes are dropped when they are dequeued.
    pub(crate) fn release_early_causes(&self, twins: &LocalTwins) {
        let mut early = self.early.lock();
        let mut causes = self.causes.lock();
        let mut waiting = Causes::default();
        for (id, cause, bytes) in early.take().unwrap_or_default().queue {
            let queue = if has_assignment(twins, &id) { &mut *causes } else { &mut waiting };
            if queue.bytes < CAUSES_BYTES_MAX {
                queue.push(id, cause, bytes - CAUSE_BYTES);
            }
        }
        *early = (twins.site.terms().revision > 0).then_some(waiting);
        self.has_causes.notify_one();
    }
}

impl Causes {
    fn push(&mut self, id: TwinId, cause: BehaviourCause, payload_bytes: usize) {
        self.bytes += CAUSE_BYTES + payload_bytes;
        self.queue.push_back((id, cause, CAUSE_BYTES + payload_bytes));
    }

    fn pop(&mut self) -> Option<NextCause> {
        let (id, cause, bytes) = self.queue.pop_front()?;
        self.bytes -= bytes;
        let caller = if cause.kind() == Some(CauseKind::Call) { self.callers.pop_front() } else { None };
        Some(NextCause { id, cause, caller })
    }

    fn merge(&mut self, id: TwinId, count: u64) {
        *self.merged.entry(id).or_default() += count;
    }

    /// Queues one cause for each twin with merged reports, if there is room. Unmerged reports alone never fill the
    /// queue to the threshold used here, so they cannot starve a twin whose reports were merged.
    fn post_merged(&mut self) {
        if self.bytes < CAUSES_MERGE_BYTES + 2 * MAIL_PAYLOAD_BYTES_MAX {
            for (id, count) in std::mem::take(&mut self.merged) {
                self.push(id, report(None, count), 0);
            }
        }
    }
}

fn busy(what: &str) -> Refusal {
    Refusal::Busy { what: what.to_owned(), retry_after_ms: TICK.as_millis() as u64 }
}

fn has_assignment(twins: &LocalTwins, id: &TwinId) -> bool {
    twins.by_id.get(id).is_some_and(|twin| twin.store.has_assignment())
}

fn runs_on(twins: &LocalTwins, id: &TwinId, kind: CauseKind) -> bool {
    twins.by_id.get(id).is_some_and(|twin| twin.store.runs_on(&twins.site, kind))
}

fn text_of(payload: &impl Serialize) -> Option<String> {
    let text = serde_json::to_string(payload).ok().filter(|text| text.len() <= MAIL_PAYLOAD_BYTES_MAX)?;
    // Copy the string to drop its spare capacity, which the queue's limits would not count.
    Some(text.as_str().to_owned())
}

fn report(patch: Option<String>, count: u64) -> BehaviourCause {
    BehaviourCause::Change { section: CauseKind::Reported, patch, count, age_ms: 0 }
}

/// Runs the turns of queued causes. The child process starts with the first turn. Never returns.
pub(crate) async fn run(agent: Arc<Agent>, runner: RunnerCommand) {
    let mut runner = Runner::new(runner);
    let behaviours = &agent.behaviours;
    let mut tick_at = Instant::now();
    let mut unsaved = 0;
    let mut has_room = true;

    loop {
        if Instant::now() >= tick_at {
            tick_at = Instant::now() + RULES_TICK;
            behaviours.causes.lock().post_merged();
            has_room = agent.twins.lock().pending_edits() < PENDING_EFFECTS_MAX;
        }

        let next = behaviours.causes.lock().pop();
        let is_idle = next.is_none();
        if let Some(NextCause { id, cause, caller }) = next {
            let end = serve(&agent, &mut runner, (&id, &cause), caller, has_room).await;
            unsaved += usize::from(end == Some(TurnEnd::Queued));
        }

        if unsaved >= UNSAVED_TURNS_MAX || is_idle && unsaved > 0 {
            // Ignore the error: the self-test reports a failed save, and `Agent::maintain` retries it. That task also
            // saves turns that changed only the behaviour's state.
            drop(agent.save(false).await);
            unsaved = 0;
        } else if is_idle {
            drop(timeout_at(tick_at, behaviours.has_causes.notified()).await);
        }
    }
}

/// Runs a cause's turn, replies to the caller if there is one, and invokes any method that the turn requested. Returns
/// `None` if no turn ran.
async fn serve(
    agent: &Arc<Agent>,
    runner: &mut Runner,
    (id, cause): (&TwinId, &BehaviourCause),
    caller: Option<Caller>,
    has_room: bool,
) -> Option<TurnEnd> {
    let answer = |result| drop(caller.map(|caller| caller.send(result)));

    if let BehaviourCause::Call(call) = cause {
        let recalled = agent.twins.lock().by_id.get_mut(id).map(|twin| twin.store.recall(call, agent.signals.now()));
        if let Some(recalled) = recalled.and_then(Result::transpose) {
            answer(recalled.map(|response| Called { response, is_replayed: true }));
            return None;
        }
    }

    let EndedTurn { end, response, invocation, .. } = loop {
        match take_turn(agent, runner, (id, cause), has_room).await {
            Some(ended) if ended.end == TurnEnd::Stale => {}
            Some(ended) => break ended,
            None => {
                answer(Err(busy("the box is waiting for the twin from the cluster, or has just lost its behaviour")));
                return None;
            }
        }
    };

    if let Some(response) = response {
        answer(Ok(Called { response, is_replayed: false }));
    }
    if let Some(invocation) = invocation {
        invoke(agent, id, invocation).await;
    }
    Some(end)
}

/// Passes a method call to the device's program once the turn is saved, and queues the call's outcome as a new cause.
async fn invoke(agent: &Arc<Agent>, id: &TwinId, invocation: Invocation) {
    let is_saved = agent.save(false).await.is_ok();
    let permit = Arc::clone(&agent.behaviours.invocations).try_acquire_owned().ok().filter(|_| is_saved);
    let method = MethodCall { twin: id.clone(), method: invocation.name.clone(), payload: invocation.payload.clone() };
    let sent = permit.map(|permit| (permit, agent.subscriptions.call(method)));
    let agent = Arc::clone(agent);
    let id = id.clone();
    tokio::spawn(async move {
        let timeout_ms = invocation.timeout_ms;
        let answer = match sent {
            None => Err(busy("the box cannot invoke a method now")),
            Some((_, None)) => Err(Refusal::MethodNotFound { method: invocation.name.clone() }),
            Some((_permit, Some(answer))) => {
                timeout(Duration::from_millis(timeout_ms), answer).await.map_err(|_| Refusal::TimedOut { timeout_ms })
            }
        };
        let reply =
            answer.map(|answer| MethodReply { status: answer.status.into(), payload: to_compact(&answer.payload) });
        let outcome = invocation.outcome(reply);
        agent.behaviours.causes.lock().push(id, BehaviourCause::Method(Box::new(outcome)), MAIL_PAYLOAD_BYTES_MAX);
        agent.behaviours.has_causes.notify_one();
    });
}

/// Runs one turn. Returns `None` if the cause cannot run now.
async fn take_turn(
    agent: &Agent,
    runner: &mut Runner,
    (id, cause): (&TwinId, &BehaviourCause),
    has_room: bool,
) -> Option<EndedTurn> {
    let turn = begin_turn(agent, id, cause)?;
    let output = match agent.behaviours.code.get(&turn.behaviour) {
        None => Err(format!("{}: the box has not downloaded the behaviour's code yet", turn.behaviour.script)),
        Some(code) => {
            let input = turn.snapshot.input(cause, SystemClock::new().wall());
            let mut ran = runner.run(&code, input.as_bytes()).await;
            // Retry once after a crash, since another process may have killed the runner's child process.
            if ran.output.as_ref().is_err_and(|failure| failure.kind == FailureKind::Crashed) {
                ran = runner.run(&code, input.as_bytes()).await;
            }
            let Turn { output, logs, .. } = ran;

            if let Some(failure) = output.as_ref().err().filter(|failure| failure.kind == FailureKind::Unavailable) {
                agent.health.set(CHECK, Err(failure.message.clone()));
                sleep_until(Instant::now() + TICK).await;
                return Some(EndedTurn::STALE);
            }

            agent.health.forget(CHECK);
            for line in logs {
                tracing::info!(twin = %id, behaviour = %turn.behaviour.name, "{line}");
            }
            output.map_err(|failure| failure.to_string())
        }
    };

    let mut twins = agent.twins.lock();
    let LocalTwins { by_id, site, unsaved, .. } = &mut *twins;
    let twin = by_id.get_mut(id)?;
    let committed = twin_value(&twin.desired);
    let now = agent.signals.now();
    let ended = twin.store.end_turn(site, &committed, (&turn, cause), output, now, has_room);
    if matches!(ended.end, TurnEnd::StateChanged | TurnEnd::Queued) {
        unsaved.insert(id.clone());
    }
    Some(ended)
}

/// Starts a turn, or returns `None` if the cause cannot run now. A report that must wait is added to the twin's merged
/// reports.
fn begin_turn(agent: &Agent, id: &TwinId, cause: &BehaviourCause) -> Option<StartedTurn> {
    let twins = agent.twins.lock();
    let twin = twins.by_id.get(id)?;
    let reports = if let BehaviourCause::Change { count, .. } = cause { Some(*count) } else { None };
    let kind = cause.kind()?;
    if !twin.store.runs_on(&twins.site, kind) || kind == CauseKind::Call && twin.current_desired().is_none() {
        return None;
    }
    let must_wait = twin.current_desired().is_none() || twin.store.behaviour()?.is_throttled(agent.signals.now());
    if let Some(count) = reports.filter(|_| must_wait) {
        agent.behaviours.causes.lock().merge(id.clone(), count);
        return None;
    }
    twin.store.begin_turn(&twins.site, (id, &agent.site), &twin_value(&twin.desired), twin_value(&twin.reported))
}
