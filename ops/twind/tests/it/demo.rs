//! Tests `twind demo`.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use twin_client::{ApiPath, Request};
use twin_node_harness::Process;
use twin_sim::store::rest_client;
use twin_testkit::blocking::{until, wait_for};
use twin_testkit::ports::free_local;

use crate::collector::Collector;
use crate::process::{command_of, program, twind};
use crate::spans::spans;

/// Runs a small, short demo, and returns its stdout.
fn demo(more: &[&str]) -> String {
    twin_testkit::acquire_cluster_slot();
    let seconds = if more.contains(&"--seconds") { &[][..] } else { &["--seconds", "6"] };
    let arguments = ["demo", "--stores", "2", "--gateways", "2", "--devices", "40", "--http", "127.0.0.1:0"];
    let output = twind(&[&arguments[..], seconds, more].concat()).stdin(Stdio::null()).output().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
    stdout
}

/// The value of `name=` in the summary, which is the last line.
fn figure(stdout: &str, name: &str) -> f64 {
    let summary = stdout.lines().last().unwrap();
    let word = summary.split(' ').find_map(|word| word.strip_prefix(&format!("{name}=")));
    word.and_then(|word| word.parse().ok()).unwrap_or_else(|| panic!("{name} in {summary:?}"))
}

#[test]
fn demo_acks_reports_applies_prices_and_prints_example_commands() {
    // Retries with a longer run if the machine was too busy for a price to be applied and a report acknowledged.
    let mut runs = ["6", "60"].into_iter().map(|seconds| demo(&["--seconds", seconds]));
    let stdout = runs
        .find(|stdout| figure(stdout, "applied") >= 1.0 && figure(stdout, "acked") > 0.0)
        .expect("a price is applied and a report acked within a minute");
    assert!(stdout.trim_end().ends_with(" refused=0"), "{stdout}");
    assert!(stdout.lines().last().unwrap().contains(" p50="));
    assert!(stdout.contains("auth | curl -s -H @- $api/twins/label-0001"), "{stdout}");
    let token_file = stdout.split("$(cat ").nth(1).and_then(|rest| rest.split(')').next()).unwrap();
    assert!(!Path::new(token_file).exists(), "a temporary directory is removed: {token_file}");
}

#[test]
fn demo_fails_over_after_kill_on_first_and_second_run() {
    let dir = tempfile::tempdir().unwrap();
    let lasting = |seconds: &str| demo(&["--seconds", seconds, "--data-dir", dir.path().to_str().unwrap()]);
    for _ in 0..2 {
        // Retries with a longer run if the machine was too busy to elect a leader before the end.
        let mut runs = ["12", "60"].into_iter().map(lasting);
        let went_on = |stdout: &String| stdout.contains(" kills=1 ") && !stdout.contains(" back_after_ms=none ");
        let stdout = runs.find(went_on).expect("the store goes on within 40 s");
        assert!((figure(&stdout, "kills"), figure(&stdout, "refused")) == (1.0, 0.0), "{stdout}");
        assert!(stdout.contains("; waiting for failover\n") && stdout.contains("; failover took "), "{stdout}");
        assert!(figure(&stdout, "back_after_ms") > 100.0, "a killed node acknowledges nothing: {stdout}");
        assert!(figure(&stdout, "acked") > 0.0, "{stdout}");
    }
}

#[test]
fn demo_resumes_from_its_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    let arguments = ["--nodes", "1", "--data-dir", dir.path().to_str().unwrap()];
    let first = demo(&arguments);
    assert!(dir.path().join("admin.token").exists() && dir.path().join("gateways/gw-01.json").exists());
    let credentials = std::fs::read(dir.path().join("gateways/gw-02.json")).unwrap();
    let second = demo(&arguments);
    assert!(figure(&first, "acked") > 0.0 && figure(&second, "acked") > 0.0, "{second}");
    assert!(second.trim_end().ends_with(" refused=0"), "{second}");
    assert_eq!(std::fs::read(dir.path().join("gateways/gw-02.json")).unwrap(), credentials);
}

