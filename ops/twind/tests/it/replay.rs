//! Tests `twin-sim replay` against a real node: every row takes effect once, whichever process is killed.

use std::fmt::Write as _;
use std::time::Duration;

use serde_json::{Value, json};
use twin_testkit::blocking::{until, wait_for};

use crate::process::Twind;
use crate::simulator::Simulator;

/// A seeded pseudo-random number generator, so that runs are reproducible.
struct SeededRng(u64);

impl SeededRng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }
}

/// A CSV recording, the values of its last row, and the number of rows that change the twin.
struct Recorded {
    text: String,
    last: Value,
    changes: u64,
}

/// Generates sensor-like rows: values often repeat, and occasionally a whole row does.
fn recorded(rows: u64, rng: &mut SeededRng) -> Recorded {
    let mut text = "timestamp,value\n".to_owned();
    let (mut last, mut changes, mut minute) = (Value::Null, 0, 0);
    for _ in 0..rows {
        minute += u64::from(rng.below(10) > 0) * 5;
        let value = if rng.below(2) == 0 { format!("{}", rng.below(4)) } else { format!("{}.25", rng.below(3)) };
        let day = minute / 1440;
        let timestamp =
            format!("2015-{:02}-{:02} {:02}:{:02}:00", 1 + day / 28, 1 + day % 28, minute / 60 % 24, minute % 60);
        let row = json!({"timestamp": timestamp, "value": value.parse::<f64>().unwrap()});
        changes += u64::from(row != last);
        writeln!(text, "{timestamp},{value}").unwrap();
        last = row;
    }
    Recorded { text, last, changes }
}

fn assert_replayed(node: &Twind, device: &str, recorded: &Recorded) {
    let twin = node.expect(200, "GET", &format!("twins/{device}"), None);
    let reported = &twin["properties"]["reported"];
    assert_eq!(reported["timestamp"], recorded.last["timestamp"], "{device}");
    assert_eq!(reported["value"].as_f64(), recorded.last["value"].as_f64(), "{device}");
    assert_eq!(reported["$version"], 1 + recorded.changes, "{device}: each row took effect once");
}

#[test]
fn replay_applies_each_row_and_second_run_sends_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    let simulator = Simulator::new(&node, "store-1", "gw-1");
    let mut rng = SeededRng(1);
    let files = ["s1.csv", "s2.csv", "s3.csv"];
    let recordings: Vec<Recorded> = [300, 1, 77].map(|rows| recorded(rows, &mut rng)).into();
    for (file, recorded) in files.iter().zip(&recordings) {
        simulator.recording(file, &recorded.text);
    }
    for round in 0..2 {
        let ended = simulator.replay(&files);
        assert_eq!(ended.stderr.contains("nothing left to report"), round == 1, "{}", ended.stderr);
        assert_eq!((ended.code, ended.stdout.as_str()), (Some(0), "rows=378 acked=378\n"), "{}", ended.stderr);
        for (device, recorded) in ["s1", "s2", "s3"].iter().zip(&recordings) {
            assert_replayed(&node, device, recorded);
        }
    }
    let (_, twin) = node.request("GET", "twins/s1", None);
    assert!(twin["properties"]["reported"]["timestamp"].is_string());
    assert_eq!(twin["site"], "store-1");

    for (device, flags) in
        [("undated", &["--use-timestamps=false"][..]), ("dated", &[]), ("flagged", &["--use-timestamps"])]
    {
        let file = format!("{device}.csv");
        let simulator = Simulator::new(&node, "store-1", device);
        simulator.recording(&file, "timestamp,value\n2024-01-02T03:04:05Z,1\n");
        assert_eq!(simulator.replay(&[&[file.as_str()], flags].concat()).code, Some(0));
        let (_, twin) = node.request("GET", &format!("twins/{device}"), None);
        assert_eq!(twin["lastActivityTime"].as_str().unwrap().starts_with("2024-01-02"), device != "undated", "{twin}");
    }

    simulator.recording("logger.csv", "timestamp,value\n05.01.2027 10:00,1\n");
    let refused = simulator.replay(&["logger.csv"]);
    assert!(refused.code != Some(0) && refused.stderr.contains("line 2: \"05.01.2027 10:00\""), "{}", refused.stderr);
    assert_eq!(node.request("GET", "twins/logger", None).0, 404);
    node.kill();
}

