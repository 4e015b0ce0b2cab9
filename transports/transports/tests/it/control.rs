//! Attach, detach, calls and heartbeats.

use std::assert_matches;
use std::sync::{Arc, Barrier};

use twin_core::command::{CommandAnswer, LatestAttachment, TwinCommand};
use twin_core::ids::{GatewayId, GatewayName, SiteId};
use twin_core::numbers::{AttachmentNo, Boot, CallNo, Stay, Version};
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_testkit::until;
use twin_transports::codec::{Frame, encode_datagram};
use twin_transports::frames::device::{
    Attach, AttachItem, AttachQuota, AttachWanted, Call, CallOutcome, CallResult, Detach, RoamedTwin,
};
use twin_transports::frames::session::Heartbeat;
use twin_transports::limits::{ATTACH_QUOTA_TIMEOUT, BACKGROUND_ATTACHES_MAX, CALLS_QUEUED_MAX};

use crate::backend::owner;
use crate::batches::twin;
use crate::gateway::Gateway;
use crate::server::TestServer;

pub(crate) fn attach(request: u64, twins: std::ops::Range<usize>, knows: u64) -> Attach {
    let stay = Stay { boot: Boot::new(1), counter: 1 };
    let items = twins
        .map(|index| AttachItem { twin: twin(index), stay, saw: AttachmentNo::new(0), knows: Version::new(knows) })
        .collect();
    Attach { request, items, urgent: false, background: false }
}

/// Builds another gateway's attachment, with the attachment number `last`.
pub(crate) fn held(last: u64) -> LatestAttachment {
    let gateway = GatewayId { site: SiteId::new("store-1").unwrap(), name: GatewayName::new("other").unwrap() };
    LatestAttachment { last: AttachmentNo::new(last), gateway }
}

/// The notice that another gateway now serves twin `index`, with the attachment number `last`.
pub(crate) fn roamed_twin(index: usize, last: u64) -> RoamedTwin {
    let LatestAttachment { last, gateway } = held(last);
    RoamedTwin { twin: twin(index), last, gateway: gateway.name }
}

#[twin_sim_kernel::test]
async fn a_desired_change_bypasses_the_wait_for_attach_quotas_and_unused_quotas_expire() {
    let server = TestServer::start();
    let quota = AttachQuota { devices: 256 };
    let mut holders = Vec::new();
    for number in 0..BACKGROUND_ATTACHES_MAX / 256 {
        holders.push(Gateway::open(&server, &server.gateway("store-1", &format!("gw-{number}"))).await.0);
    }
    let (mut waiting, _) = Gateway::open(&server, &server.gateway("store-2", "gw")).await;
    let begun = tokio::time::Instant::now();
    for holder in &mut holders {
        holder.writer.send(quota).await.unwrap();
        assert_eq!(holder.next().await, quota.into());
    }
    server.backend.link().desired_became(&twin(7), Version::new(2), &[]);
    waiting.writer.send(quota).await.unwrap();
    assert_eq!(waiting.next().await, AttachWanted { twins: vec![twin(7)] }.into());
    assert!(begun.elapsed() < ATTACH_QUOTA_TIMEOUT);
    assert_eq!(waiting.next().await, quota.into());
    assert!(begun.elapsed() >= ATTACH_QUOTA_TIMEOUT);
}

