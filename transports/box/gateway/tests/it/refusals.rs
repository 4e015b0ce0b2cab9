//! Tests that a refused message blocks no other device and is never silently lost.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;
use twin_core::command::{StateBody, TwinCommand};
use twin_core::refusal::{Refusal, RuleViolation};
use twin_gateway::{NotAcked, TwinLink};
use twin_testkit::until;

use crate::node::{Node, TwinBackend, id, within};

fn rule() -> Refusal {
    Refusal::Rule(RuleViolation { code: "test".into(), pointer: "/reported".into(), message: "no".into(), limit: None })
}

#[twin_sim_kernel::test]
async fn permanently_refused_message_becomes_a_dead_letter_and_later_ones_succeed() {
    let node = Node::start(TwinBackend::new(true));
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    let label = id("label-1");
    node.world.refuse(|_, command| match command {
        TwinCommand::State { body: StateBody::Report(_), first, .. } if first.get() == 2 => Some(rule()),
        _ => None,
    });
    let mut receipts = Vec::new();
    for n in 1..=4 {
        receipts.push(gateway.report(&label, &json!({ "n": n })).await.unwrap());
    }
    within("the ack", receipts[3].acked()).await.unwrap();
    assert_matches!(
        within("the refusal", receipts[1].acked()).await,
        Err(NotAcked::Refused(refusal)) if *refusal == rule()
    );
    assert_eq!(receipts[0].fate(), Some(Ok(())));
    assert_eq!(node.world.reported(&label), r#"{"n":4}"#);
    assert_eq!(node.world.reported_version(&label), 4, "1, 3 and 4 took effect");
    let letters = gateway.dead_letters();
    assert_eq!((letters.len(), letters[0].code.as_str(), letters[0].first.get()), (1, "document-rule", 2));
    gateway.shutdown().await;
    drop(gateway);
    let gateway = crate::sessions::reopened(node.options("g1", dir.path())).await;
    assert_eq!(gateway.dead_letters().len(), 1, "dead letters survive a restart");
}

#[twin_sim_kernel::test]
async fn unregistered_devices_report_stays_queued_without_blocking_another_device() {
    let node = Node::start(TwinBackend::new(false));
    let (known, unknown) = (id("known"), id("unknown"));
    node.world.put(&known, "{}");
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    gateway.report(&unknown, &json!({"a": 1})).await.unwrap();
    within("the ack", gateway.report(&known, &json!({"a": 1})).await.unwrap().acked()).await.unwrap();
    until("told", || gateway.link(&unknown) == TwinLink::NotRegistered).await;
    assert_eq!((gateway.status().unregistered, gateway.dead_letters().len()), (1, 0));
    node.world.put(&unknown, "{}");
    within("the ack", gateway.drained()).await.unwrap();
    assert_eq!(node.world.reported(&unknown), r#"{"a":1}"#);
}

#[twin_sim_kernel::test]
async fn busy_refusal_delays_only_its_device_and_keeps_the_order() {
    let node = Node::start(TwinBackend::new(true));
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    let (slow, quick) = (id("slow"), id("quick"));
    let mut refusals = 3;
    let busy = slow.clone();
    node.world.refuse(move |twin, command| {
        let refuse = *twin == busy && matches!(command, TwinCommand::State { .. }) && refusals > 0;
        refusals -= i32::from(refuse);
        refuse.then(|| Refusal::Busy { what: "test".into(), retry_after_ms: 50 })
    });
    for n in 1..=10 {
        gateway.report(&slow, &json!({ "n": n })).await.unwrap();
    }
    within("the other", gateway.report(&quick, &json!({"a": 1})).await.unwrap().acked()).await.unwrap();
    within("all acks", gateway.drained()).await.unwrap();
    assert_eq!(node.world.reported_version(&slow), 11);
    assert!(gateway.dead_letters().is_empty());
}

#[twin_sim_kernel::test]
async fn old_gateways_late_report_is_superseded_after_roaming() {
    let node = Node::start(TwinBackend::new(true));
    let (dir_a, dir_b) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (a, b) = (node.gateway("a", dir_a.path()), node.gateway("b", dir_b.path()));
    let label = id("label-1");
    within("a's ack", a.report(&label, &json!({"by": "a"})).await.unwrap().acked()).await.unwrap();
    // The node refuses gateway `a`'s next report as busy until gateway `b` has taken the device over.
    let (held, stopped) = (label.clone(), Arc::new(AtomicBool::new(true)));
    let stop = Arc::clone(&stopped);
    node.world.refuse(move |twin, command| {
        let is_late = matches!(command, TwinCommand::State { sender, .. } if sender.gateway.name.as_str() == "a");
        let busy = || Refusal::Busy { what: "test".into(), retry_after_ms: 50 };
        (*twin == held && is_late && stop.load(Ordering::Relaxed)).then(busy)
    });
    let late = a.report(&label, &json!({"by": "a, late"})).await.unwrap();
    // Gateway `b` hears from the device and takes it over.
    within("b's ack", b.report(&label, &json!({"by": "b"})).await.unwrap().acked()).await.unwrap();
    stopped.store(false, Ordering::Relaxed);
    assert_matches!(
        within("a's refusal", late.acked()).await,
        Err(NotAcked::Refused(refusal)) if *refusal == Refusal::Superseded
    );
    assert_eq!(node.world.reported(&label), r#"{"by":"b"}"#);
    assert_eq!(a.dead_letters().len(), 1);
    until("a knows of b", || matches!(a.link(&label), TwinLink::Conflict { .. })).await;
    // The device can roam back once gateway `a`'s takeover backoff, which prevents flapping, has expired.
    within("a's ack", a.report(&label, &json!({"by": "a again"})).await.unwrap().acked()).await.unwrap();
    assert_eq!(node.world.reported(&label), r#"{"by":"a again"}"#);
    until("b is told, though it says nothing", || matches!(b.link(&label), TwinLink::Conflict { .. })).await;
}

#[twin_sim_kernel::test]
async fn numbers_missing_on_the_node_are_declared_lost_and_block_nothing() {
    let node = Node::start(TwinBackend::new(true));
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    let label = id("label-1");
    // The node acks sequence number 1 but then reports it as missing, as after a restore from a backup.
    let mut pretended = false;
    node.world.refuse(move |_, command| match command {
        TwinCommand::State { first, .. } if first.get() == 2 && !std::mem::replace(&mut pretended, true) => {
            Some(Refusal::Gap { next: twin_core::numbers::Seq::new(1) })
        }
        _ => None,
    });
    within("the ack", gateway.report(&label, &json!({"n": 1})).await.unwrap().acked()).await.unwrap();
    within("the ack", gateway.report(&label, &json!({"n": 2})).await.unwrap().acked()).await.unwrap();
    let lost = node.world.log(|done| match &done.command {
        TwinCommand::State { body: StateBody::Lost, first, last, .. } => Some((first.get(), last.get())),
        _ => None,
    });
    assert_eq!(lost, [(1, 1)]);
    assert_eq!(gateway.status().counters.numbers_lost, 1);
    assert_eq!(node.world.reported(&label), r#"{"n":2}"#);
    within("the end", gateway.shutdown()).await;
}

#[twin_sim_kernel::test]
async fn reused_device_index_inherits_neither_id_nor_receipts() {
    let node = Node::start(TwinBackend::new(false));
    let (typo, fridge) = (id("typo"), id("fridge"));
    node.world.put(&fridge, "{}");
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    let first = gateway.event(&typo, "scan", &json!(1)).await.unwrap();
    let second = gateway.event(&typo, "scan", &json!(2)).await.unwrap();
    until("the refusal", || gateway.refusal(&typo).is_some()).await;
    let release = async { gateway.detach(&typo) };
    let (one, other, ()) = tokio::join!(first.acked(), second.acked(), release);
    assert_matches!((one, other), (Err(NotAcked::Refused(_)), Err(NotAcked::Refused(_))));
    within("the ack", gateway.event(&fridge, "door", &json!(1)).await.unwrap().acked()).await.unwrap();
    assert_eq!((first.fate(), gateway.status().devices), (Some(Err(NotAcked::Forgotten)), 1));
}
