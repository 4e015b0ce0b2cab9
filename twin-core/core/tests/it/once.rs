//! Tests of changes with an idempotency key: a scenario for each rule, and random command sequences checked against a
//! naive model.

use std::assert_matches;
use std::time::Duration;

use proptest::prelude::*;
use twin_core::command::{ChangeKind, CommandAnswer, Precondition, SectionChange, TwinCommand};
use twin_core::ids::{IdempotencyKey, TwinId};
use twin_core::limits::{IDEMPOTENCY_KEPT_MIN, IDEMPOTENCY_KEYS_MAX};
use twin_core::numbers::{CellId, Floor, OwnerClock, WallTime};
use twin_core::once::{IdempotentAnswer, IdempotentChange, OwnerTime, RequestFingerprint};
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::rows::TwinRows;
use twin_core::twin::{StepContext, StepResult, Twin};
use twin_core::value::Value;

/// A test fixture: a twin whose rows are stored after each step, its current owner, and a global clock.
struct Bench {
    twin: Twin,
    rows: TwinRows,
    floor: Floor,
    owner: OwnerTime,
    /// Global time since the test began. Each owner's clock has its own origin.
    now: Duration,
}

impl Bench {
    fn new() -> Self {
        Self {
            twin: Twin::absent(TwinId::new("label").unwrap()),
            rows: TwinRows::default(),
            floor: Floor::default(),
            owner: OwnerTime { owner: clock(1), ..OwnerTime::default() },
            now: Duration::ZERO,
        }
    }

    fn registered() -> Self {
        let mut bench = Self::new();
        bench.plain(put(0));
        bench
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        self.owner.now += time;
    }

    /// Simulates a restart: the twin is reloaded from its rows, and the new owner's clock starts at `clock_at`.
    fn restart(&mut self, clock_at: Duration) {
        self.pass_on(clock(self.owner.owner.term + 1), clock_at);
    }

    fn pass_on(&mut self, owner: OwnerClock, clock_at: Duration) {
        self.twin = Twin::load(self.twin.id().clone(), self.rows.clone()).unwrap();
        self.owner = OwnerTime { owner, begun: clock_at, now: clock_at };
    }

    fn context(&self) -> StepContext {
        StepContext { observed: true, ..StepContext::new(WallTime::new(7), self.floor) }
    }

    fn stored(&mut self, before: &Twin, step: StepResult) -> Result<CommandAnswer, Refusal> {
        if step.changed.is_empty() {
            assert_eq!(self.twin, *before);
        }
        self.rows.apply(self.twin.encode(step.changed));
        assert_eq!(Twin::load(self.twin.id().clone(), self.rows.clone()).unwrap(), self.twin);
        self.floor = step.delete_floor.unwrap_or(self.floor);
        step.answer
    }

    fn plain(&mut self, command: TwinCommand) {
        let before = self.twin.clone();
        let step = self.twin.step(command, self.context());
        self.stored(&before, step).unwrap();
    }

    fn once(&mut self, key: &str, body: u64, change: TwinCommand) -> Result<IdempotentAnswer, Refusal> {
        let before = self.twin.clone();
        let once = IdempotentChange {
            key: IdempotencyKey::new(key).unwrap(),
            fingerprint: RequestFingerprint(body, 9),
            change,
        };
        let step = self.twin.step_once(once, self.owner, self.context());
        match self.stored(&before, step)? {
            CommandAnswer::Once(answer) => Ok(*answer),
            other => panic!("{other:?}"),
        }
    }

    fn n(&self) -> Option<i64> {
        let desired = self.twin.document().ok()?.desired;
        match desired.as_object()?.get("n")? {
            Value::Number(twin_core::value::Number::Integer(n)) => Some(*n),
            other => panic!("{other:?}"),
        }
    }
}

fn clock(term: u64) -> OwnerClock {
    OwnerClock { cell: CellId::new(1), lineage: 1, term }
}

fn desired(n: i64) -> Value {
    let mut members = twin_core::value::Members::new();
    members.insert("n".into(), n.into());
    Value::Object(members)
}

fn put(n: i64) -> TwinCommand {
    TwinCommand::put(None, Value::empty_object(), desired(n))
}

fn patch(n: i64) -> TwinCommand {
    patch_if(n, Precondition::None)
}

fn patch_if(n: i64, precondition: Precondition) -> TwinCommand {
    let change = SectionChange { at: Path::root(), kind: ChangeKind::Merge(desired(n)) };
    TwinCommand::Steer { tags: None, desired: Some(change), precondition }
}

