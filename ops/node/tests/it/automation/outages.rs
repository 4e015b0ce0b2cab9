//! Compares a day of readings from offline boxes, which restart and reboot, with the readings from a box that stays
//! online.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use twin_core::clock::{Clock, SystemClock};
use twin_core::ids::TwinId;
use twin_core::numbers::WallTime;
use twin_core::time_text::parse_time;
use twin_gateway::{Credentials, Gateway, Options};

use crate::http::Client;
use crate::polling::connected;
use crate::temp_node::TempNode;

/// The interval between readings, which is also the step of the series.
const STEP: Duration = Duration::from_mins(30);
/// Tolerance for timestamps, since real time passes while the boxes report the same reading one after another.
const TOLERANCE_MS: u64 = 5 * 60 * 1000;

/// The reference clock, which the test advances. It starts in the middle of a step.
struct TrueClock {
    system: SystemClock,
    start: WallTime,
    ahead_ms: AtomicU64,
}

impl TrueClock {
    fn new() -> Self {
        let system = SystemClock::new();
        let step_ms = STEP.as_millis() as i64;
        let start = WallTime::new(system.wall().get() / step_ms * step_ms + step_ms / 2);
        Self { system, start, ahead_ms: AtomicU64::new(0) }
    }

    fn pass(&self, time: Duration) {
        self.ahead_ms.fetch_add(time.as_millis() as u64, Ordering::SeqCst);
    }
}

impl Clock for TrueClock {
    fn wall(&self) -> WallTime {
        self.start.plus(self.monotonic())
    }

    fn monotonic(&self) -> Duration {
        self.system.monotonic() + Duration::from_millis(self.ahead_ms.load(Ordering::SeqCst))
    }
}

#[derive(Clone, Copy, PartialEq)]
enum WallClock {
    /// Starts in 1970 at each boot.
    Unset,
    /// Correct, but not confirmed by a time server.
    Battery,
    Synchronised,
}

/// The clocks of a box during one boot.
struct BoxClock {
    time: Arc<TrueClock>,
    booted: Duration,
    wall: WallClock,
}

impl Clock for BoxClock {
    fn wall(&self) -> WallTime {
        if self.wall == WallClock::Unset { WallTime::new(0).plus(self.monotonic()) } else { self.time.wall() }
    }

    fn monotonic(&self) -> Duration {
        self.time.monotonic().saturating_sub(self.booted)
    }

    fn boot_id(&self) -> Option<String> {
        Some(format!("{:?}", self.booted))
    }

    fn uptime(&self) -> Option<Duration> {
        Some(self.monotonic())
    }

    fn is_synchronised(&self) -> bool {
        self.wall == WallClock::Synchronised
    }
}

/// A box with one fridge, whose twin id is the box's name.
struct StoreBox {
    fridge: TwinId,
    credentials: Credentials,
    state: TempDir,
    clock: Arc<BoxClock>,
    gateway: Gateway,
}

impl StoreBox {
    fn new(client: &Client, name: &str, clock: BoxClock, node: SocketAddr) -> Self {
        let credentials = client.add_gateway("store", name);
        let state = tempfile::tempdir().unwrap();
        let clock = Arc::new(clock);
        let mut options = Options::new(node.to_string(), credentials.clone(), state.path());
        options.clock = clock.clone();
        let gateway = Gateway::open(options).unwrap();
        Self { fridge: TwinId::new(name).unwrap(), credentials, state, clock, gateway }
    }

    async fn restart(&mut self, node: SocketAddr) {
        self.gateway.shutdown().await;
        // Delete the node addresses that the gateway has learned, or it would reconnect and end the outage.
        drop(std::fs::remove_file(self.state.path().join("nodes.json")));
        let mut options = Options::new(node.to_string(), self.credentials.clone(), self.state.path());
        options.clock = self.clock.clone();
        self.gateway = Gateway::open(options).unwrap();
    }

    async fn reboot(&mut self, node: SocketAddr) {
        let time = Arc::clone(&self.clock.time);
        self.clock = Arc::new(BoxClock { booted: time.monotonic(), time, wall: self.clock.wall });
        self.restart(node).await;
    }
}

/// Returns the temperature at a step. Two of the three warm periods last longer than the rule's `for` duration.
fn temperature(step: u32) -> f64 {
    let is_warm = matches!(step, 8..=12 | 18..=19 | 36..=41);
    f64::from(step) / 100.0 + if is_warm { 10.0 } else { 4.0 }
}