#[test]
fn each_row_applies_once_despite_random_kills_of_node_and_replay() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Twind::start(dir.path());
    let simulator = Simulator::new(&node, "store-1", "gw-1");
    let mut rng = SeededRng(7);
    let files = ["a.csv", "b.csv"];
    // The recordings are long enough that the replay cannot finish before the last kill, however long the node takes to
    // restart.
    let recordings = [recorded(9_000, &mut rng), recorded(7_000, &mut rng)];
    for (file, recorded) in files.iter().zip(&recordings) {
        simulator.recording(file, &recorded.text);
    }
    let mut replay = simulator.start("500", &files);
    for round in 0..10 {
        std::thread::sleep(Duration::from_millis(40 + rng.below(260)));
        if rng.below(2) == 0 {
            replay.signal("-KILL");
            assert_eq!(replay.ended().code, None, "round {round}: the replay finished before the kill");
            replay = simulator.start("500", &files);
        } else {
            node.kill();
            node = Twind::start_at(dir.path(), simulator.quic(), &[]);
        }
    }
    replay.signal("-KILL");
    assert_eq!(replay.ended().code, None, "the replay finished before the kill");
    let ended = simulator.replay(&files);
    assert_eq!((ended.code, ended.stdout.as_str()), (Some(0), "rows=16000 acked=16000\n"), "{}", ended.stderr);
    for (device, recorded) in ["a", "b"].iter().zip(&recordings) {
        assert_replayed(&node, device, recorded);
    }
    node.kill();
    let node = Twind::start(dir.path());
    assert_replayed(&node, "a", &recordings[0]);
    node.kill();
}

#[test]
fn replay_waits_for_offline_node() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    let simulator = Simulator::new(&node, "store-1", "gw-1");
    node.kill();
    let recorded = recorded(50, &mut SeededRng(3));
    simulator.recording("s.csv", &recorded.text);
    let mut replay = simulator.start("max", &["s.csv"]);
    std::thread::sleep(Duration::from_millis(500));
    assert!(!replay.has_ended());
    let node = Twind::start_at(dir.path(), simulator.quic(), &[]);
    let ended = replay.ended();
    assert_eq!((ended.code, ended.stdout.as_str()), (Some(0), "rows=50 acked=50\n"), "{}", ended.stderr);
    assert_replayed(&node, "s", &recorded);
    node.kill();
}

#[test]
fn replay_stops_on_signal_and_next_run_resumes() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    let simulator = Simulator::new(&node, "store-1", "gw-1");
    let recorded = recorded(8_000, &mut SeededRng(4));
    simulator.recording("s.csv", &recorded.text);
    let version = || node.request("GET", "twins/s", None).1["properties"]["reported"]["$version"].as_u64();
    for (signal, code) in [("-TERM", 143), ("-INT", 130)] {
        let before = version().unwrap_or(1);
        let replay = simulator.start("400", &["s.csv"]);
        until("the replay reports", || version().unwrap_or(1) >= before + 10);
        replay.signal(signal);
        let ended = replay.ended();
        assert_eq!((ended.code, ended.stdout.as_str()), (Some(code), ""), "{}", ended.stderr);
        assert!(ended.stderr.contains("run the replay again to resume"), "{}", ended.stderr);
    }
    assert_eq!(simulator.replay(&["s.csv"]).stdout, "rows=8000 acked=8000\n");
    assert_replayed(&node, "s", &recorded);
    node.kill();
}

#[test]
fn permanently_refused_rows_are_reported_and_do_not_block_other_devices() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    let simulator = Simulator::new(&node, "store-1", "gw-1");
    // The twin `foreign` belongs to another site.
    node.expect(201, "PUT", "sites/store-2", Some(json!({})));
    node.expect(201, "PUT", "twins/foreign", Some(json!({"site": "store-2"})));
    let (good, foreign) = (recorded(40, &mut SeededRng(5)), recorded(30, &mut SeededRng(6)));
    simulator.recording("good.csv", &good.text);
    simulator.recording("foreign.csv", &foreign.text);
    for _ in 0..2 {
        let ended = simulator.replay(&["good.csv", "foreign.csv"]);
        assert_eq!((ended.code, ended.stdout.as_str()), (Some(1), "rows=70 acked=40\n"), "{}", ended.stderr);
        assert!(ended.stderr.contains("30 of 70 rows were permanently refused"), "{}", ended.stderr);
        assert!(
            ended.stderr.contains("foreign: 30 rows: the twin belongs to another site (undisclosed)"),
            "{}",
            ended.stderr
        );
    }
    assert_replayed(&node, "good", &good);
    let (_, twin) = node.request("GET", "twins/foreign", None);
    assert_eq!(twin["properties"]["reported"]["$version"], 1);
    node.kill();
}