#[twin_sim_kernel::test]
async fn a_roamed_notice_follows_the_attach_result_for_another_gateways_device() {
    let server = TestServer::start();
    let credentials = server.gateway("store-1", "gw-1");
    server.backend.answer_with(|twin, _| match twin.as_str() {
        "esl-0" => Ok(CommandAnswer::Held(Box::new(held(9)))),
        // The gateway attached this device earlier, but another gateway has since taken it over. The gateway still gets
        // the old attachment number, for the messages that it queued during that attachment.
        "esl-1" => Ok(CommandAnswer::Attached {
            attachment: AttachmentNo::new(4),
            desired_version: Version::new(3),
            lost_to: Some(Box::new(held(8))),
            reading_age_ms: None,
        }),
        _ => Ok(CommandAnswer::Done),
    });
    let (mut gateway, _) = Gateway::open(&server, &credentials).await;
    gateway.writer.send(attach(5, 0..3, 0)).await.unwrap();
    let Frame::AttachResults(results) = gateway.next().await else { panic!("not attach results") };
    let conflict = Refusal::Conflict { last: AttachmentNo::new(9) };
    assert_eq!(results.results, [Err(conflict), Ok(AttachmentNo::new(4)), Ok(AttachmentNo::new(1))]);
    let mut told = Vec::new();
    while told.len() < 2 {
        let Frame::Roamed(roamed) = gateway.next().await else { panic!("not roamed: nor is desired fetched") };
        told.extend(roamed.items);
    }
    told.sort_by(|a, b| a.twin.cmp(&b.twin));
    assert_eq!(told, [roamed_twin(0, 9), roamed_twin(1, 8)]);
    gateway.assert_no_frame().await;
}

#[twin_sim_kernel::test]
async fn attach_results_come_in_the_order_of_the_items() {
    let server = TestServer::start();
    let credentials = server.gateway("store-1", "gw-1");
    server.backend.answer_with(|twin, _| match twin.as_str() {
        "esl-1" => Err(Refusal::Conflict { last: AttachmentNo::new(9) }),
        _ => Ok(CommandAnswer::Done),
    });
    let (mut gateway, _) = Gateway::open(&server, &credentials).await;
    gateway.writer.send(attach(5, 0..3, 0)).await.unwrap();
    let Frame::AttachResults(results) = gateway.next().await else { panic!("not attach results") };
    assert_eq!(results.request, 5);
    let one = AttachmentNo::new(1);
    assert_eq!(results.results, [Ok(one), Err(Refusal::Conflict { last: AttachmentNo::new(9) }), Ok(one)]);
    let commands = server.backend.commands.lock().clone();
    assert_matches!(&commands[0].1, TwinCommand::Attach { may_create: true, .. });
    let stay = Stay { boot: Boot::new(1), counter: 1 };
    gateway.writer.send(Detach { request: 6, items: vec![(twin(0), stay), (twin(1), stay)] }).await.unwrap();
    let Frame::DetachResults(results) = gateway.next().await else { panic!("not detach results") };
    assert_eq!(results.results, [Ok(()), Err(Refusal::Conflict { last: AttachmentNo::new(9) })]);
}

#[twin_sim_kernel::test]
async fn a_call_reaches_the_gateway_and_its_result_reaches_the_backend() {
    let server = TestServer::start();
    let credentials = server.gateway("store-1", "gw-1");
    let (mut gateway, _) = Gateway::open(&server, &credentials).await;
    let call = Call {
        twin: twin(1),
        owner: owner(),
        call: CallNo::new(4),
        method: "blink".into(),
        payload: Value::from(3).into(),
        timeout_ms: 1000,
    };
    assert!(server.backend.link().call(call.clone()));
    assert_eq!(gateway.next().await, Frame::Call(call));
    let result = CallResult {
        twin: twin(1),
        call: CallNo::new(4),
        outcome: CallOutcome::Answered { status: 200, payload: Value::Null.into() },
    };
    gateway.writer.send(result.clone()).await.unwrap();
    until("the result arrives", || server.backend.call_results.lock().as_slice() == std::slice::from_ref(&result))
        .await;
}

