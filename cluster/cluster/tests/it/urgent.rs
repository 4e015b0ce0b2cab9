//! Tests of which commands a node still admits when its admission budget is exhausted, or nearly so.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use twin_cluster::ClusterOptions;
use twin_cluster_harness::world::{World, report, sender, twin};
use twin_core::alarm::{Alarm, Severity};
use twin_core::command::{CommandAnswer, MessageSender, TwinCommand};
use twin_core::grain::ReplyHandle;
use twin_core::numbers::{AttachmentNo, Boot, Seq, WallTime};
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_faulty_disk::FaultyDisk;
use twin_storage::StorageOptions;
use twin_transports::server::SessionBackend as _;

use crate::faulty_disk::NodeDisk;

const BUDGET_BYTES: usize = 64 * 1024;

/// Starts a node on this disk, with a small memory budget for commands.
async fn on_disk(disk: &FaultyDisk) -> World {
    let options = ClusterOptions { admitted_bytes_max: BUDGET_BYTES, ..ClusterOptions::default() };
    World::on(StorageOptions::on_disk(Arc::new(NodeDisk(disk.clone()))), tempfile::tempdir().unwrap(), options).await
}

/// Submits a command as a session would. If `urgent` is set, marks the command as one that an alarm is waiting for.
fn begin(
    world: &World,
    id: &str,
    command: TwinCommand,
    bytes: usize,
    urgent: bool,
) -> tokio::sync::oneshot::Receiver<Result<CommandAnswer, Refusal>> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let reply = ReplyHandle::once(move |answer| sender.send(answer).unwrap());
    if urgent {
        world.cluster.gateway_backend().submit_urgent(&twin(id), command, bytes, reply);
    } else {
        world.cluster.gateway_backend().submit(&twin(id), command, bytes, reply);
    }
    receiver
}

fn attach(sender: &MessageSender) -> TwinCommand {
    TwinCommand::attach(sender.clone(), AttachmentNo::new(0))
}

fn alarm(sender: &MessageSender) -> TwinCommand {
    let alarm = Alarm {
        name: "door".into(),
        severity: Severity::Major,
        raised_at: WallTime::new(1),
        payload: Value::from("open"),
    };
    let first = Seq::new(1);
    TwinCommand::Alarm {
        sender: sender.clone(),
        first,
        last: first,
        alarm: Some(Box::new(alarm)),
        provenance: <_>::default(),
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn node_with_an_exhausted_budget_admits_urgent_attaches_and_alarms() {
    let disk = FaultyDisk::new();
    let world = on_disk(&disk).await;
    let gateway = sender("g");
    for id in ["hog", "label", "freezer"] {
        world.put(id).await;
    }
    world.attach("hog", &gateway, 0).await.unwrap();

    // Slow down commits, so that the command in flight keeps the admission budget exhausted.
    disk.be_slow(Duration::from_millis(300));
    let hog = begin(&world, "hog", report(&gateway, 1, 7), 2 * BUDGET_BYTES, false);
    let refused = begin(&world, "label", attach(&gateway), 100, false).await.unwrap();
    assert_matches!(refused, Err(Refusal::Busy { .. }));
    let attached = begin(&world, "freezer", attach(&gateway), 100, true);
    // The part of the budget that is reserved for alarms is bounded too: it admits only as many attach commands as fit.
    let many: Vec<_> = (0..100).map(|_| begin(&world, "label", attach(&gateway), 100, true)).collect();
    assert!(world.cluster.stats().admitted_bytes <= (2 * BUDGET_BYTES + BUDGET_BYTES / 8) as u64);
    disk.be_slow(Duration::ZERO);
    assert_matches!(attached.await.unwrap(), Ok(CommandAnswer::Attached { .. }));
    let mut busy = 0;
    for answer in many {
        busy += u32::from(matches!(answer.await.unwrap(), Err(Refusal::Busy { .. })));
    }
    assert!(busy >= 80, "{busy} of 100 were refused");
    let taken = begin(&world, "freezer", alarm(&gateway), 100, false).await.unwrap();
    assert_eq!(taken, Ok(CommandAnswer::Done));
    assert_eq!(hog.await.unwrap(), Ok(CommandAnswer::Done));
    world.cluster.node().shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn nearly_full_budget_refuses_events_but_admits_reports() {
    let disk = FaultyDisk::new();
    let world = on_disk(&disk).await;
    let gateway = sender("g");
    for id in ["hog", "label"] {
        world.put(id).await;
        world.attach(id, &gateway, 0).await.unwrap();
    }
    let event = |number| {
        let (sender, boot, seq) = (gateway.clone(), Boot::new(1), Seq::new(number));
        TwinCommand::Event {
            sender,
            boot,
            seq,
            name: "button".into(),
            payload: "pressed".into(),
            provenance: <_>::default(),
        }
    };
    // Slow down commits, so that four fifths of the budget stay in use.
    disk.be_slow(Duration::from_millis(300));
    let hog = begin(&world, "hog", report(&gateway, 1, 7), BUDGET_BYTES / 5 * 4, false);
    let refused = begin(&world, "label", event(1), 100, false).await.unwrap();
    assert_matches!(refused, Err(Refusal::Busy { .. }));
    let reported = begin(&world, "label", report(&gateway, 1, 7), 100, false);
    disk.be_slow(Duration::ZERO);
    for answer in [hog, reported] {
        assert_eq!(answer.await.unwrap(), Ok(CommandAnswer::Done));
    }
    assert_eq!(begin(&world, "label", event(1), 100, false).await.unwrap(), Ok(CommandAnswer::Done));
    world.cluster.node().shutdown().await;
}
