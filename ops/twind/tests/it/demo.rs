//! Tests `twind demo`.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::time::Duration;

use serde_json::{Value, json};
use twin_client::{AlarmFilter, ApiPath, Client, Request};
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

/// A demo without a time limit, whose output the test follows.
struct RunningDemo {
    process: Process,
    lines: Receiver<String>,
    rest: Client,
    _dir: tempfile::TempDir,
}

impl RunningDemo {
    /// Starts the demo, and waits until it has printed its introduction.
    fn start(arguments: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let http = free_local().to_string();
        let mut command = twind(&["demo", "--http", &http]);
        command.args(arguments.split(' ')).arg("--data-dir").arg(dir.path());
        let mut process = Process::start(command.stdin(Stdio::null()));

        let (sender, lines) = mpsc::channel();
        let output = BufReader::new(process.stdout.take().unwrap());
        std::thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        next_line(&lines, |line| line.contains("Press Ctrl-C"));

        let token = std::fs::read_to_string(dir.path().join("admin.token")).unwrap();
        let rest = rest_client(&[format!("http://{http}")], token.trim(), None).unwrap();
        Self { process, lines, rest: rest.retrying_for(Duration::from_secs(30)), _dir: dir }
    }

    /// Sends a GET, and returns the response body, or null on failure.
    fn get(&self, path: &str) -> Value {
        self.rest.send(&Request::get(ApiPath::new(path))).and_then(|response| response.json()).unwrap_or_default()
    }

    /// Stops the demo, and returns its last line.
    fn stop(mut self) -> String {
        self.process.signal("-TERM");
        assert!(until("the demo exits", || self.process.try_wait().unwrap()).success());
        self.lines.iter().last().unwrap()
    }
}

/// Returns the next line of the demo's output that matches `is_wanted`, skipping other lines.
#[track_caller]
fn next_line(lines: &Receiver<String>, is_wanted: impl Fn(&str) -> bool) -> String {
    until("the demo prints the expected line", || {
        loop {
            match lines.try_recv().inspect(|line| println!("{line}")) {
                Ok(line) if is_wanted(&line) => return Some(line),
                Ok(_) => {}
                Err(TryRecvError::Empty) => return None,
                Err(TryRecvError::Disconnected) => panic!("the demo has ended"),
            }
        }
    })
}

#[test]
fn demo_acks_reports_applies_prices_and_prints_example_commands() {
    // Retries with a longer run if the machine was too busy for a price to be applied and a report acknowledged.
    // One node, because three would lose their leader before a busy machine has attached the labels.
    let lasting = |seconds| demo(&["--seconds", seconds, "--nodes", "1"]);
    let mut runs = ["6", "60"].into_iter().map(lasting).inspect(|stdout| println!("{stdout}"));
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
    twin_testkit::acquire_all_cluster_slots();
    let dir = tempfile::tempdir().unwrap();
    let lasting = |seconds: &str| demo(&["--seconds", seconds, "--data-dir", dir.path().to_str().unwrap()]);
    for _ in 0..2 {
        // Retries with a longer run if the machine was too busy to elect a leader before the end.
        let mut runs = ["12", "60"].into_iter().map(lasting).inspect(|stdout| println!("{stdout}"));
        let went_on = |stdout: &String| stdout.contains(" kills=1 ") && !stdout.contains(" back_after_ms=none ");
        let stdout = runs.find(went_on).expect("the store resumes within 40 s");
        assert!((figure(&stdout, "kills"), figure(&stdout, "refused")) == (1.0, 0.0), "{stdout}");
        assert!(stdout.contains("; waiting for failover\n") && stdout.contains("; failover took "), "{stdout}");
        assert!(figure(&stdout, "back_after_ms") > 100.0, "a killed node acknowledges nothing: {stdout}");
        assert!(figure(&stdout, "acked") > 0.0, "{stdout}");
    }
}

#[test]
fn demo_resumes_from_its_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    // Retries with a longer run if the machine was too busy to acknowledge a report before the end.
    let run = || {
        let lasting =
            |seconds| demo(&["--seconds", seconds, "--nodes", "1", "--data-dir", dir.path().to_str().unwrap()]);
        ["6", "60"].into_iter().map(lasting).find(|stdout| figure(stdout, "acked") > 0.0).expect("an acked report")
    };

    run();
    assert!(dir.path().join("admin.token").exists() && dir.path().join("gateways/gw-01.json").exists());
    let credentials = std::fs::read(dir.path().join("gateways/gw-02.json")).unwrap();
    let second = run();
    assert!(second.trim_end().ends_with(" refused=0"), "{second}");
    assert_eq!(std::fs::read(dir.path().join("gateways/gw-02.json")).unwrap(), credentials);
}