#[twin_sim_kernel::test]
async fn a_call_into_a_full_queue_or_an_ended_session_is_not_sent() {
    let server = TestServer::start();
    let credentials = server.gateway("store-1", "gw-1");
    let (gateway, _) = Gateway::open(&server, &credentials).await;
    let call = Call {
        twin: twin(1),
        owner: owner(),
        call: CallNo::new(1),
        method: "blink".into(),
        // The gateway does not read, so these calls fill QUIC's flow-control window and then the session's queue of
        // calls.
        payload: "x".repeat(30_000).as_str().into(),
        timeout_ms: 1000,
    };
    let link = server.backend.link();
    let mut taken = 0;
    until("the queue is full", || {
        let full = !link.call(call.clone());
        taken += usize::from(!full);
        full
    })
    .await;
    assert!((CALLS_QUEUED_MAX..4 * CALLS_QUEUED_MAX).contains(&taken), "{taken}");
    gateway.connection.close(0_u32.into(), b"");
    until("the session ends", || !server.backend.closed.lock().is_empty()).await;
    assert!(!link.call(call));
}

#[twin_sim_kernel::test]
async fn heartbeats_arrive_and_late_ones_are_ignored() {
    let server = TestServer::start();
    let credentials = server.gateway("store-1", "gw-1");
    let (gateway, _) = Gateway::open(&server, &credentials).await;
    for number in [1, 3] {
        let heartbeat = Heartbeat { number, devices: 10 + number, ..Heartbeat::default() };
        gateway.connection.send_datagram(encode_datagram(&heartbeat)).unwrap();
        until("the heartbeat arrives", || {
            server.backend.heartbeats.lock().last().is_some_and(|last| last.number == number)
        })
        .await;
    }
    for number in [2, 4] {
        let heartbeat = Heartbeat { number, ..Heartbeat::default() };
        gateway.connection.send_datagram(encode_datagram(&heartbeat)).unwrap();
    }
    until("the next one arrives", || server.backend.heartbeats.lock().last().is_some_and(|last| last.number == 4))
        .await;
    let numbers: Vec<u64> = server.backend.heartbeats.lock().iter().map(|heartbeat| heartbeat.number).collect();
    assert_eq!(numbers, [1, 3, 4]);
}

/// The last heartbeat reports the gateway's state at shutdown. If it were lost, no later heartbeat would replace it.
#[tokio::test(flavor = "multi_thread")]
async fn the_last_heartbeat_is_processed_even_after_the_connection_has_closed() {
    let server = TestServer::start();
    let credentials = server.gateway("store-1", "gw-1");
    let (gateway, _) = Gateway::open(&server, &credentials).await;
    // Hold the backend's lock, so that the node blocks on the first heartbeat.
    let (backend, release) = (server.backend.clone(), Arc::new(Barrier::new(2)));
    let (busy, released) = (Arc::new(Barrier::new(2)), release.clone());
    let is_busy = busy.clone();
    let holding = std::thread::spawn(move || {
        let _held = backend.heartbeats.lock();
        is_busy.wait();
        released.wait();
    });
    busy.wait();
    for number in [1, 2] {
        let heartbeat = Heartbeat { number, ..Heartbeat::default() };
        gateway.connection.send_datagram(encode_datagram(&heartbeat)).unwrap();
    }
    until("both are sent", || gateway.connection.stats().frame_tx.datagram == 2).await;
    gateway.leave().await;
    release.wait();
    holding.join().unwrap();
    until("the session ends", || !server.backend.closed.lock().is_empty()).await;
    let numbers: Vec<u64> = server.backend.heartbeats.lock().iter().map(|heartbeat| heartbeat.number).collect();
    assert_eq!(numbers, [1, 2]);
}

#[twin_sim_kernel::test]
async fn finishing_the_control_stream_ends_the_session_without_a_refusal() {
    let server = TestServer::start();
    let credentials = server.gateway("store-1", "gw-1");
    let (mut gateway, welcome) = Gateway::open(&server, &credentials).await;
    gateway.writer.get_mut().finish().unwrap();
    until("the session is closed", || *server.backend.closed.lock() == [welcome.session]).await;
    assert_eq!(server.handle.stats().refusals().map(|(_, count)| count).sum::<u64>(), 0);
}
