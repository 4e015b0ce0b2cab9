//! Tests of turns, with a mock owner that applies commits only when the test tells it to.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::{
    AnswerReceiver, CommitCompletion, CommitTicket, Grain, OwningCell, QueuedCommand, ReplyHandle, TurnBatch,
    TwinCommit,
};
use crate::command::{CommandAnswer, Precondition, TwinCommand};
use crate::ids::{GatewayId, IdempotencyKey, SiteId, TwinId};
use crate::numbers::{Floor, WallTime};
use crate::once::{IdempotentChange, OwnerTime, RequestFingerprint};
use crate::refusal::Refusal;
use crate::twin::Twin;
use crate::value::Value;

/// A mock owner that keeps commits pending until [`ManualOwner::apply`].
#[derive(Default)]
struct ManualOwner {
    given: AtomicU64,
    applied: AtomicU64,
    waiting: Mutex<Vec<CommitCompletion<()>>>,
}

impl ManualOwner {
    fn apply(&self) {
        self.applied.store(self.given.load(Ordering::SeqCst), Ordering::SeqCst);
        let waiting = std::mem::take(&mut *self.waiting.lock());
        for done in waiting {
            done.tell(Ok(()));
        }
    }
}

impl OwningCell for ManualOwner {
    type Admission = ();

    /// Panics for the twin `faulty`. This method is called inside any turn that creates a twin, so a test can use it to
    /// make such a turn panic.
    fn floor(&self, twin: &TwinId) -> Floor {
        assert!(twin.as_str() != "faulty", "this panic belongs to the test");
        Floor::default()
    }

    fn time(&self) -> OwnerTime {
        OwnerTime::default()
    }

    fn observed(&self, _: &TwinId, _: Option<&SiteId>) -> bool {
        false
    }

    fn is_away(&self, _: &GatewayId, _: &TwinId) -> bool {
        false
    }

    fn commit(&self, _: Vec<TwinCommit>, done: CommitCompletion<()>) -> CommitTicket {
        self.waiting.lock().push(done);
        CommitTicket(self.given.fetch_add(1, Ordering::SeqCst) + 1)
    }

    fn is_applied(&self, ticket: CommitTicket) -> bool {
        ticket.0 <= self.applied.load(Ordering::SeqCst)
    }

    fn confirm(&self, rests_on_in_flight: bool, done: CommitCompletion<()>) {
        if rests_on_in_flight { self.waiting.lock().push(done) } else { done.tell(Ok(())) }
    }
}

struct AnswerChannel(mpsc::UnboundedSender<(u32, Result<CommandAnswer, Refusal>)>);

impl AnswerReceiver for AnswerChannel {
    fn answer(&self, index: u32, answer: Result<CommandAnswer, Refusal>) {
        self.0.send((index, answer)).unwrap();
    }
}

type Answered = mpsc::UnboundedReceiver<(u32, Result<CommandAnswer, Refusal>)>;

fn answers() -> (Arc<dyn AnswerReceiver>, Answered) {
    let (told, answered) = mpsc::unbounded_channel();
    (Arc::new(AnswerChannel(told)), answered)
}

fn put() -> TwinCommand {
    let empty = Value::empty_object;
    TwinCommand::put(None, empty(), empty())
}

/// Creates a loaded grain, whose twin does not exist yet.
fn grain(owner: &Arc<ManualOwner>, id: &str) -> Grain {
    let grain = Grain::new(&Arc::default());
    assert!(!grain.is_loaded() && grain.try_lock().is_none());
    drop(grain.install_twin(&**owner, Twin::absent(TwinId::new(id).unwrap()), WallTime::new(1)));
    assert!(grain.is_loaded());
    grain
}

fn turns(owner: &Arc<ManualOwner>) -> TurnBatch<'_, ManualOwner> {
    TurnBatch::new(owner, WallTime::new(1))
}

fn take(turns: &mut TurnBatch<'_, ManualOwner>, grain: &Grain, command: TwinCommand, reply: ReplyHandle) {
    turns.take(grain.try_lock().unwrap(), command, reply);
}

#[tokio::test]
async fn an_in_flight_change_delays_reads_and_prevents_eviction() {
    let owner = Arc::<ManualOwner>::default();
    let grain = grain(&owner, "lamp");
    let (told, mut answered) = answers();
    let is_quiet = || grain.is_applied(|ticket| owner.is_applied(ticket));
    assert!(is_quiet());

    let mut batch = turns(&owner);
    take(&mut batch, &grain, put(), ReplyHandle::shared(told.clone(), 1));
    assert!(grain.try_lock().is_none(), "held until the change is given to the owner");
    assert!(!is_quiet());
    batch.give();
    take(&mut batch, &grain, TwinCommand::Read, ReplyHandle::shared(told, 2));
    drop(batch);
    assert!(answered.try_recv().is_err(), "neither left before the commit");
    assert!(!is_quiet(), "what it did is not applied yet");

    owner.apply();
    assert!(matches!(answered.recv().await, Some((1, Ok(CommandAnswer::Document { created: true, .. })))));
    assert!(matches!(answered.recv().await, Some((2, Ok(CommandAnswer::Document { created: false, .. })))));
    assert!(is_quiet());
}