#[test]
fn demo_store_shares_one_uplink_and_a_rule_cools_its_fridge() {
    // `--seconds` ends the demo if the expected lines never appear.
    let arguments = "demo --nodes 1 --stores 1 --gateways 2 --devices 40 --http 127.0.0.1:0 --seconds 120";
    let mut command = twind(&arguments.split(' ').collect::<Vec<_>>());
    let mut running = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(running.stdout.take().unwrap()).lines().map_while(Result::ok);
    // Once all devices are attached, both gateways have sessions.
    let is_shared = lines.any(|line| line.contains(" attached=40/40 ") && line.contains(" proxy=gw-0"));
    assert!(is_shared, "neither gateway goes through the other");
    for state in [" fan=on alarm=open ", " fan=off alarm=none "] {
        assert!(lines.any(|line| line.contains(state)), "the fridge never had{state}");
    }
    assert!(Command::new("kill").args(["-TERM", &running.id().to_string()]).status().unwrap().success());
    assert!(running.wait().unwrap().success());
}

#[test]
fn demo_chain_has_offline_store_alarm_and_late_rollout() {
    let (dir, http) = (tempfile::tempdir().unwrap(), free_local().to_string());
    let arguments = "demo --nodes 1 --stores 4 --gateways 1 --devices 20 --seconds 300";
    let mut command = twind(&arguments.split(' ').collect::<Vec<_>>());
    command.args(["--http", &http, "--data-dir"]).arg(dir.path());
    let mut running = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(running.stdout.take().unwrap()).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains("4 stores")));
    let token = std::fs::read_to_string(dir.path().join("admin.token")).unwrap();
    let rest = rest_client(&[format!("http://{http}")], token.trim(), None).unwrap();
    let get = |path: &str| -> Value {
        rest.send(&Request::get(ApiPath::new(path))).and_then(|response| response.json()).unwrap_or_default()
    };
    let rollout = wait_for(
        "the price reaches all twins, and both online branches apply it",
        || get("changes/coffee-promotion"),
        |change| change["counts"]["applied"] == 2 && change["counts"]["waiting"] == 0,
    );
    assert_eq!(json!([rollout["state"], rollout["late"][0]["site"]]), json!(["running", "store-04"]), "{rollout}");
    let negative = json!({"id": "negative", "where": "deviceId = 'store-02-label-02'", "desired": {"price": -1}});
    rest.send(&Request::new(twin_client::Method::POST, ApiPath::new("changes")).json(negative)).unwrap();
    let negative = wait_for("a branch answers", || get("changes/negative"), |change| change["state"] == "completed");
    assert_eq!(negative["counts"]["rejected"], 1, "{negative}");
    assert_eq!(get("sites/store-04")["title"], "Genoa Market");
    assert_eq!(get("twins/label-0001")["tags"]["kind"], "label");
    assert!(get("twins/label-0001")["properties"]["desired"]["price"].is_number());
    assert_eq!(get("sites/demo")["gateways"][0]["title"], "above aisle 1");
    wait_for(
        "the screen reports its firmware",
        || get("changes/screen-firmware"),
        |change| change["state"] == "completed" && change["counts"]["applied"] == 1,
    );
    wait_for(
        "a fridge raises its alarm",
        || get("alarms"),
        |alarms| alarms["items"][0]["deviceId"] == "store-03-fridge-1",
    );
    let causes = || {
        let pairs = ["demo", "store-02", "store-03"].map(|site| get(&format!("sites/{site}/coverage"))["items"].take());
        let rules = pairs.iter().filter_map(Value::as_array).flatten().filter(|pair| pair["kind"] == "rule");
        rules.map(|pair| pair["cause"].clone()).collect::<Value>()
    };
    wait_for("all fridges but one are watched", causes, |causes| {
        *causes == json!([null, "unserved", null, null, null])
    });
    wait_for(
        "the sink has delivered the alarm",
        || get("sinks/service-desk"),
        |sink| sink["cells"]["first"]["queue"]["items"] == 0,
    );
    assert!(Command::new("kill").args(["-TERM", &running.id().to_string()]).status().unwrap().success());
    assert!(running.wait().unwrap().success());
}

