//! Tests of whether an ack or a commit fulfils a durability promise, and of which messages survive a crash in each
//! case.

use std::time::Duration;

use twin_core::refusal::Refusal;

use super::harness::{Bench, NaiveNode};
use crate::outbox::format::Class;

/// Attaches the device, and commits the attachment.
fn attached(bench: &mut Bench, node: &mut NaiveNode, twin: &str) {
    bench.core.attach(&twin.parse().unwrap(), bench.now).unwrap();
    bench.connect();
    bench.attach(node);
    bench.commit();
}

/// Reports a value, and returns its durability promise.
fn report(bench: &mut Bench, twin: &str, value: i64) -> crate::core::append::DurabilityPromises {
    bench.report(twin, "v", value).unwrap();
    std::mem::take(&mut bench.promises)
}

#[test]
fn ack_before_the_write_fulfils_the_promise_without_writing() {
    let mut bench = Bench::new(1 << 20, true);
    let mut node = NaiveNode::default();
    attached(&mut bench, &mut node, "a");
    let before = bench.core.writes.durable();
    for value in 0..10 {
        let promise = report(&mut bench, "a", value);
        assert!(!promise.are_fulfilled());
        assert!(bench.exchange(&mut node));
        assert!(promise.are_fulfilled());
    }
    assert!(bench.core.writes.due().is_none(), "nothing is left to wait for");
    // Nothing was written. Only the path's dictionary row is still queued.
    assert_eq!((bench.core.writes.durable(), bench.rows()), (before, (0, 0)));
    bench.crash();
    assert_eq!(bench.core.messages(), 0);
    assert_eq!(node.effects.len(), 10);
}

#[test]
fn unacked_report_is_durable_only_after_its_commit() {
    let mut bench = Bench::new(1 << 20, true);
    let mut node = NaiveNode::default();
    attached(&mut bench, &mut node, "a");
    let first = report(&mut bench, "a", 1);
    bench.take().unwrap();
    bench.commit_busy();
    assert!(first.are_fulfilled(), "on its way, and durable");
    let second = report(&mut bench, "a", 2);
    bench.take().unwrap();
    assert!(!second.are_fulfilled(), "on its way, and in memory only");
    bench.crash();
    assert_eq!(bench.core.messages(), 1);
    bench.drain(&mut node);
    assert_eq!(node.effects.len(), 1);
}

#[test]
fn refused_report_is_durable_only_once_its_dead_letter_is() {
    let mut bench = Bench::new(1 << 20, true);
    let mut node = NaiveNode::default();
    attached(&mut bench, &mut node, "a");
    node.refuse = Some(Box::new(|_, _| Some(Refusal::Superseded)));
    let promise = report(&mut bench, "a", 1);
    assert!(bench.exchange(&mut node));
    assert_eq!((bench.core.messages(), bench.core.dead.len()), (0, 1));
    assert!(!promise.are_fulfilled());
    bench.commit_busy();
    assert!(promise.are_fulfilled());
    bench.crash();
    assert_eq!((bench.core.messages(), bench.core.dead.len()), (0, 1));
}

#[test]
fn merged_reports_are_durable_only_once_the_merged_message_is() {
    let mut bench = Bench::new(2_000, true);
    let mut node = NaiveNode::default();
    attached(&mut bench, &mut node, "a");
    // Queue unsent reports until the last one is merged with earlier ones.
    let mut promises = Vec::new();
    while bench.core.counters.coalesced == 0 {
        promises.push(report(&mut bench, "a", 7));
    }
    assert!(promises.iter().all(|promise| !promise.are_fulfilled()));
    while bench.exchange(&mut node) {}
    assert!(promises.iter().all(|promise| !promise.are_fulfilled()), "the merged one is not sent before it is durable");
    bench.commit_busy();
    assert!(promises.iter().all(crate::core::append::DurabilityPromises::are_fulfilled));
    bench.crash();
    bench.drain(&mut node);
    assert_eq!(node.effects.len(), promises.len());
}

#[test]
fn ack_does_not_replace_the_write_until_the_attachment_is_durable() {
    let mut bench = Bench::new(1 << 20, true);
    let mut node = NaiveNode::default();
    bench.connect();
    let promise = report(&mut bench, "a", 1);
    bench.attach(&mut node);
    assert!(bench.exchange(&mut node));
    assert!(!promise.are_fulfilled(), "else a crash now would leave neither the message nor the attachment's number");
    bench.commit_busy();
    assert!(promise.are_fulfilled());
    bench.crash();
    assert_eq!(bench.core.twin(&"a".parse().unwrap()).unwrap().stays.saw().get(), 1);
    // Once the attachment is durable, an ack alone fulfils the promise.
    attached(&mut bench, &mut node, "a");
    let promise = report(&mut bench, "a", 2);
    assert!(bench.exchange(&mut node) && promise.are_fulfilled());
}

#[test]
fn write_is_delayed_from_the_first_fast_ack_until_the_session_ends() {
    let mut bench = Bench::new(1 << 20, true);
    let mut node = NaiveNode::default();
    attached(&mut bench, &mut node, "a");
    report(&mut bench, "a", 1);
    assert!(bench.core.writes.is_urgent(), "how long acks take is not known yet");
    assert!(bench.exchange(&mut node));
    bench.commit_busy();
    report(&mut bench, "a", 2);
    assert!(!bench.core.writes.is_urgent() && bench.core.writes.due().is_some_and(|due| due > bench.now));
    bench.core.disconnected();
    assert!(bench.core.writes.is_urgent(), "no ack will come");
    bench.commit_busy();
    report(&mut bench, "a", 3);
    assert!(bench.core.writes.is_urgent(), "there is no session");
}

#[test]
fn report_of_an_unattached_device_is_written_immediately() {
    let mut bench = Bench::new(1 << 20, true);
    let mut node = NaiveNode::default();
    attached(&mut bench, &mut node, "a");
    report(&mut bench, "a", 1);
    assert!(bench.exchange(&mut node));
    bench.commit_busy();
    report(&mut bench, "unattached", 1);
    assert!(bench.core.writes.is_urgent());
}

#[test]
fn write_waits_for_slow_acks_only_if_an_earlier_ack_was_fast() {
    for (first_ms, patient) in [(2, true), (200, false)] {
        let mut bench = Bench::new(1 << 20, true);
        let mut node = NaiveNode::default();
        attached(&mut bench, &mut node, "a");
        // Later acks are slow in both cases, as from a busy node.
        for ms in [first_ms, 200, 200, 200] {
            report(&mut bench, "a", 1);
            let batch = bench.take().unwrap();
            let refused = node.take(&batch);
            bench.now += Duration::from_millis(ms);
            bench.core.batch_acked(Class::State, batch.batch, refused, bench.now);
            bench.commit_busy();
        }
        report(&mut bench, "a", 2);
        assert_eq!(!bench.core.writes.is_urgent(), patient);
    }
}