#[test]
fn demo_tells_its_scenes_in_order() {
    twin_testkit::acquire_cluster_slot();
    let demo = RunningDemo::start("--stores 1 --gateways 3 --devices 60");
    let told = || next_line(&demo.lines, |line| line.trim_start().starts_with(|first: char| first.is_ascii_digit()));
    let word_after = |line: &str, text: &str| {
        let rest = line.split(text).nth(1).unwrap_or_else(|| panic!("{text:?} in {line:?}"));
        rest.split(' ').next().unwrap().replace(',', "")
    };
    let number_after = |line: &str, text: &str| word_after(line, text).parse::<f64>().unwrap();
    next_line(&demo.lines, |line| line.starts_with("  The last line has the totals"));

    let fridge = told();
    assert!(number_after(&fridge, " Dairy fridge is at ") > 8.0, "{fridge}");
    assert!(fridge.contains(" °C. One e-mail went to its manager: http://127.0.0.1:"), "{fridge}");

    let price = told();
    assert!(price.contains(" Coffee now costs 4.99 €. Its label confirmed that after "), "{price}");
    assert_eq!(demo.get("twins/label-0001")["properties"]["reported"]["price"], 4.99);

    let moved = told();
    assert!(moved.contains(" Porto Riverside moved to its nearest cell, madrid: "), "{moved}");
    assert_eq!(demo.get("sites/demo")["place"]["cell"], "madrid");

    let election = told();
    let elected = word_after(&election, " Killed gw-01, the store's proxy. ");
    assert!(["gw-02", "gw-03"].contains(&&*elected), "{election}");
    assert_ne!(demo.get("sites/demo")["uplink"]["holder"], "gw-01");

    let failover = told();
    assert_ne!(word_after(&failover, " Killed "), word_after(&failover, ", the cell's leader. "), "{failover}");
    assert!(number_after(&failover, " the store waited ") > 0.1, "a killed node acknowledges nothing: {failover}");
    assert!(number_after(&failover, " Lost: 0 of ") > 100.0, "{failover}");
    let restart = told();
    assert!(restart.contains(&format!(" Restarted {}.", word_after(&failover, " Killed "))), "{restart}");

    let nodes = demo.get("nodes");
    let zones: Value = nodes["nodes"].as_array().unwrap().iter().map(|node| node["zone"].clone()).collect();
    assert_eq!(zones, json!(["eu/frankfurt", "eu/madrid", "eu/madrid"]));
    let gateways = || demo.get("sites/demo")["gateways"].take();
    wait_for("the killed proxy is back", gateways, |gateways| gateways[0]["connected"] == true);

    let summary = demo.stop();
    assert!(summary.contains(" kills=1 ") && summary.ends_with(" refused=0"), "{summary}");
}

#[test]
fn demo_manager_has_six_fridges_with_a_week_of_readings_and_one_alarm_that_waits() {
    let demo = RunningDemo::start("--nodes 1 --stores 1 --gateways 2 --devices 60");
    next_line(&demo.lines, |line| {
        [" attached=60/60 ", " fan=on alarm=open warm-in-store=1 ", " proxy=gw-0"]
            .iter()
            .all(|part| line.contains(part))
    });

    for number in 1..=6 {
        let points =
            || demo.get(&format!("twins/fridge-000{number}/series/temperature?from=2020-01-01T00:00:00Z&step=P1D"));
        wait_for("the fridge has a week of readings", points, |series| {
            series["points"].as_array().is_some_and(|days| days.len() >= 7)
        });
    }
    let alarms = |cleared| {
        let mut filter = AlarmFilter::default();
        filter.cleared = cleared;
        demo.rest.alarms(&filter).map(Result::unwrap).filter(|alarm| alarm.device_id.is_some()).collect::<Vec<_>>()
    };
    let open = alarms(false);
    assert_eq!((open.len(), alarms(true).len()), (1, 0), "{open:?}");

    demo.rest.acknowledge_alarm(&open[0]).unwrap();
    next_line(&demo.lines, |line| line.contains(" fan=off alarm=none warm-in-store=0 "));
    demo.stop();
}

#[test]
fn demo_chain_has_offline_store_alarm_and_late_rollout() {
    let demo = RunningDemo::start("--nodes 1 --stores 4 --gateways 1 --devices 20");
    let rest = &demo.rest;
    let get = |path: &str| demo.get(path);
    let rollout = wait_for(
        "the price reaches all twins, and both online branches apply it",
        || get("changes/coffee-promotion"),
        |change| change["counts"]["applied"] == 2 && change["counts"]["waiting"] == 0,
    );
    assert_eq!(json!([rollout["state"], rollout["late"][0]["site"]]), json!(["running", "store-04"]), "{rollout}");
    let negative = json!({"id": "negative", "where": "deviceId = 'store-02-label-02'", "desired": {"price": -1}});
    rest.send(&Request::new(twin_client::Method::POST, ApiPath::new("changes")).json(negative)).unwrap();
    rest.resume_change("negative").unwrap();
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
        || get("alarms?site=store-03"),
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
    for skipped in ["move to the nearest cell: it needs three nodes", "election of a proxy: it needs two gateways"] {
        next_line(&demo.lines, |line| line.contains(&format!(" Skipped the {skipped}.")));
    }
    demo.stop();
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
    // The `send` span comes from the gateways in the demo's own process, and the `commit` span from the node processes.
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
    // On a busy machine any node may be leader by now, so any cell may be the nearest. The voters in Berlin are always
    // far from the store, which is in Tokyo.
    assert!(figure(&stdout, "before_ms") >= 40.0 && figure(&stdout, "after_ms") > 0.0, "{stdout}");
    assert_eq!(stdout.matches(" ms to its leader").count(), 3, "{stdout}");
    let distance_ms = |cell: &str| {
        let line =
            stdout.lines().find(|line| line.trim_start().starts_with(cell) && line.contains(" ms to its leader"));
        let ways: Vec<f64> = line.unwrap().split_whitespace().filter_map(|word| word.parse().ok()).collect();
        (ways.len() == 2).then(|| ways.iter().sum::<f64>())
    };
    // The store must end up in Tokyo's cell if that cell is clearly nearer. The cell is not always nearer: an election
    // can move its leadership to Berlin for ten minutes.
    if distance_ms("tokyo").zip(distance_ms("berlin")).is_some_and(|(tokyo, berlin)| tokyo + 25.0 < berlin) {
        assert!(stdout.lines().last().unwrap().starts_with("cell=tokyo "), "{stdout}");
    }
    println!("{stdout}");
}
