//! Tests how faults of Modbus devices show in their twins, and when the driver writes. Uses pymodbus and a node, and a
//! Modbus bridge that can fail.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use serde_json::{Value, json};
use twin_client::{ApiPath, Method, Request};
use twin_testkit::blocking::wait_for;

use crate::modbus::Server;
use crate::store::{AgentSite, BOX};

const NONE: u8 = 0;
const ALL: u8 = 255;

/// A Modbus TCP gateway that forwards requests for any unit to the server's unit 3.
struct Bridge {
    url: String,
    /// The unit whose requests make the gateway close the connection. May also be [`NONE`] or [`ALL`].
    dead: Arc<AtomicU8>,
}

impl Bridge {
    fn start(server: &Server) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let bridge = Self { url: format!("tcp://{}", listener.local_addr().unwrap()), dead: Arc::default() };
        let dead = Arc::clone(&bridge.dead);
        let mut server = TcpStream::connect(format!("127.0.0.1:{}", server.port)).unwrap();
        let mut forward = move |agent: &mut TcpStream| {
            let mut request = read_frame(agent)?;
            let unit = std::mem::replace(&mut request[6], 3);
            if [unit, ALL].contains(&dead.load(Ordering::SeqCst)) {
                return None;
            }
            server.write_all(&request).ok()?;
            let mut response = read_frame(&mut server)?;
            response[6] = unit;
            agent.write_all(&response).ok()
        };
        std::thread::spawn(move || {
            for mut agent in listener.incoming().flatten() {
                while forward(&mut agent).is_some() {}
            }
        });
        bridge
    }

    fn kill(&self, unit: u8) {
        self.dead.store(unit, Ordering::SeqCst);
    }

    /// Returns Modbus maps for a fridge and a meter. The fridge's probe is a holding register, so that mbpoll can
    /// simulate a probe fault.
    fn maps(&self) -> Value {
        let fridge = json!({"setpoint": "holding 0 i16 write", "temperature": "holding 1 i16 deadband=100"});
        let unit =
            |unit, model| json!({"twin": "{name}", "bus": "cold", "unit": unit, "model": model, "every": "100ms"});
        json!({"modbus": {
            "buses": {"cold": format!("{}?timeout=30s", self.url)},
            "models": {"fridge": fridge, "meter": {"volts": "input 6 f32"}},
            "units": {"fridge": unit(1, "fridge"), "meter": unit(2, "meter")},
        }})
    }
}

fn read_frame(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let mut frame = vec![0; 6];
    stream.read_exact(&mut frame).ok()?;
    frame.resize(6 + usize::from(frame[5]), 0);
    stream.read_exact(&mut frame[6..]).ok().map(|()| frame)
}

fn start() -> Option<(Server, Bridge, AgentSite)> {
    let server = Server::start()?;
    let bridge = Bridge::start(&server);
    let store = AgentSite::start(&["--buses", &bridge.url]);
    store.desire(BOX, bridge.maps());
    store.until_reported("fridge", |reported| reported["temperature"] == 0);
    store.until_reported("meter", |reported| reported["volts"] == 230.1);
    Some((server, bridge, store))
}

/// Waits until a twin's `availability` satisfies `accept`, and returns the whole twin.
#[track_caller]
fn until_availability(store: &AgentSite, id: &str, accept: impl Fn(&Value) -> bool) -> Value {
    until_twin(store, id, |twin| accept(&twin["availability"]))
}

#[track_caller]
fn until_twin(store: &AgentSite, id: &str, accept: impl Fn(&Value) -> bool) -> Value {
    let client = store.client();
    let request = Request::new(Method::GET, ApiPath::new("twins").segment(id).unwrap());
    wait_for(id, || client.send(&request).unwrap().json::<Value>().unwrap(), accept)
}

#[test]
fn a_broken_probe_a_dead_unit_and_a_dead_bus_show_in_the_twins() {
    let Some((server, bridge, store)) = start() else { return };
    server.mbpoll("-t 4 -r 1 32768");
    let fridge =
        until_availability(&store, "fridge", |availability| availability["unknown"]["/temperature"].is_string());
    assert_eq!(fridge["availability"]["state"], "polled");
    store.until_reported("fridge", |reported| reported["temperature"].is_null());
    store.until_reported(BOX, |reported| reported["selfTest"]["failures"].to_string().contains("temperature: -32768"));
    server.mbpoll("-t 4 -r 1 1");
    store.until_reported("fridge", |reported| reported["temperature"] == 1);
    until_availability(&store, "fridge", |availability| availability["unknown"].is_null());

    bridge.kill(ALL);
    for id in ["fridge", "meter"] {
        let twin = until_availability(&store, id, |availability| availability["state"] == "offline");
        assert_eq!([&twin["availability"]["cause"], &twin["connectionState"]], ["Modbus bus cold", "Disconnected"]);
    }

    bridge.kill(1);
    until_availability(&store, "meter", |availability| availability["state"] == "polled");
    let fridge = until_availability(&store, "fridge", |availability| availability["cause"].is_null());
    assert_eq!(
        [&fridge["availability"]["state"], &fridge["properties"]["reported"]["temperature"]],
        [&json!("offline"), &json!(1)]
    );
    let self_test = &store.ask("GET /v1/status", "").1["selfTest"];
    assert_eq!([&self_test["ok"], &self_test["boxFailures"]], [&json!(false), &json!([])]);

    store.desire(BOX, json!({"modbus": {"units": {"fridge": null}}}));
    until_availability(&store, "fridge", Value::is_null);
    store.until_reported(BOX, |reported| reported["selfTest"]["ok"] == true);
}

