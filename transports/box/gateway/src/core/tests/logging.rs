//! Tests of how often warnings and errors are logged.

use std::cell::Cell;
use std::sync::{Arc, Once};

use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::{OwnerOrder, Seq, Stay};
use twin_core::refusal::Refusal;
use twin_faulty_disk::FaultyDisk;
use twin_transports::frames::session::FirstCredit;

use super::harness::{Bench, NaiveNode};
use crate::core::SessionState;
use crate::limits::{DEAD_LETTERS_MAX, WAIT_TOLD_AFTER};
use crate::outbox::dead_letters::{DeadLetter, DeadLetters};
use crate::outbox::format::Class;

thread_local! {
    static LINES: Cell<usize> = const { Cell::new(0) };
}

/// Counts warnings and errors per thread, and so per test.
struct Lines;

impl Subscriber for Lines {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, _: &Event<'_>) {
        LINES.set(LINES.get() + 1);
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

/// Starts counting this thread's log lines from zero.
///
/// The subscriber is global: with a thread-local one, tracing may skip a callsite that another thread reached first.
fn watch() {
    static EVERYBODY: Once = Once::new();
    EVERYBODY.call_once(|| tracing::subscriber::set_global_default(Lines).unwrap());
    LINES.set(0);
}

#[test]
fn repeated_stay_refusals_are_all_counted_but_logged_once_per_reason() {
    const ROWS: u64 = 300;
    watch();
    let mut bench = Bench::on(Arc::new(FaultyDisk::new()), 1 << 20, true).unwrap();
    let mut node = NaiveNode::refusing(|_, _| Some(Refusal::OtherSite { site: SiteId::default_site() }));
    for row in 0..ROWS {
        bench.report("elsewhere", "v", row.cast_signed()).unwrap();
        bench.drain(&mut node);
    }
    assert_eq!((bench.core.counters.stays_given_up, bench.core.counters.dead_lettered), (ROWS, ROWS));
    assert_eq!(LINES.get(), 1);
    node.refuse = Some(Box::new(|_, _| Some(Refusal::Superseded)));
    bench.report("elsewhere", "v", 0).unwrap();
    bench.drain(&mut node);
    assert_eq!(LINES.get(), 2, "another reason");
}

#[test]
fn waiting_device_has_a_reason_in_the_status_and_is_logged_once() {
    watch();
    let (mut bench, mut node) = (Bench::new(1 << 20, false), NaiveNode::default());
    let why = |bench: &mut Bench| {
        bench.now += WAIT_TOLD_AFTER;
        bench.core.next_heartbeat(bench.now);
        bench.core.status(bench.now).waiting.first().map_or_default(|waiting| waiting.why.clone())
    };
    let credit = FirstCredit { state: 1, telemetry: 1, alarms: 1 };
    let session = SessionState { number: 1, owner: OwnerOrder::default(), credit, is_carried: false };
    for n in 0..3 {
        bench.report("a", "v", n).unwrap();
    }
    assert!(bench.core.connected(session, bench.now));
    assert!(bench.core.take_attach(bench.now).is_some());
    for _ in 0..3 {
        assert!(why(&mut bench).contains("not responded"));
    }
    assert_eq!(LINES.get(), 1);

    bench.core.disconnected();
    assert!(bench.core.connected(session, bench.now));
    bench.attach(&mut node);
    let first = bench.take().unwrap();
    bench.core.charged(Class::State, first.batch, 1000);
    let refused = node.take(&first);
    bench.core.batch_acked(Class::State, first.batch, refused, bench.now);
    assert!(bench.take().is_none());
    assert!(why(&mut bench).contains("no flow-control credit"));
    bench.core.credited(Class::State, 1 << 20);
    bench.drain(&mut node);
    assert_eq!(why(&mut bench), "");
}

#[test]
fn dropped_dead_letters_are_logged_each_time_their_count_doubles() {
    watch();
    let mut letters = DeadLetters::default();
    for number in 0..DEAD_LETTERS_MAX as u64 + 1000 {
        letters.add_dead_letter(letter(number), <_>::default(), 1);
    }
    assert_eq!((letters.dropped(), LINES.get()), (1000, 10));
}

fn letter(number: u64) -> DeadLetter {
    let number = Seq::new(number);
    DeadLetter {
        twin: TwinId::new("d").unwrap(),
        class: Class::State,
        stay: Stay::default(),
        first: number,
        last: number,
        code: "superseded".into(),
        message: String::new(),
        body: None,
    }
}