#[test]
fn a_retried_put_briefly_replays_the_outcome_that_created_the_twin() {
    let mut bench = Bench::new();
    let brief = |n| match put(n) {
        TwinCommand::Put { site, tags, desired, precondition } => {
            TwinCommand::PutBriefly { site, tags, desired, precondition, credentials: None }
        }
        other => panic!("{other:?}"),
    };
    let first = bench.once("k", 1, brief(1)).unwrap();
    assert!(first.outcome.created && !first.replayed && first.document.is_none());
    bench.plain(patch(2));
    let again = bench.once("k", 1, brief(1)).unwrap();
    assert!(again.replayed && again.document.is_none());
    assert_eq!((again.outcome, bench.n()), (first.outcome, Some(2)), "what others changed since stays");
}

#[test]
fn a_retry_gets_the_original_outcome_and_changes_nothing() {
    let mut bench = Bench::new();
    let first = bench.once("k", 1, put(1)).unwrap();
    assert!(first.outcome.created && !first.replayed);
    bench.plain(patch(2));
    bench.restart(Duration::ZERO);
    let again = bench.once("k", 1, put(1)).unwrap();
    assert!(again.replayed);
    assert_eq!(again.outcome, first.outcome);
    assert_eq!(first.outcome.steering_etag, first.document.unwrap().steering_etag);
    assert_eq!((again.document.unwrap().desired_version.get(), bench.n()), (2, Some(2)), "and the twin as it is now");
}

#[test]
fn an_idempotency_key_reused_with_another_body_is_refused_and_keeps_its_record() {
    let mut bench = Bench::registered();
    bench.once("k", 1, patch(1)).unwrap();
    let used_for = "the change that created version 2 of twin label".into();
    assert_eq!(bench.once("k", 2, patch(2)), Err(Refusal::KeyReused { key: "k".into(), used_for }));
    assert_eq!(bench.n(), Some(1));
    assert!(bench.once("k", 1, patch(1)).unwrap().replayed);
}

#[test]
fn a_retry_succeeds_although_the_first_attempt_changed_the_etag() {
    let mut bench = Bench::registered();
    let etag = Precondition::AnyOf(vec!["1-1-1".into()]);
    bench.once("k", 1, patch_if(1, etag.clone())).unwrap();
    assert!(bench.once("k", 1, patch_if(1, etag.clone())).unwrap().replayed);
    let refused = bench.once("other", 1, patch_if(1, etag));
    assert_matches!(refused, Err(Refusal::PreconditionFailed { .. }));
}

#[test]
fn a_refused_change_does_not_record_its_idempotency_key() {
    let mut bench = Bench::new();
    assert_matches!(bench.once("k", 1, patch(1)), Err(Refusal::NotFound { .. }));
    bench.plain(put(0));
    assert!(!bench.once("k", 1, patch(1)).unwrap().replayed);
}

#[test]
fn a_change_without_effect_still_records_its_idempotency_key() {
    let mut bench = Bench::registered();
    bench.plain(patch(1));
    assert!(!bench.once("k", 1, patch(1)).unwrap().replayed);
    bench.plain(patch(2));
    assert!(bench.once("k", 1, patch(1)).unwrap().replayed);
    assert_eq!(bench.n(), Some(2), "what another wrote meanwhile stands");
}

fn used_up(what: &str, left: Duration) -> Refusal {
    Refusal::KeysUsedUp { keys: 8, of: format!("{what} of twin label"), retry_after_ms: left.as_millis() as u64 }
}

#[test]
fn deletes_and_reads_refuse_an_idempotency_key() {
    let mut bench = Bench::registered();
    let delete = TwinCommand::Delete { precondition: Precondition::None };
    for command in [delete, TwinCommand::Read] {
        assert_matches!(bench.once("k", 1, command), Err(Refusal::Invalid { .. }));
    }
}

/// Idempotency keys are deleted with the twin's incarnation. Only a precondition keeps a retry from changing a later
/// incarnation.
#[test]
fn a_retry_applies_to_a_recreated_twin_unless_its_precondition_fails() {
    let mut bench = Bench::new();
    let create = || TwinCommand::Put {
        site: None,
        tags: Some(Value::empty_object()),
        desired: Some(desired(1)),
        precondition: Precondition::Absent,
    };
    bench.once("bound", 1, create()).unwrap();
    bench.once("k", 2, patch(3)).unwrap();
    bench.plain(TwinCommand::Delete { precondition: Precondition::None });
    bench.plain(put(7));
    let refused = bench.once("bound", 1, create());
    assert_matches!(refused, Err(Refusal::PreconditionFailed { .. }));
    assert!(!bench.once("k", 2, patch(3)).unwrap().replayed);
    assert_eq!(bench.n(), Some(3));
}

