//! Desired changes reach the gateway as deltas without gaps, and none is lost.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::numbers::Version;
use twin_core::refusal::Refusal;
use twin_testkit::until;
use twin_transports::codec::Frame;
use twin_transports::frames::device::{Desired, DesiredReceived};

use crate::backend::{Answering, owner};
use crate::batches::twin;
use crate::control::{attach, held, roamed_twin};
use crate::desired_many::deltas;
use crate::gateway::Gateway;
use crate::server::TestServer;

/// Receives a frame with exactly one delta.
async fn desired(gateway: &mut Gateway) -> Desired {
    let [delta] = deltas(gateway).await.try_into().unwrap();
    delta
}

async fn attached(server: &TestServer, knows: u64) -> Gateway {
    let credentials = server.gateway("store-1", "gw-1");
    let (mut gateway, _) = Gateway::open(server, &credentials).await;
    gateway.writer.send(attach(1, 0..1, knows)).await.unwrap();
    assert_matches!(gateway.next().await, Frame::AttachResults(_));
    gateway
}

#[twin_sim_kernel::test]
async fn an_outdated_gateway_gets_the_delta_after_its_attach() {
    let server = TestServer::start();
    server.backend.desired.lock().insert(twin(0), 5);
    let mut gateway = attached(&server, 3).await;
    let frame = desired(&mut gateway).await;
    assert_eq!((frame.twin, frame.owner), (twin(0), owner()));
    assert_eq!((frame.from.get(), frame.to.get(), frame.snapshot), (3, 5, false));
    gateway.assert_no_frame().await;
}

#[twin_sim_kernel::test]
async fn an_up_to_date_gateway_gets_no_delta() {
    let server = TestServer::start();
    server.backend.desired.lock().insert(twin(0), 5);
    let mut gateway = attached(&server, 5).await;
    gateway.assert_no_frame().await;
}

#[twin_sim_kernel::test]
async fn a_change_during_a_fetch_triggers_a_second_fetch() {
    let server = TestServer::start();
    let mut gateway = attached(&server, 0).await;
    *server.backend.answering.lock() = Answering::Held;
    server.backend.set_desired_version(&twin(0), 1);
    until("the fetch is under way", || server.backend.held() == 1).await;
    // Signal another change while the backend holds the reply to the first fetch. That fetch returns version 1, and a
    // second fetch must follow.
    let commands = server.backend.commands.lock().len();
    server.backend.link().desired_changed(&twin(0));
    tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    assert_eq!(server.backend.commands.lock().len(), commands, "one fetch at a time");
    server.backend.release();
    assert_eq!(desired(&mut gateway).await.to.get(), 1);
    until("the second fetch is under way", || server.backend.held() == 1).await;
    server.backend.desired.lock().insert(twin(0), 2);
    server.backend.release();
    let second = desired(&mut gateway).await;
    assert_eq!((second.from.get(), second.to.get()), (1, 2));
}

#[twin_sim_kernel::test]
async fn under_a_storm_of_changes_the_gateway_ends_at_the_last_version_without_a_gap() {
    let server = TestServer::start();
    let mut gateway = attached(&server, 0).await;
    let backend = server.backend.clone();
    let storm = std::thread::spawn(move || {
        for version in 1..=20_000 {
            backend.set_desired_version(&twin(0), version);
            if version % 64 == 0 {
                std::thread::yield_now();
            }
        }
    });
    let mut known = Version::new(0);
    while known.get() < 20_000 {
        for delta in deltas(&mut gateway).await {
            assert_eq!(delta.from, known, "each delta begins where the last one ended");
            assert!(delta.to > known);
            known = delta.to;
        }
    }
    storm.join().unwrap();
    gateway.assert_no_frame().await;
}

#[twin_sim_kernel::test]
async fn changes_of_twins_that_are_not_attached_here_are_not_fetched() {
    let server = TestServer::start();
    let mut gateway = attached(&server, 0).await;
    let before = server.backend.commands.lock().len();
    server.backend.set_desired_version(&twin(7), 1);
    server.backend.link().roamed(&twin(0), held(2));
    let Frame::Roamed(roamed) = gateway.next().await else { panic!("it is told whose the device is now") };
    assert_eq!(roamed.items, [roamed_twin(0, 2)]);
    server.backend.set_desired_version(&twin(0), 1);
    gateway.assert_no_frame().await;
    assert_eq!(server.backend.commands.lock().len(), before);
}

#[twin_sim_kernel::test]
async fn a_delivery_is_submitted_to_the_twin_and_retried_if_busy() {
    let server = TestServer::start();
    let mut gateway = attached(&server, 0).await;
    let tries = Arc::new(AtomicUsize::new(0));
    let counted = tries.clone();
    server.backend.answer_with(move |_, command| {
        if matches!(command, TwinCommand::DesiredDelivered { .. }) && counted.fetch_add(1, Ordering::Relaxed) == 0 {
            return Err(Refusal::Busy { what: "mailbox".into(), retry_after_ms: 10 });
        }
        Ok(CommandAnswer::Done)
    });
    gateway.writer.send(DesiredReceived { items: vec![(twin(0), Version::new(4))] }).await.unwrap();
    until("it is told again", || tries.load(Ordering::Relaxed) == 2).await;
    let commands = server.backend.commands.lock().clone();
    let told: Vec<_> = commands
        .iter()
        .filter_map(|(_, command, _)| match command {
            TwinCommand::DesiredDelivered { gateway, version } => {
                Some((gateway.name.as_str().to_owned(), version.get()))
            }
            _ => None,
        })
        .collect();
    assert_eq!(told, [("gw-1".to_owned(), 4), ("gw-1".to_owned(), 4)]);
}

#[twin_sim_kernel::test]
async fn many_twins_are_fetched_with_bounded_concurrency_and_all_arrive() {
    let server = TestServer::start();
    let credentials = server.gateway("store-1", "gw-1");
    let (mut gateway, _) = Gateway::open(&server, &credentials).await;
    for request in 0..4 {
        let first = request as usize * 250;
        gateway.writer.send(attach(request, first..first + 250, 0)).await.unwrap();
        assert_matches!(gateway.next().await, Frame::AttachResults(_));
    }
    *server.backend.answering.lock() = Answering::Held;
    for index in 0..1000 {
        server.backend.set_desired_version(&twin(index), 1);
    }
    until("fetches are under way", || server.backend.held() == twin_transports::limits::DESIRED_IN_FLIGHT_MAX).await;
    *server.backend.answering.lock() = Answering::Now;
    server.backend.release();
    let mut seen = std::collections::HashSet::new();
    while seen.len() < 1000 {
        assert!(deltas(&mut gateway).await.into_iter().all(|delta| seen.insert(delta.twin)), "once each");
    }
}
