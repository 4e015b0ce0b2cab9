//! Desired changes that are forwarded without a fetch, and batched into `DesiredMany` frames.

use std::assert_matches;
use std::time::Duration;

use twin_core::command::{StateBody, TwinCommand};
use twin_core::ids::TwinId;
use twin_core::numbers::{Boot, Seq, Stay, Version};
use twin_core::op::Op;
use twin_core::path::Path;
use twin_core::value::Value;
use twin_testkit::until;
use twin_transports::codec::Frame;
use twin_transports::frames::batch::{StateBatch, StateMessage, WireBody};
use twin_transports::frames::device::{Desired, DesiredReceived};
use twin_transports::frames::session::StreamClass;
use twin_transports::limits::{DELIVERED_INTERVAL, DELTA_BYTES_MAX, DESIRED_ITEMS_MAX};

use crate::backend::{Recorder, owner};
use crate::batches::twin;
use crate::control::attach;
use crate::gateway::{Gateway, next};
use crate::server::TestServer;

/// Opens a session with `twins` attached twins whose `desired` is at `version`.
async fn attached(server: &TestServer, twins: usize, version: u64) -> Gateway {
    let credentials = server.gateway("store-1", "gw-1");
    let (mut gateway, _) = Gateway::open(server, &credentials).await;
    server.backend.desired.lock().extend((0..twins).map(|index| (twin(index), version)));
    for (request, first) in (0..twins).step_by(250).enumerate() {
        gateway.writer.send(attach(request as u64, first..twins.min(first + 250), version)).await.unwrap();
        assert_matches!(gateway.next().await, Frame::AttachResults(_));
    }
    gateway
}

/// Changes the twin's `desired` to this version, and notifies the session as the cluster does.
fn change(backend: &Recorder, twin: &TwinId, version: u64, value: impl Into<Value>) {
    backend.desired.lock().insert(twin.clone(), version);
    let ops = [Op::Set { path: Path::from_keys(["price"]), value: value.into() }];
    backend.link().desired_became(twin, Version::new(version), &ops);
}

fn fetches(backend: &Recorder) -> usize {
    backend.commands.lock().iter().filter(|(_, command, _)| matches!(command, TwinCommand::ReadDelta { .. })).count()
}

pub(crate) async fn deltas(gateway: &mut Gateway) -> Vec<Desired> {
    match gateway.next().await {
        Frame::DesiredMany(many) => {
            assert!((1..=DESIRED_ITEMS_MAX).contains(&many.items.len()));
            many.items
        }
        other => panic!("not deltas: {other:?}"),
    }
}

#[twin_sim_kernel::test]
async fn the_next_version_is_forwarded_without_a_fetch() {
    let server = TestServer::start();
    let mut gateway = attached(&server, 1, 5).await;
    for version in 6..9 {
        change(&server.backend, &twin(0), version, version as i64);
        let ops = vec![Op::Set { path: Path::from_keys(["price"]), value: Value::from(version as i64) }];
        let (from, to) = (Version::new(version - 1), Version::new(version));
        let expected = Desired { twin: twin(0), owner: owner(), from, to, snapshot: false, ops };
        assert_eq!(deltas(&mut gateway).await, [expected]);
    }
    assert_eq!(fetches(&server.backend), 0);
    // After a skipped version the delta is fetched. The next change is forwarded directly again.
    change(&server.backend, &twin(0), 10, 10);
    assert_eq!(deltas(&mut gateway).await[0].to, Version::new(10));
    assert_eq!(fetches(&server.backend), 1);
    change(&server.backend, &twin(0), 11, 11);
    assert_eq!(deltas(&mut gateway).await[0].from, Version::new(10));
    assert_eq!(fetches(&server.backend), 1);
}

#[twin_sim_kernel::test]
async fn changes_of_many_twins_share_frames_and_each_comes_once() {
    let server = TestServer::start();
    let mut gateway = attached(&server, 2_000, 1).await;
    for index in 0..2_000 {
        change(&server.backend, &twin(index), 2, 7);
    }
    let (mut frames, mut seen) = (0, std::collections::HashSet::new());
    while seen.len() < 2_000 {
        frames += 1;
        assert!(deltas(&mut gateway).await.into_iter().all(|delta| seen.insert(delta.twin)));
    }
    assert!(frames < 200, "{frames} frames");
    gateway.assert_no_frame().await;
}