#[test]
fn at_the_limit_a_new_idempotency_key_is_refused_until_the_oldest_expires() {
    let mut bench = Bench::registered();
    let minute = Duration::from_secs(60);
    for n in 0..8 {
        bench.once(&format!("k{n}"), 1, patch(n)).unwrap();
        bench.pass(minute / 2);
    }
    let age = minute / 2 * IDEMPOTENCY_KEYS_MAX as u32;
    let Err(Refusal::KeysUsedUp { keys: 8, retry_after_ms, .. }) = bench.once("late", 1, patch(99)) else { panic!() };
    assert_eq!(retry_after_ms, IDEMPOTENCY_KEPT_MIN.saturating_sub(age).as_millis() as u64);
    assert_eq!(bench.n(), Some(7));
    assert!(bench.once("k0", 1, patch(0)).unwrap().replayed, "the oldest is remembered still");
    bench.plain(patch(50));
    // Waiting for the refusal's retry delay is enough, even if the twin was reloaded in the meantime.
    bench.twin = Twin::load(bench.twin.id().clone(), bench.rows.clone()).unwrap();
    bench.pass(Duration::from_millis(retry_after_ms));
    assert!(!bench.once("late", 1, patch(99)).unwrap().replayed);
    assert_matches!(bench.once("later", 1, patch(98)), Err(Refusal::KeysUsedUp { .. }), "one went, not more");
    assert!(bench.once("k1", 1, patch(1)).unwrap().replayed);
}

#[test]
fn idempotency_key_retention_restarts_with_a_new_leader() {
    let mut bench = Bench::registered();
    for n in 0..8 {
        bench.once(&format!("k{n}"), 1, patch(n)).unwrap();
    }
    bench.pass(IDEMPOTENCY_KEPT_MIN);
    // The new owner is a long-running process, whose clock is far ahead.
    bench.restart(Duration::from_hours(24));
    let refused = bench.once("late", 1, patch(99));
    assert_eq!(refused, Err(used_up("changes", IDEMPOTENCY_KEPT_MIN)));
    bench.pass(IDEMPOTENCY_KEPT_MIN);
    assert!(!bench.once("late", 1, patch(99)).unwrap().replayed);
}

#[test]
fn idempotency_key_retention_restarts_in_another_cell_or_lineage_despite_an_equal_term() {
    for owner in [OwnerClock { cell: CellId::new(2), ..clock(1) }, OwnerClock { lineage: 2, ..clock(1) }] {
        let mut bench = Bench::registered();
        for n in 0..8 {
            bench.once(&format!("k{n}"), 1, patch(n)).unwrap();
        }
        bench.pass_on(owner, Duration::from_hours(24));
        assert_eq!(bench.once("late", 1, patch(99)), Err(used_up("changes", IDEMPOTENCY_KEPT_MIN)), "{owner:?}");
    }
}

#[derive(Clone, Debug)]
enum Act {
    Once { key: u8, body: u8, put: bool, brief: bool },
    Plain(u8),
    Delete,
    Pass(u64),
    Reload,
    Restart(u64),
}

fn act() -> impl Strategy<Value = Act> {
    prop_oneof![
        // Use few keys, so that they repeat, mostly with the same request body.
        12 => (0u8..14, prop_oneof![9 => Just(0u8), 1 => Just(1)], any::<bool>(), any::<bool>())
            .prop_map(|(key, body, put, brief)| Act::Once { key, body, put, brief }),
        2 => (0u8..9).prop_map(Act::Plain),
        1 => Just(Act::Delete),
        4 => (0u64..120).prop_map(Act::Pass),
        2 => Just(Act::Reload),
        1 => (0u64..100_000).prop_map(Act::Restart),
    ]
}