#[test]
fn refused_recording_does_not_fail_later_recordings_of_the_device() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    let simulator = Simulator::new(&node, "store-1", "gw-1");
    node.expect(201, "PUT", "sites/store-2", Some(json!({})));
    node.expect(201, "PUT", "twins/s", Some(json!({"site": "store-2"})));
    let refused = "timestamp,value\nt1,1\nt2,2\n";
    simulator.recording("s.csv", refused);
    let ended = simulator.replay(&["s.csv"]);
    assert_eq!((ended.code, ended.stdout.as_str()), (Some(1), "rows=2 acked=0\n"), "{}", ended.stderr);
    node.expect(204, "DELETE", "twins/s", None);
    simulator.recording("s.csv", "timestamp,value\nt3,3\nt4,4\nt5,5\n");
    for _ in 0..2 {
        let ended = simulator.replay(&["s.csv"]);
        assert_eq!((ended.code, ended.stdout.as_str()), (Some(0), "rows=3 acked=3\n"), "{}", ended.stderr);
    }
    let (_, twin) = node.request("GET", "twins/s", None);
    assert_eq!(twin["properties"]["reported"]["value"], json!(5));
    // Replays the first recording again, with one more row. The rows that were refused earlier must still be reported.
    simulator.recording("s.csv", &format!("{refused}t6,6\n"));
    let ended = simulator.replay(&["s.csv"]);
    assert_eq!((ended.code, ended.stdout.as_str()), (Some(1), "rows=3 acked=1\n"), "{}", ended.stderr);
    assert!(ended.stderr.contains("2 of 3 rows were permanently refused"), "{}", ended.stderr);
    node.kill();
}

#[test]
fn edited_recording_is_replayed_in_full_and_completed_last_line_is_resent() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    let simulator = Simulator::new(&node, "store-1", "gw-1");
    let replayed = |text: &str, rows: u64, version: u64, temp: &Value| {
        simulator.recording("oven.csv", text);
        let ended = simulator.replay(&["oven.csv"]);
        let told = format!("rows={rows} acked={rows}\n");
        assert_eq!((ended.code, ended.stdout.as_str()), (Some(0), &*told), "{}", ended.stderr);
        let reported = &node.request("GET", "twins/oven", None).1["properties"]["reported"];
        assert_eq!((&reported["temp"], &reported["$version"]), (temp, &json!(version)), "{text:?}");
        ended.stderr
    };
    replayed("timestamp,temp\n0,20\n60,21\n", 2, 3, &json!(21));
    replayed("timestamp,temp\n0,20\n60,99\n", 2, 5, &json!(99));
    replayed("timestamp,temp\n0,20\n60,99\n120,1", 3, 6, &json!(1));
    let said = replayed("timestamp,temp\n0,20\n60,99\n120,18\n,\n,\n", 3, 7, &json!(18));
    assert!(said.contains("skipping 2 rows without a measurement in oven.csv"), "{said}");
    assert!(!said.contains("nothing left"), "{said}");
    node.kill();
}

#[test]
fn discarded_dead_letters_count_as_refused_and_replayed_ones_as_acked() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    let simulator = Simulator::new(&node, "store-1", "gw-1");
    node.expect(201, "PUT", "sites/store-2", Some(json!({})));
    node.expect(201, "PUT", "twins/s", Some(json!({"site": "store-2"})));
    simulator.recording("s.csv", "timestamp,value\nt1,1\nt2,2\nt3,3\nt4,4\n");
    let replayed = |acked: u64, discarded: u64| {
        let ended = simulator.replay(&["s.csv"]);
        let rows = format!("rows=4 acked={acked}\n");
        assert_eq!((ended.code, ended.stdout.as_str()), (Some(1), &*rows), "{}", ended.stderr);
        assert!(
            ended.stderr.contains(&format!("{} of 4 rows were permanently refused", 4 - acked)),
            "{}",
            ended.stderr
        );
        let told = format!("{discarded} rows whose dead letters were discarded");
        assert_eq!(ended.stderr.contains(&told), discarded > 0, "{}", ended.stderr);
    };
    replayed(0, 0);
    simulator.dead_letters(&["discard", "1"]);
    replayed(0, 1);
    // With the other site's twin deleted, two of the dead letters are replayed successfully.
    node.expect(204, "DELETE", "twins/s", None);
    simulator.dead_letters(&["replay", "2", "3"]);
    replayed(2, 1);
    simulator.dead_letters(&["discard", "--all"]);
    replayed(2, 2);
    let (_, twin) = node.request("GET", "twins/s", None);
    assert_eq!(twin["properties"]["reported"]["value"], json!(3));
    node.kill();
}

#[test]
fn replay_takes_over_device_from_another_gateway() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    let first = Simulator::new(&node, "store-1", "gw-1");
    let second = Simulator::new(&node, "store-1", "gw-2");
    first.recording("s.csv", "timestamp,value\nt1,1\nt2,2\n");
    second.recording("s.csv", "timestamp,value\nt3,3\n");
    assert_eq!(first.replay(&["s.csv"]).code, Some(0));
    let ended = second.replay(&["s.csv"]);
    assert_eq!((ended.code, ended.stdout.as_str()), (Some(0), "rows=1 acked=1\n"), "{}", ended.stderr);
    let (_, twin) = node.request("GET", "twins/s", None);
    assert_eq!(
        (&twin["properties"]["reported"]["value"], &twin["properties"]["reported"]["$version"]),
        (&json!(3), &json!(4))
    );
    node.kill();
}