#[twin_sim_kernel::test]
async fn a_slow_gateway_gets_deltas_without_gaps_and_its_queue_is_bounded() {
    let server = TestServer::start();
    let mut gateway = attached(&server, 500, 1).await;
    // Send far more than the stream's window holds, so that most changes only mark their twin and are fetched later.
    for version in 2..4 {
        for index in 0..500 {
            change(&server.backend, &twin(index), version, Value::String("x".repeat(16 * 1024).into()));
        }
    }
    let mut known = vec![1; 500];
    let mut bytes = 0;
    while known.iter().any(|version| *version < 3) {
        for delta in deltas(&mut gateway).await {
            let index: usize = delta.twin.as_str().trim_start_matches("esl-").parse().unwrap();
            assert_eq!(delta.from.get(), known[index], "no gap");
            known[index] = delta.to.get();
            bytes += match &delta.ops[0] {
                Op::Set { value: Value::String(text), .. } => text.len(),
                _ => 0,
            };
        }
    }
    assert!(fetches(&server.backend) > 400, "{} were fetched", fetches(&server.backend));
    assert!(bytes < 2 * 1024 * 1024, "{bytes} bytes waited");
    gateway.assert_no_frame().await;
}

#[twin_sim_kernel::test]
async fn mixed_fetched_and_forwarded_changes_reach_the_last_version_without_a_gap() {
    let server = TestServer::start();
    let mut gateway = attached(&server, 1, 1).await;
    let backend = server.backend.clone();
    let storm = std::thread::spawn(move || {
        for version in 2..=20_000 {
            if version % 5 == 0 {
                backend.set_desired_version(&twin(0), version);
            } else {
                change(&backend, &twin(0), version, 1);
            }
            if version % 64 == 0 {
                std::thread::yield_now();
            }
        }
    });
    let mut known = Version::new(1);
    while known.get() < 20_000 {
        for delta in deltas(&mut gateway).await {
            assert_eq!(delta.from, known, "each delta begins where the last one ended");
            known = delta.to;
        }
    }
    storm.join().unwrap();
    gateway.assert_no_frame().await;
}

#[twin_sim_kernel::test]
async fn a_change_with_oversized_operations_is_fetched_instead_of_forwarded() {
    let server = TestServer::start();
    let mut gateway = attached(&server, 1, 1).await;
    change(&server.backend, &twin(0), 2, Value::String("x".repeat(DELTA_BYTES_MAX).into()));
    let delta = deltas(&mut gateway).await.remove(0);
    assert_eq!((delta.from.get(), delta.to.get()), (1, 2));
    assert_eq!(fetches(&server.backend), 1);
}

#[twin_sim_kernel::test]
async fn an_applied_version_is_not_also_recorded_as_delivered() {
    let server = TestServer::start();
    let mut gateway = attached(&server, 2, 1).await;
    let items = vec![(twin(0), Version::new(4)), (twin(1), Version::new(4)), (twin(9), Version::new(4))];
    gateway.writer.send(DesiredReceived { items }).await.unwrap();
    // Once this attach is answered, the node has read the previous frame, since a stream is ordered.
    gateway.writer.send(attach(77, 0..1, 1)).await.unwrap();
    assert_matches!(gateway.next().await, Frame::AttachResults(_));
    let (mut acks, mut up) = gateway.stream(StreamClass::State).await;
    let stay = Stay { boot: Boot::new(1), counter: 1 };
    let body = WireBody::DesiredApplied(Version::new(4));
    let message = StateMessage { twin: 0, stay, first: Seq::new(1), more: 0, body };
    let (twins, paths) = (vec![twin(0)], Vec::new());
    up.send(StateBatch { batch: 1, reset: true, twins, paths, messages: vec![message], trace: None }).await.unwrap();
    assert_matches!(next(&mut acks).await, Frame::BatchAck(ack) if ack.refused.is_empty());
    let told = |applied: bool| -> Vec<TwinId> {
        let is_it = |command: &TwinCommand| match command {
            TwinCommand::DesiredDelivered { .. } => !applied,
            TwinCommand::State { body: StateBody::DesiredApplied(_), .. } => applied,
            _ => false,
        };
        let commands = server.backend.commands.lock();
        commands.iter().filter(|(_, command, _)| is_it(command)).map(|(twin, ..)| twin.clone()).collect()
    };
    until("what was delivered is told", || !told(false).is_empty()).await;
    // Wait one more interval, so that a delivery that was wrongly kept instead of dropped has time to be recorded.
    tokio::time::sleep(DELIVERED_INTERVAL + Duration::from_millis(200)).await;
    assert_eq!(told(true), [twin(0)]);
    assert_eq!(told(false), [twin(1)], "not what is applied, and not what is not attached here");
}