#[test]
fn a_device_that_leaves_the_maps_is_disconnected_until_a_program_or_a_map_serves_it() {
    let Some((_server, bridge, mut store)) = start() else { return };
    let is = |state: &'static str| move |twin: &Value| twin["connectionState"] == state;
    store.desire(BOX, json!({"modbus": {"units": {"fridge": null, "meter": null}}}));
    until_twin(&store, "fridge", is("Disconnected"));
    until_twin(&store, "meter", is("Disconnected"));
    // Terminate gracefully: after a kill, the outbox may resend the fridge's last report, which would briefly mark it
    // as connected.
    store.terminate_agent();
    store.restart_agent();
    assert_eq!(store.ask("PATCH /v1/twins/meter/reported", r#"{"volts": 1}"#).0, 202);
    store.until_reported("meter", |reported| reported["volts"] == 1);
    assert_eq!(until_twin(&store, "fridge", |_| true)["connectionState"], "Disconnected");
    until_twin(&store, "meter", is("Connected"));
    store.desire(BOX, bridge.maps());
    until_twin(&store, "fridge", is("Connected"));
}

#[test]
fn a_dead_unit_whose_twin_is_gone_is_a_fault_of_the_box() {
    let Some((_server, bridge, store)) = start() else { return };
    bridge.kill(1);
    until_availability(&store, "fridge", |availability| availability["state"] == "offline");
    store.client().send(&Request::new(Method::DELETE, ApiPath::new("twins").segment("fridge").unwrap())).unwrap();
    store.until_reported(BOX, |reported| reported["selfTest"]["boxFailures"].to_string().contains("fridge is gone"));
}

#[test]
fn a_change_at_the_panel_stays_until_the_unit_itself_has_been_offline() {
    let Some((server, bridge, mut store)) = start() else { return };
    store.desire("fridge", json!({"setpoint": 4}));
    store.until_reported("fridge", |reported| reported["setpoint"] == 4);
    // The driver sends any write before its next poll. So if a second change at the panel is reported too, the driver
    // has not overwritten the first.
    let mut value = 10;
    let mut change_at_panel = |store: &AgentSite| {
        for _ in 0..2 {
            value += 1;
            server.mbpoll(&format!("-t 4 -r 0 {value}"));
            store.until_reported("fridge", |reported| reported["setpoint"] == value);
            assert_eq!(server.mbpoll("-t 4 -r 0"), value);
        }
    };
    change_at_panel(&store);

    store.desire(BOX, json!({"modbus": {"models": {"fridge": {"door": "discrete 1"}}}}));
    store.until_reported("fridge", |reported| reported["door"] == false);
    assert_eq!(server.mbpoll("-t 4 -r 0"), 12);
    bridge.kill(ALL);
    until_availability(&store, "fridge", |availability| availability["state"] == "offline");
    store.restart_agent();
    bridge.kill(NONE);
    until_availability(&store, "fridge", |availability| availability["state"] == "polled");
    assert_eq!(server.mbpoll("-t 4 -r 0"), 12);
    change_at_panel(&store);

    bridge.kill(1);
    until_availability(&store, "fridge", |availability| availability["state"] == "offline");
    bridge.kill(NONE);
    store.until_reported("fridge", |reported| reported["setpoint"] == 4);
}

#[test]
fn a_monitored_property_that_leaves_the_maps_of_a_polled_device_becomes_unknown() {
    let Some((_server, bridge, store)) = start() else { return };
    let rule = json!({"when": "properties.reported.temperature > 8", "alarm": {}});
    store.client().put_definition(twin_client::DefinitionKind::Rule, "warm", &rule).unwrap();
    store.desire(BOX, json!({"modbus": {"models": {"fridge": {"temperature": null, "temp": "holding 1 i16"}}}}));
    until_availability(&store, "fridge", |availability| availability["unknown"]["/temperature"].is_string());
    store.until_reported("fridge", |reported| reported["temp"] == 0 && reported["temperature"].is_null());
    store.desire(BOX, bridge.maps());
    store.until_reported("fridge", |reported| reported["temperature"] == 0);
    until_availability(&store, "fridge", |availability| availability["unknown"].is_null());
}