#[test]
fn replay_with_revoked_gateway_fails_instead_of_waiting() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    let simulator = Simulator::new(&node, "store-1", "gw-1");
    simulator.recording("s.csv", "timestamp,value\nt1,1\n");
    node.expect(204, "DELETE", "sites/store-1/gateways/gw-1", None);
    let ended = simulator.replay(&["s.csv"]);
    assert_eq!((ended.code, ended.stdout.as_str()), (Some(1), ""), "{}", ended.stderr);
    assert!(ended.stderr.contains("the node refused this gateway"), "{}", ended.stderr);
    node.kill();
}

#[test]
fn disconnected_gateway_shows_its_final_status() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    let simulator = Simulator::new(&node, "store-1", "gw-1");
    simulator.recording("s.csv", "timestamp,value\nt1,1\nt2,2\n");
    // The first heartbeat shows a backlog and no attached device, and the replay ends long before the second heartbeat
    // is due. So the status checked below must have been sent at shutdown.
    assert_eq!(simulator.replay(&["s.csv"]).code, Some(0));
    let read = || node.request("GET", "sites/store-1", None).1["gateways"][0].clone();
    let as_it_left = wait_for("the gateway's last status", read, |gateway| {
        gateway["connected"] == false && gateway["status"]["devices"] == 1
    });
    let status = &as_it_left["status"];
    assert_eq!(
        (&as_it_left["connected"], &status["devices"], &status["backlogMessages"]),
        (&json!(false), &json!(1), &json!(0)),
        "{as_it_left}"
    );
    node.kill();
}

#[test]
fn twin_deleted_during_replay_is_recreated() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    let simulator = Simulator::new(&node, "store-1", "gw-1");
    let recorded = recorded(20_000, &mut SeededRng(8));
    simulator.recording("s.csv", &recorded.text);
    let _replay = simulator.start("200", &["s.csv"]);
    let reported = || node.request("GET", "twins/s", None).1["properties"]["reported"]["$version"].as_u64();
    until("the device reports", || reported() > Some(1));
    node.expect(204, "DELETE", "twins/s", None);
    // The site's enrolment is open, so the twin is recreated when the next report attaches the device.
    until("the twin is recreated", || reported().is_some());
    let made_again = reported();
    until("the device reports again", || reported() > made_again);
    node.kill();
}

#[test]
fn rows_queued_before_ca_loss_arrive_with_new_credentials() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    let simulator = Simulator::new(&node, "store-1", "gw-1");
    let recorded = recorded(300, &mut SeededRng(9));
    let half = recorded.text.lines().take(151).collect::<Vec<_>>().join("\n");
    simulator.recording("s.csv", &half);
    assert_eq!(simulator.replay(&["s.csv"]).stdout, "rows=150 acked=150\n");
    node.kill();
    simulator.recording("s.csv", &recorded.text);
    // The remaining rows are queued in the outbox while the node is down.
    let promised = "stopped at 150 of 300 rows acked (300 queued or sent";
    let is_promised = |wait_ms: &u64| {
        let replay = simulator.start("max", &["s.csv"]);
        std::thread::sleep(Duration::from_millis(*wait_ms));
        replay.signal("-TERM");
        replay.ended().stderr.contains(promised)
    };
    // Retries with a longer wait if the replay was stopped before it had queued all rows.
    assert!([300, 1_000, 5_000, 30_000].iter().any(is_promised), "the outbox never held all rows");
    for file in ["ca.pem", "ca.key"] {
        std::fs::remove_file(dir.path().join(file)).unwrap();
    }
    let node = Twind::start_at(dir.path(), simulator.quic(), &["--new-ca"]);
    simulator.renew(&node, "gw-1");
    let ended = simulator.replay(&["s.csv"]);
    assert_eq!((ended.code, ended.stdout.as_str()), (Some(0), "rows=300 acked=300\n"), "{}", ended.stderr);
    assert_replayed(&node, "s", &recorded);
    node.kill();

    // A different node has none of the acknowledged rows, so the replay refuses to resume there.
    let other = tempfile::tempdir().unwrap();
    let node = Twind::start_at(other.path(), simulator.quic(), &[]);
    let namesake = Simulator::new(&node, "store-1", "gw-1");
    simulator.take_credentials(&namesake);
    let ended = simulator.replay(&["s.csv"]);
    assert_eq!((ended.code, ended.stdout.as_str()), (Some(2), ""), "{}", ended.stderr);
    assert!(ended.stderr.contains("belongs to gateway store-1/gw-1 of another node"), "{}", ended.stderr);
    node.kill();
}
