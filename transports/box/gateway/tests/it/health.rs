//! Tests of the machine and link health data in heartbeats, and of declaring a device's availability.

use std::time::Duration;

use serde_json::json;
use twin_core::command::TwinCommand;
use twin_core::refusal::Refusal;
use twin_gateway::{Availability, AvailabilityState, GatewayHealth, TwinLink};
use twin_testkit::until;

use crate::node::{Node, TwinBackend, id};

#[tokio::test]
async fn heartbeats_carry_backlog_load_link_power_and_signal() {
    let world = TwinBackend::new(true);
    // This device is not registered, so its messages stay queued.
    let waits = id("waits");
    let waiting = waits.clone();
    world.refuse(move |twin, command| {
        let unknown = *twin == waiting && matches!(command, TwinCommand::Attach { .. });
        unknown.then(|| Refusal::NotFound { twin: twin.to_string() })
    });
    let node = Node::start(world);
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    let health = || node.world.heartbeat().map_or_default(|heartbeat| heartbeat.health);
    until("a heartbeat with what the system and QUIC tell", || {
        let health = health();
        health.round_trip_us.is_some_and(|us| us > 0) && health.packets_sent.is_some_and(|sent| sent > 0)
    })
    .await;
    let first = health();
    assert!(first.cpus.is_some_and(|cpus| cpus > 0), "{first:?}");
    assert_eq!(first.load_hundredths.is_some(), cfg!(target_os = "linux"));
    assert_eq!((first.rssi_dbm, first.battery_percent, first.on_battery), (None, None, None), "nobody said");
    assert_eq!(first.oldest_message_ms, None, "nothing is in the outbox");

    gateway.report(&waits, &json!({"n": 1})).await.unwrap();
    until("an age that grows", || health().oldest_message_ms.is_some_and(|ms| ms >= 300)).await;
    let mut said = GatewayHealth::default();
    said.rssi_dbm = Some(-71);
    said.battery_percent = Some(80);
    said.on_battery = Some(true);
    gateway.set_health(said).unwrap();
    until("what was said", || {
        let health = health();
        (health.rssi_dbm, health.battery_percent, health.on_battery) == (Some(-71), Some(80), Some(true))
    })
    .await;
    // An out-of-range value changes nothing, and the error names it.
    said.rssi_dbm = Some(-1000);
    let error = gateway.set_health(said).unwrap_err();
    assert_eq!(error.to_string(), "rssi_dbm is -1000, but must be from -200 to 50");
    let before = node.world.heartbeat().unwrap().number;
    until("the next", || node.world.heartbeat().is_some_and(|heartbeat| heartbeat.number > before + 1)).await;
    assert_eq!(health().rssi_dbm, Some(-71));
    gateway.set_health(GatewayHealth::default()).unwrap();
    until("nothing more of it", || health().rssi_dbm.is_none() && health().on_battery.is_none()).await;
    assert!(gateway.status().connected);
    assert!(health().oldest_message_ms.is_some_and(|ms| ms < Duration::from_secs(60).as_millis() as u64));
    gateway.shutdown().await;
}

#[tokio::test]
async fn awaiting_poll_serves_the_device_and_it_goes_offline_without_a_poll() {
    let node = Node::start(TwinBackend::new(true));
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    let fridge = id("fridge");
    gateway.declare(&fridge, Availability::default()).unwrap();
    assert_eq!(gateway.link(&fridge), TwinLink::NotServed, "an empty declaration only withdraws");

    gateway.declare(&fridge, Availability::awaiting_poll(Duration::from_millis(1))).unwrap();
    assert_ne!(gateway.link(&fridge), TwinLink::NotServed);
    until("the lease expires", || gateway.availability(&fridge).state() == Some(AvailabilityState::Offline)).await;
    gateway.shutdown().await;
}
