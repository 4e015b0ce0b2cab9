//! Tests of flow control: messages beyond the node's credit wait in the outbox until more credit is granted.

use twin_transports::credit::cost;
use twin_transports::limits::{CREDIT_WINDOW_BYTES_MAX, MESSAGE_CREDIT_BYTES};

use super::harness::{Bench, NaiveNode, TakenBatch, session};
use crate::outbox::format::Class;

/// Charges a batch to the credit, as the stream's writer does.
fn charge(bench: &mut Bench, class: Class, taken: &TakenBatch) -> u64 {
    let bodies: usize = taken.messages.iter().map(|message| message.body.as_ref().unwrap().len() + 40).sum();
    let cost = cost(bodies, taken.messages.len());
    bench.core.charged(class, taken.batch, cost);
    cost
}

/// Returns the sizes of the batches that the gateway sends without any ack, given this initial credit.
fn batches(credit_bytes: u64) -> Vec<usize> {
    let mut bench = Bench::new(8 << 20, false);
    let mut node = NaiveNode::default();
    for n in 0..2300 {
        bench.report(&format!("twin-{}", n % 100), "v", n).unwrap();
    }
    assert!(bench.core.connected(session(credit_bytes), bench.now));
    bench.attach(&mut node);
    let mut sizes = Vec::new();
    while let Some(taken) = bench.take() {
        charge(&mut bench, Class::State, &taken);
        sizes.push(taken.messages.len());
    }
    sizes
}

#[test]
fn full_credit_window_does_not_limit_batches() {
    assert_eq!(batches(CREDIT_WINDOW_BYTES_MAX), [256; 8], "as many as may be under way");
}

#[test]
fn messages_beyond_the_credit_wait_for_more_credit() {
    assert_eq!(batches(1), [1], "the first always goes");
    let few = batches(50 * MESSAGE_CREDIT_BYTES);
    assert!(few.len() <= 2 && (40..=50).contains(&few.iter().sum::<usize>()), "{few:?}");

    let mut bench = Bench::new(8 << 20, false);
    let mut node = NaiveNode::default();
    for n in 0..500 {
        bench.report(&format!("twin-{}", n % 100), "v", n).unwrap();
    }
    let window = 50 * MESSAGE_CREDIT_BYTES;
    assert!(bench.core.connected(session(window), bench.now));
    bench.attach(&mut node);
    let (mut answered, mut batches) = (0, 0);
    while bench.core.messages() > 0 {
        let taken = bench.take().unwrap_or_else(|| panic!("{} wait", bench.core.messages()));
        let status = bench.core.status(bench.now).credit.expect("a session with credit");
        answered += charge(&mut bench, Class::State, &taken);
        assert!(bench.core.status(bench.now).credit.unwrap().state_bytes < status.state_bytes);
        let refused = node.take(&taken);
        // As in a session, apply the ack's credit total before the ack itself.
        bench.core.credited(Class::State, answered + window);
        bench.core.batch_acked(Class::State, taken.batch, refused, bench.now);
        batches += 1;
    }
    assert!(batches <= 15, "{batches} batches: they keep the size of the window");
    assert_eq!(node.effects.len(), 500);
}

#[test]
fn alarms_are_sent_when_state_credit_is_exhausted() {
    let mut bench = Bench::new(8 << 20, false);
    let mut node = NaiveNode::default();
    for n in 0..50 {
        bench.report("a", "v", n).unwrap();
    }
    assert!(bench.core.connected(session(1), bench.now));
    bench.attach(&mut node);
    let taken = bench.take().unwrap();
    charge(&mut bench, Class::State, &taken);
    bench.core.credited(Class::State, 1);
    let refused = node.take(&taken);
    bench.core.batch_acked(Class::State, taken.batch, refused, bench.now);
    assert!(bench.take().is_none());
    assert_eq!(bench.core.counters.credit_waits, 1);
    bench.alarm("a", "door").unwrap();
    assert!(bench.exchange_of(Class::Alarm, &mut node));
    assert_eq!(node.alarms.len(), 1);
    // Credit is reset with the session.
    bench.core.disconnected();
    assert_eq!(bench.core.status(bench.now).credit, None);
    bench.drain(&mut node);
}