#[test]
fn demo_removes_its_temporary_directory_on_sighup() {
    // Under `nohup`, the demo would inherit an ignored SIGHUP.
    let mut command = command_of(Path::new("env"), &["--default-signal=HUP"]);
    command.arg(program());
    command.args("demo --nodes 1 --stores 1 --gateways 2 --devices 40 --http 127.0.0.1:0".split(' '));
    let mut running = Process::start(command.stdin(Stdio::null()));
    let line = running.output().lines().map_while(Result::ok).find(|line| line.contains("$(cat ")).unwrap();
    let token_file = line.split("$(cat ").nth(1).and_then(|rest| rest.split(')').next()).unwrap();
    assert!(Path::new(token_file).exists());
    running.signal("-HUP");
    assert!(until("the demo exits", || running.try_wait().unwrap()).success());
    assert!(!Path::new(token_file).parent().unwrap().exists(), "{token_file}");
}

#[test]
fn demo_handles_ctrl_c_while_nodes_start() {
    twin_testkit::acquire_cluster_slot();
    let arguments = "demo --stores 1 --gateways 2 --devices 40 --http 127.0.0.1:0 --seconds 120";
    let mut command = twind(&arguments.split(' ').collect::<Vec<_>>());
    let mut running = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let id = running.id().to_string();
    let listens = || {
        let status = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap();
        let caught = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigCgt:")?.trim(), 16).ok());
        caught.is_some_and(|caught| caught & 0b10 != 0)
    };
    wait_for("the demo listens for Ctrl-C", listens, |listens| *listens);
    assert!(Command::new("kill").args(["-INT", &id]).status().unwrap().success());
    let mut said = BufReader::new(running.stderr.take().unwrap()).lines().map_while(Result::ok);
    assert!(said.any(|line| line.starts_with("twind: stopping: ")));
    assert!(running.wait().unwrap().success());
}

#[test]
fn demo_exports_spans_of_gateways_and_nodes() {
    let Collector { url, exports, .. } = Collector::start();
    demo(&["--otlp-endpoint", &url, "--trace-ratio", "1"]);
    let names: Vec<String> = exports.try_iter().flat_map(|export| spans(&export)).map(|span| span.name).collect();
    // `send` comes from the gateways in the demo's own process, `commit` from the node processes.
    for name in ["send", "commit"] {
        assert!(names.iter().any(|found| found == name), "no span {name:?} in {names:?}");
    }
}

#[test]
fn places_demo_measures_latency_and_moves_site_to_nearest_cell() {
    twin_testkit::acquire_cluster_slot();
    let output = twind(&["demo", "--places"]).stdin(Stdio::null()).output().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
    // On a busy machine any node may be leader by now, so any cell may be the nearest. Berlin's voters are always far
    // away.
    assert!(figure(&stdout, "before_ms") >= 40.0 && figure(&stdout, "after_ms") > 0.0, "{stdout}");
    assert_eq!(stdout.matches(" ms to its leader").count(), 3, "{stdout}");
    let distance_ms = |cell: &str| {
        let line =
            stdout.lines().find(|line| line.trim_start().starts_with(cell) && line.contains(" ms to its leader"));
        let ways: Vec<f64> = line.unwrap().split_whitespace().filter_map(|word| word.parse().ok()).collect();
        (ways.len() == 2).then(|| ways.iter().sum::<f64>())
    };
    // The store must end in Tokyo's cell if that is clearly nearer. It is not nearer if an election has moved that
    // cell's leadership to Berlin, where the leadership then stays for ten minutes.
    if distance_ms("tokyo").zip(distance_ms("berlin")).is_some_and(|(tokyo, berlin)| tokyo + 25.0 < berlin) {
        assert!(stdout.lines().last().unwrap().starts_with("cell=tokyo "), "{stdout}");
    }
    println!("{stdout}");
}