/// A naive model of an incarnation's idempotency keys: every change that took effect in the incarnation, with its time.
#[derive(Default)]
struct Model {
    /// Each change's key, body, global time and outcome.
    effects: Vec<(u8, u8, Duration, twin_core::once::IdempotentOutcome)>,
    n: i64,
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn changes_apply_once_within_retention_and_idempotency_keys_expire_oldest_first(
        acts in prop::collection::vec(act(), 0..120),
    ) {
        let mut bench = Bench::new();
        let mut model: Option<Model> = None;
        // The global time at which the current owner took over.
        let mut begun = Duration::ZERO;
        let mut values = 100;
        for act in acts {
            match act {
                Act::Plain(n) => {
                    bench.plain(put(n.into()));
                    model.get_or_insert_default().n = n.into();
                }
                Act::Delete => {
                    if model.take().is_some() {
                        bench.plain(TwinCommand::Delete { precondition: Precondition::None });
                    }
                }
                Act::Pass(seconds) => bench.pass(Duration::from_secs(seconds)),
                Act::Reload => bench.twin = Twin::load(bench.twin.id().clone(), bench.rows.clone()).unwrap(),
                Act::Restart(clock_at) => {
                    bench.restart(Duration::from_secs(clock_at));
                    begun = bench.now;
                }
                Act::Once { key, body, put: puts, brief } => {
                    // Use a new value each time, so that an unexpected effect is visible.
                    values += 1;
                    let change = match patch(values) {
                        _ if puts => put(values),
                        TwinCommand::Steer { tags, desired, precondition } if brief => {
                            TwinCommand::SteerBriefly { tags, desired, precondition }
                        }
                        patch => patch,
                    };
                    let answer = bench.once(&format!("key-{key}"), body.into(), change);
                    let Some(life) = &mut model else {
                        if puts {
                            let answer = answer.unwrap();
                            prop_assert!(!answer.replayed && answer.outcome.created);
                            let effects = vec![(key, body, bench.now, answer.outcome)];
                            model = Some(Model { effects, n: values });
                        } else {
                            prop_assert_eq!(answer.unwrap_err().code(), "twin-not-found");
                        }
                        continue;
                    };
                    // The twin stores the last eight keys, or all keys if fewer were used.
                    let from = life.effects.len().saturating_sub(IDEMPOTENCY_KEYS_MAX);
                    let remembered = &life.effects[from..];
                    let known_for = |at: Duration| bench.now.saturating_sub(at.max(begun));
                    if let Some((_, first_body, _, outcome)) = remembered.iter().find(|(known, ..)| *known == key) {
                        if *first_body == body {
                            let answer = answer.unwrap();
                            prop_assert!(answer.replayed);
                            prop_assert_eq!(&answer.outcome, outcome);
                            prop_assert_eq!(answer.document.is_none(), brief && !puts);
                        } else {
                            prop_assert!(matches!(answer, Err(Refusal::KeyReused { .. })), "{answer:?}");
                        }
                    } else if remembered.len() == IDEMPOTENCY_KEYS_MAX && known_for(remembered[0].2) < IDEMPOTENCY_KEPT_MIN {
                        let left = IDEMPOTENCY_KEPT_MIN.saturating_sub(known_for(remembered[0].2));
                        prop_assert_eq!(answer, Err(used_up("changes", left)));
                    } else {
                        let answer = answer.unwrap();
                        prop_assert!(!answer.replayed && !answer.outcome.created);
                        // The property under test: a key takes effect a second time only after its minimum retention.
                        let young = |(known, _, at, _): &&(u8, u8, Duration, _)| *known == key && bench.now.saturating_sub(*at) < IDEMPOTENCY_KEPT_MIN;
                        prop_assert!(life.effects.iter().find(young).is_none());
                        life.effects.push((key, body, bench.now, answer.outcome));
                        life.n = values;
                    }
                }
            }
            prop_assert_eq!(bench.n(), model.as_ref().map(|life| life.n));
        }
    }
}

mod calls {
    use twin_core::command::{MessageSender, MethodCallOutcome};
    use twin_core::ids::{GatewayId, GatewayName, SiteId};
    use twin_core::limits::CALL_ANSWER_KEPT_BYTES_MAX;
    use twin_core::numbers::{AttachmentNo, Boot, CallNo, OutboxId, Stay};
    use twin_core::once::CallAnswer;

    use super::*;

    fn served() -> Bench {
        let mut bench = Bench::registered();
        let name = GatewayName::new("bs1").unwrap();
        let gateway = GatewayId { site: SiteId::default_site(), name };
        let stay = Stay { boot: Boot::new(1), counter: 1 };
        let sender = MessageSender { gateway, outbox: OutboxId([1; 16]), stay };
        bench.plain(TwinCommand::attach(sender, AttachmentNo::default()));
        bench
    }

    fn call(bench: &mut Bench, key: &str, body: u64) -> Result<CommandAnswer, Refusal> {
        let before = bench.twin.clone();
        let change = TwinCommand::CallMethod { method: "blink".into(), payload: Value::Null.into(), timeout_ms: 1000 };
        let once = IdempotentChange {
            key: IdempotencyKey::new(key).unwrap(),
            fingerprint: RequestFingerprint(body, 9),
            change,
        };
        let step = bench.twin.step_once(once, bench.owner, bench.context());
        bench.stored(&before, step)
    }