/// Returns a fridge's cleared alarms, oldest first, as (`[opened, cleared]` times, `late`, `approximate`).
fn alarms(client: &Client, fridge: &str) -> Vec<([i64; 2], bool, bool)> {
    let page = client.get(&format!("alarms?state=cleared&twin={fridge}")).expect(200).json();
    let time = |text: &Value| parse_time(text.as_str().unwrap()).unwrap().get();
    let describe = |alarm: &Value| {
        ([time(&alarm["openedAt"]), time(&alarm["cleared"]["at"])], alarm["late"] == true, alarm["approximate"] == true)
    };
    let mut alarms: Vec<_> = page["items"].as_array().unwrap().iter().map(describe).collect();
    alarms.sort_unstable();
    alarms
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_day_offline_gives_the_alarms_and_series_of_a_box_that_stayed_online() {
    let time = Arc::new(TrueClock::new());
    let world = TempNode::start_with_clock(time.clone()).await;
    let client = world.client();
    client.put("sites/store", json!({"enrolment": "open"})).expect(201);
    let rule = json!({"when": "properties.reported.temperature > 8", "for": "PT70M", "until": "properties.reported.temperature < 6", "alarm": {}});
    client.put("rules/warm", rule).expect(201);
    client.put("series/temperature", json!({"path": "properties.reported.temperature", "step": "PT30M"})).expect(201);
    let node = world.node.quic_addr();
    let nowhere = twin_testkit::ports::free_local();
    let new_box = |name, wall, node| {
        StoreBox::new(&client, name, BoxClock { time: Arc::clone(&time), booted: Duration::ZERO, wall }, node)
    };
    let online = new_box("online", WallClock::Synchronised, node);
    // Each tuple holds an offline box, whether it reboots at noon, and whether its morning timestamps are approximate.
    let mut boxes = [
        (new_box("restarts", WallClock::Unset, nowhere), false, false),
        (new_box("was-connected", WallClock::Unset, node), true, false),
        (new_box("synchronised", WallClock::Synchronised, nowhere), true, false),
        (new_box("battery", WallClock::Battery, nowhere), true, true),
        (new_box("unset", WallClock::Unset, nowhere), true, true),
    ];
    connected(&boxes[1].0.gateway);
    boxes[1].0.restart(nowhere).await;
    for step in 0..48 {
        let reading = json!({"temperature": temperature(step)});
        online.gateway.report(&online.fridge, &reading).await.unwrap().acked().await.unwrap();
        for (store_box, ..) in &boxes {
            store_box.gateway.report(&store_box.fridge, &reading).await.unwrap();
        }
        time.pass(STEP / 3);
        for (store_box, reboots, _) in &mut boxes {
            match step {
                24 if *reboots => store_box.reboot(nowhere).await,
                10 | 24 | 37 => store_box.restart(nowhere).await,
                _ => {}
            }
        }
        time.pass(STEP * 2 / 3);
    }

    let series = |fridge: &str| client.get(&format!("twins/{fridge}/series/temperature")).expect(200).json();
    let expected_points = series("online")["points"].clone();
    let expected_alarms = alarms(&client, "online");
    assert_eq!((expected_points.as_array().unwrap().len(), expected_alarms.len()), (48, 2));
    for (store_box, _, is_approximate) in &mut boxes {
        assert_eq!(store_box.gateway.status().backlog_messages, 48);
        store_box.restart(node).await;
        store_box.gateway.drained().await.unwrap();
        let fridge = store_box.fridge.as_str();
        // The box `unset` cannot know how long its power was off, so its morning readings are dated to just before the
        // reboot.
        let shift_ms = if fridge == "unset" { STEP.as_millis() as i64 / 3 } else { 0 };
        let found = alarms(&client, fridge);
        let marks: Vec<_> = found.iter().map(|(_, is_late, is_approximate)| (*is_late, *is_approximate)).collect();
        assert_eq!(marks, [(true, *is_approximate), (true, false)], "{fridge}");
        for (((times, ..), (expected, ..)), shift_ms) in found.iter().zip(&expected_alarms).zip([shift_ms, 0]) {
            let is_close = |at: usize| times[at].abs_diff(expected[at] + shift_ms) < TOLERANCE_MS;
            assert!(is_close(0) && is_close(1), "{fridge}: {times:?} is not {expected:?}");
        }
        let found = series(fridge);
        assert_eq!(found["points"], expected_points, "{fridge}");
        let morning: Vec<_> = (0..25).map(|step| expected_points[step][0].clone()).collect();
        assert_eq!(found["approximate"], if *is_approximate { json!(morning) } else { Value::Null }, "{fridge}");
    }
}