#[tokio::test]
async fn an_idempotent_retry_waits_for_the_original_commit() {
    let owner = Arc::<ManualOwner>::default();
    let grain = grain(&owner, "lamp");
    let (told, mut answered) = answers();
    let once = || {
        let key = IdempotencyKey::new("k").unwrap();
        TwinCommand::Once(Box::new(IdempotentChange { key, fingerprint: RequestFingerprint(1, 2), change: put() }))
    };
    for index in [1, 2] {
        let mut batch = turns(&owner);
        take(&mut batch, &grain, once(), ReplyHandle::shared(told.clone(), index));
    }
    assert_eq!(owner.given.load(Ordering::SeqCst), 1, "the repeat changed nothing");
    assert!(answered.try_recv().is_err(), "neither left before the commit");
    owner.apply();
    for (index, replayed) in [(1, false), (2, true)] {
        match answered.recv().await {
            Some((told, Ok(CommandAnswer::Once(answer)))) => {
                assert_eq!((told, answer.replayed, answer.outcome.created), (index, replayed, true));
            }
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn queued_commands_run_in_order_and_see_earlier_changes() {
    let owner = Arc::<ManualOwner>::default();
    let (lamp, door) = (grain(&owner, "lamp"), grain(&owner, "door"));
    let (told, mut answered) = answers();
    let ask =
        |index, command| QueuedCommand { command, reply: ReplyHandle::shared(told.clone(), index), admission: () };
    let delete = || TwinCommand::Delete { precondition: Precondition::None };
    let mut batch = turns(&owner);
    take(&mut batch, &door, put(), ReplyHandle::shared(told.clone(), 0));
    batch.take_all(
        lamp.lock(),
        [ask(1, put()), ask(2, TwinCommand::Read), ask(3, delete()), ask(4, TwinCommand::Read), ask(5, put())],
    );
    assert!(lamp.try_lock().is_none(), "held until the last change is given to the owner");
    batch.give();
    // Three commits: the first put batched with the other twin's put, then the delete, then the last put.
    assert_eq!(owner.given.load(Ordering::SeqCst), 3);
    assert!(!lamp.is_applied(|ticket| owner.is_applied(ticket)));
    assert!(answered.try_recv().is_err(), "none left before what it rests on");
    owner.apply();
    let mut outcomes = Vec::new();
    while let Ok((index, answer)) = answered.try_recv() {
        outcomes.push((index, answer.is_ok()));
    }
    assert_eq!(outcomes, [(0, true), (1, true), (2, true), (3, true), (4, false), (5, true)]);
    assert!(lamp.is_applied(|ticket| owner.is_applied(ticket)));
}

#[tokio::test]
async fn a_panicking_turn_breaks_only_its_own_grain() {
    let owner = Arc::<ManualOwner>::default();
    let (faulty, sound) = (grain(&owner, "faulty"), grain(&owner, "sound"));
    let (told, mut answered) = answers();
    let mut batch = turns(&owner);
    take(&mut batch, &faulty, put(), ReplyHandle::shared(told.clone(), 1));
    take(&mut batch, &sound, put(), ReplyHandle::shared(told.clone(), 2));
    drop(batch);
    owner.apply();
    assert!(matches!(answered.recv().await, Some((1, Err(Refusal::Unavailable { .. })))));
    assert!(matches!(answered.recv().await, Some((2, Ok(_)))));
    assert!(faulty.is_broken() && faulty.try_lock().is_none());
    assert!(!sound.is_broken());

    // A command that was queued for the broken grain must not run on its state.
    let reply = ReplyHandle::shared(told, 3);
    turns(&owner).take_all(faulty.lock(), [QueuedCommand { command: TwinCommand::Read, reply, admission: () }]);
    assert!(matches!(answered.recv().await, Some((3, Err(Refusal::Unavailable { .. })))));
    assert!(faulty.is_broken(), "it stays broken until it is replaced");
}

#[test]
fn trying_a_grain_locked_by_another_batch_does_not_block() {
    let owner = Arc::<ManualOwner>::default();
    let one = grain(&owner, "one");
    let (told, _answered) = answers();
    let mut batch = turns(&owner);
    take(&mut batch, &one, put(), ReplyHandle::shared(told, 1));
    std::thread::scope(|scope| assert!(scope.spawn(|| one.try_lock().is_none()).join().unwrap()));
    drop(batch);
    owner.apply();
}

/// Maximum heap bytes that an active grain may allocate, excluding the twin's data and the grain table's entry.
const GRAIN_BYTES_MAX: i64 = 600;

#[test]
fn grain_memory_overhead_is_bounded() {
    const GRAINS: usize = 64;
    let owner = Arc::<ManualOwner>::default();
    let mut grains = Vec::with_capacity(GRAINS);
    let counted = allocation_counter::measure(|| {
        grains.extend((0..GRAINS).map(|at| grain(&owner, &format!("lamp-{at}"))));
    });
    let per_grain = counted.bytes_current / i64::try_from(GRAINS).unwrap();
    println!("{per_grain} bytes a grain, {} an ask", size_of::<QueuedCommand<()>>());
    assert!(per_grain <= GRAIN_BYTES_MAX, "{per_grain} bytes a grain");
}