    fn opened(answer: Result<CommandAnswer, Refusal>) -> CallNo {
        match answer.unwrap() {
            CommandAnswer::CallOpened { call, .. } => call,
            other => panic!("{other:?}"),
        }
    }

    fn end(bench: &mut Bench, call: CallNo, end: MethodCallOutcome) {
        bench.plain(TwinCommand::CloseCall { call, end });
    }

    #[test]
    fn a_call_is_opened_once_and_retries_get_the_stored_outcome() {
        let mut bench = served();
        let number = opened(call(&mut bench, "k", 1));
        let unknown = Ok(CommandAnswer::CallKnown { call: number, answer: None });
        assert_eq!(call(&mut bench, "k", 1), unknown);
        bench.restart(Duration::ZERO);
        assert_eq!(call(&mut bench, "k", 1), unknown, "it is never opened again");
        let answered = MethodCallOutcome::Answered { status: 207, payload: "done".into() };
        end(&mut bench, number, answered);
        bench.restart(Duration::ZERO);
        let answer = Some(CallAnswer { status: 207, payload: "done".into(), is_cut: false });
        assert_eq!(call(&mut bench, "k", 1), Ok(CommandAnswer::CallKnown { call: number, answer }));
        let used_for = format!("method call {number} of twin label");
        assert_eq!(call(&mut bench, "k", 2), Err(Refusal::KeyReused { key: "k".into(), used_for: used_for.clone() }));
        assert_eq!(bench.once("k", 2, patch(2)), Err(Refusal::KeyReused { key: "k".into(), used_for }));
        assert_eq!(opened(call(&mut bench, "other", 1)).get(), number.get() + 1);
    }

    #[test]
    fn changes_and_calls_have_separate_idempotency_key_limits() {
        let mut bench = served();
        for n in 0..8 {
            bench.once(&format!("change-{n}"), 1, patch(n)).unwrap();
        }
        assert_eq!(bench.once("one-more", 1, patch(9)), Err(used_up("changes", IDEMPOTENCY_KEPT_MIN)));
        for n in 0..8 {
            let number = opened(call(&mut bench, &format!("call-{n}"), 1));
            end(&mut bench, number, MethodCallOutcome::Answered { status: 200, payload: Value::Null.into() });
        }
        assert_eq!(call(&mut bench, "one-more", 1), Err(used_up("method calls", IDEMPOTENCY_KEPT_MIN)));
        bench.pass(IDEMPOTENCY_KEPT_MIN);
        // A new key evicts only the oldest key of its own kind.
        opened(call(&mut bench, "one-more", 1));
        assert!(bench.once("change-0", 1, patch(0)).unwrap().replayed);
        bench.once("another", 1, patch(9)).unwrap();
        assert_matches!(call(&mut bench, "call-1", 1), Ok(CommandAnswer::CallKnown { .. }));
        assert!(!bench.once("change-0", 1, patch(10)).unwrap().replayed);
    }

    #[test]
    fn a_call_that_reached_no_device_frees_its_idempotency_key() {
        let mut bench = served();
        let first = opened(call(&mut bench, "k", 1));
        end(&mut bench, first, MethodCallOutcome::NotDone);
        assert_eq!(opened(call(&mut bench, "k", 1)).get(), first.get() + 1);
    }

    #[test]
    fn a_late_answer_to_a_call_closed_as_stale_is_stored() {
        let mut bench = served();
        let number = opened(call(&mut bench, "k", 1));
        end(&mut bench, number, MethodCallOutcome::Unknown);
        end(&mut bench, number, MethodCallOutcome::Answered { status: 200, payload: Value::Null.into() });
        let Ok(CommandAnswer::CallKnown { answer: Some(answer), .. }) = call(&mut bench, "k", 1) else { panic!() };
        assert_eq!((answer.status, answer.is_cut), (200, false));
    }

    #[test]
    fn a_large_answer_is_stored_without_payload_and_flagged() {
        let mut bench = served();
        let number = opened(call(&mut bench, "k", 1));
        let payload = "x".repeat(CALL_ANSWER_KEPT_BYTES_MAX).as_str().into();
        end(&mut bench, number, MethodCallOutcome::Answered { status: 200, payload });
        let Ok(CommandAnswer::CallKnown { answer: Some(answer), .. }) = call(&mut bench, "k", 1) else { panic!() };
        assert_eq!(answer, CallAnswer { status: 200, payload: Value::Null.into(), is_cut: true });
    }
}
