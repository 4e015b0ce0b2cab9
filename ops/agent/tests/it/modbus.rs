//! Tests the Modbus driver against a pymodbus server, with mbpoll as the reference client.

use std::net::TcpListener;
use std::process::Command;

use serde_json::{Value, json};
use twin_client::ConvergenceState;
use twin_testkit::ports::free_port;
use twin_visible_skip::skipped;

use crate::store::{AGENT, AgentSite, BOX, Process};

pub(crate) struct Server {
    _process: Process,
    pub(crate) port: String,
    serial: String,
}

impl Server {
    pub(crate) fn start() -> Option<Self> {
        Self::with_units(&["3"])
    }

    pub(crate) fn with_units(units: &[&str]) -> Option<Self> {
        let python =
            std::env::var_os("TWINMESH_MODBUS_PYTHON").filter(|_| Command::new("mbpoll").arg("-V").output().is_ok());
        let Some(python) = python else {
            skipped("the Modbus driver: it needs mbpoll, and a Python with pymodbus in TWINMESH_MODBUS_PYTHON");
            return None;
        };
        let (script, port) =
            (concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/modbus_server.py"), free_port().to_string());
        let mut process = Process::start(Command::new(python).args([script, &port]).args(units));
        Some(Self { serial: process.line(), _process: process, port })
    }

    /// Reads one value with mbpoll, or writes a value if `options` ends with one.
    pub(crate) fn mbpoll(&self, options: &str) -> Value {
        let mut command = Command::new("mbpoll");
        let output = command
            .args(["-1", "-0", "-q", "-o", "10", "-a", "3", "-p", &self.port, "127.0.0.1"])
            .args(options.split(' '));
        let output = String::from_utf8(output.output().unwrap().stdout).unwrap();
        // mbpoll prints a 16-bit register as unsigned, followed by its signed value in brackets.
        let value = output.split_once("]:").and_then(|(_, values)| values.split_whitespace().next());
        value.map_or(Value::Null, |value| value.parse().unwrap())
    }
}

fn maps(bus: &str) -> Value {
    let model = json!({
        "temperature": "input 0 i16 scale=0.1", "u16": "input 1 u16", "i32": "input 2 i32", "u32": "input 4 u32", "f32": "input 6 f32",
        "swapped": "input 8 f32 order=CDAB", "fan": "coil 0 write", "door": "discrete 1", "setpoint": "holding 0 i16 scale=0.1 write min=-25 max=8",
    });
    let unit = json!({"twin": "{site}-{name}", "bus": "cold", "unit": 3, "model": "fridge", "every": "100ms"});
    json!({"modbus": {"buses": {"cold": format!("{bus}?timeout=10s")}, "models": {"fridge": model}, "units": {"fridge": unit}}})
}

#[test]
fn try_prints_the_values_that_mbpoll_reads_by_tcp_and_rtu() {
    let Some(server) = Server::start() else { return };
    let expected = json!({
        "u16": server.mbpoll("-t 3 -r 1"), "i32": server.mbpoll("-t 3:int -B -r 2"), "u32": server.mbpoll("-t 3:int -B -r 4"),
        "f32": server.mbpoll("-t 3:float -B -r 6"), "swapped": server.mbpoll("-t 3:float -r 8"),
        "temperature": -18.5, "fan": true, "door": false, "setpoint": 4,
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    for bus in [format!("tcp://127.0.0.1:{}", server.port), format!("rtu:{}", server.serial)] {
        let mut maps = maps(&bus);
        maps["modbus"]["models"]["fridge"]["broken"] = "input 10 f32".into();
        std::fs::write(
            &file,
            json!({"desired": maps})
                .to_string()
                .replace("10s\"", if bus.starts_with("rtu") { "10s&parity=none\"" } else { "10s\"" }),
        )
        .unwrap();
        let output = Command::new(AGENT).arg("try").arg(file.path()).output().unwrap();
        let (printed, errors) = (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap());
        assert_eq!(printed.strip_prefix("site-fridge ").expect(&errors).parse::<Value>().unwrap(), expected, "{bus}");
        assert!(errors.starts_with("fridge.broken: ") && output.status.code() == Some(1), "{errors}");
    }
}

#[test]
fn maps_are_checked_whole_and_the_last_good_ones_run_after_a_restart() {
    let Some(server) = Server::start() else { return };
    // This server accepts connections and never responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let (bus, silent_bus) =
        (format!("tcp://127.0.0.1:{}", server.port), format!("tcp://{}", silent.local_addr().unwrap()));
    let mut store = AgentSite::start(&["--buses", &format!("{bus},{silent_bus}")]);
    let mut maps = maps(&bus);
    maps["modbus"]["buses"]["silent"] = format!("{silent_bus}?timeout=1h").into();
    maps["modbus"]["units"]["a-silent"] = json!({"twin": "silent", "bus": "silent", "unit": 1, "model": "fridge"});
    maps["modbus"]["units"]["a-missing"] = json!({"twin": "missing", "bus": "cold", "unit": 4, "model": "fridge"});
    store.desire(BOX, maps);
    store.until_state(BOX, "/modbus", ConvergenceState::Applied);
    store.until_reported("s1-fridge", |reported| reported["temperature"] == -18.5);
    let failures = store.ask("GET /v1/status", "").1["selfTest"]["failures"].to_string();
    assert!(failures.contains("unit a-missing") && !failures.contains("unit fridge"), "{failures}");

    store.desire("s1-fridge", json!({"setpoint": 0.3, "fan": false}));
    store.until_reported("s1-fridge", |reported| reported["setpoint"] == 0.3 && reported["fan"] == false);
    assert_eq!([server.mbpoll("-t 4 -r 0"), server.mbpoll("-t 0 -r 0")], [3, 0]);
    store.desire("s1-fridge", json!({"setpoint": 80}));
    store.until_state("s1-fridge", "/setpoint", ConvergenceState::Rejected);
    assert_eq!(server.mbpoll("-t 4 -r 0"), 3);

    store.desire(BOX, json!({"modbus": {"buses": {"cold": "tcp://127.0.0.1:1"}}}));
    let reason = store.until_state(BOX, "/modbus", ConvergenceState::Rejected);
    assert!(reason.contains("add TWIN_AGENT_BUSES=tcp://127.0.0.1:1"), "{reason}");
    store.restart_agent();
    server.mbpoll("-t 4 -r 0 55");
    store.until_reported("s1-fridge", |reported| reported["setpoint"] == 5.5);
    assert!(store.client().twin("missing").unwrap().is_none_or(|twin| twin.properties.reported["u16"].is_null()));
}
