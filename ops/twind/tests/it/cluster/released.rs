//! Upgrades clusters of the previous release, which `.ci/released` builds, node by node.

use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use serde_json::{Value, json};
use twin_core::clock::{Clock as _, SystemClock};
use twin_core::time_text::rfc3339;
use twin_testkit::blocking::wait_for;

use super::reporting::addresses;
use super::three::{Three, answer, twinctl, wait_for_failure};
use crate::agent::Agent;
use crate::process::{command_of, program, released_programs};

const CHAIN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/chain");
/// The addresses of the example chain's sinks. The test replaces them, so that nothing is sent there.
const SINK_VARIABLES: [(&str, &str); 2] = [("MAIL_URL", "smtp://HOST"), ("HEARTBEAT_URL", "http://HOST/ping")];
const FRIDGE: &str = "store-1-fridge-9";
/// The first reading, which only the series remembers.
const FIRST_READING: f64 = 1.5;

struct Upgrade {
    three: Three,
    options: Vec<String>,
}

impl Upgrade {
    fn start(released: &Path, options: &[&str]) -> Self {
        let three = Three::start_program(&released.join("twind"), None, options);
        Self { three, options: options.iter().map(ToString::to_string).collect() }
    }

    fn get(&self, path: &str) -> Value {
        answer(self.three.any(), "GET", path, None).1
    }

    fn put(&self, path: &str, body: Value) {
        let (status, response) = answer(self.three.any(), "PUT", path, Some(body));
        assert!(status < 300, "{path}: {response}");
    }

    fn twinctl(&self, arguments: &[&str]) -> String {
        twinctl(self.three.folder.path(), self.three.any(), arguments)
    }

    fn restart_as(&mut self, at: usize, program: &Path) {
        let member = &mut self.three.members[at];
        member.stop();
        program.clone_into(&mut member.program);
        member.start_again_with(&self.three.token, &self.options.iter().map(String::as_str).collect::<Vec<_>>());
        self.three.wait_until_healthy();
    }

    fn activate(&self, node: &str) {
        let prefer = || {
            self.three.any().request("POST", &format!("nodes/{node}/prefer"), None);
            self.get("nodes")
        };
        wait_for("the node is active", prefer, |nodes| nodes["active"] == node);
    }

    fn add_cell(&self) {
        let add = || {
            self.three.any().request("POST", "cells", Some(json!({"name": "berlin", "near": "n2"})));
            self.get("cells")
        };
        wait_for("there is a second cell", add, |cells| cells["cells"][1]["leader"].is_string());
    }

    /// Starts the released agent in `store-1`, and waits until the series has the agent's first reading.
    fn start_agent<'a>(&self, released: &Path, folder: &'a Path) -> Agent<'a> {
        let credentials = self.three.members[self.three.active()].process().client().add_gateway("store-1", "box");
        std::fs::write(folder.join("box.json"), credentials.unwrap()).unwrap();
        let agent = Agent::start(&released.join("twin-agent"), folder, &addresses(&self.three));
        // A point is stored in a block only once a later step has begun. Until then, it moves with its twin.
        let earlier = rfc3339(SystemClock::new().wall().minus_ms(3 * 3_600_000));
        agent.ask(
            &format!("PATCH /v1/twins/{FRIDGE}/reported?at={earlier}"),
            &json!({"temperature": FIRST_READING}).to_string(),
        );
        report(&agent, 3);
        wait_for(
            "the node has both readings",
            || self.get(&format!("twins/{FRIDGE}/reported")),
            |reported| reported["temperature"] == 3,
        );
        self.wait_for_series();
        agent
    }

    fn wait_for_series(&self) {
        let points = || self.twinctl(&["series", "points", FRIDGE, "--csv"]);
        wait_for("the series has the first reading", points, |points| points.contains(&format!(",{FIRST_READING},")));
    }

    /// Moves `store-1` while `driver` is the active node, and checks that the site's series has arrived.
    fn move_site(&self, driver: &str, cell: &str) {
        self.activate(driver);
        // The request is repeated, because on a busy machine the move may be cancelled.
        let place = || self.three.any().request("PUT", "sites/store-1", Some(json!({"place": {"cell": cell}}))).1;
        wait_for("the site has moved", place, |site| {
            site["place"]["cell"] == cell && site["place"]["moving"].is_null()
        });
        self.wait_for_series();
    }

    /// Sends the behaviour its `number`th message, and checks that it has counted each message once.
    fn count(&self, number: u64) {
        let key = format!("Idempotency-Key: message-{number}");
        let send = || self.three.any().request_with("POST", "twins/counter/messages/add", Some(json!({})), &key);
        wait_for("the message is accepted", send, |(status, _)| *status < 300);
        wait_for("the behaviour counts", || self.get("twins/counter/behaviour"), |view| view["state"] == number);
    }
}

fn report(agent: &Agent<'_>, temperature: u64) {
    agent.ask(&format!("PATCH /v1/twins/{FRIDGE}/reported"), &json!({"temperature": temperature}).to_string());
}

#[test]
fn a_released_chain_upgrades_under_load_and_its_version_rises_by_itself() {
    let Some(released) = released_programs() else { return };
    let host = twin_testkit::ports::free_local().to_string();
    let mut cluster = Upgrade::start(&released, &["--sink-hosts", &host]);
    cluster.add_cell();
    let apply = |cluster: &Upgrade| {
        let mut apply = Command::new(released.join("twinctl"));
        apply.args(["config", "apply", CHAIN, "--yes", "--url", cluster.three.any().ready["http"].as_str().unwrap()]);
        apply.envs(SINK_VARIABLES.map(|(name, url)| (name, url.replace("HOST", &host))));
        apply.arg("--token-file").arg(cluster.three.members[0].data_dir.join("admin.token"));
        wait_for("the released twinctl applies the chain", || apply.output().unwrap(), |ended| ended.status.success());
    };
    apply(&cluster);
    let code = "function turn({ state }) { return { state: (state ?? 0) + 1 }; }";
    cluster.put("behaviours/count", json!({"where": "tags.kind = 'counter'", "on": ["message"], "code": code}));
    cluster.put("twins/counter", json!({"site": "store-1", "tags": {"kind": "counter"}}));
    cluster.count(1);

    let folder = tempfile::tempdir().unwrap();
    let agent = cluster.start_agent(&released, folder.path());
    let version =
        |cluster: &Upgrade| cluster.get(&format!("twins/{FRIDGE}"))["properties"]["reported"]["$version"].as_u64();
    let version_before = version(&cluster).unwrap();

    let reports = std::thread::scope(|scope| {
        let (running, is_running) = channel::<()>();
        let agent = &agent;
        let load = scope.spawn(move || {
            let is_due = || is_running.recv_timeout(Duration::from_millis(20)) == Err(RecvTimeoutError::Timeout);
            // Each report changes the value, and so raises the twin's version.
            (0..u64::MAX).take_while(|_| is_due()).map(|number| report(agent, 4 - number % 2)).count()
        });

        cluster.restart_as(0, program());
        cluster.move_site("n3", "berlin");
        cluster.count(2);

        cluster.restart_as(1, program());
        cluster.move_site("n1", "first");
        cluster.count(3);
        assert_eq!(cluster.get("nodes")["version"], 6);
        let late = "node n3 holds the cluster's version back";
        wait_for(
            "doctor names n3 alone",
            || cluster.twinctl(&["doctor"]),
            |shown| shown.contains(late) && shown.matches("holds the cluster's version back").count() == 1,
        );

        // Until the version rises, a node can return to the previous release.
        cluster.restart_as(0, &released.join("twind"));
        cluster.count(4);
        cluster.restart_as(0, program());
        cluster.restart_as(2, program());
        wait_for("the version rises", || cluster.get("nodes"), |nodes| nodes["version"] == 7);
        cluster.move_site("n3", "berlin");
        cluster.count(5);

        drop(running);
        load.join().unwrap() as u64
    });
    wait_for("each report took effect once", || version(&cluster), |now| *now == Some(version_before + reports));
    apply(&cluster);

    cluster.three.members[1].stop();
    let mut downgraded =
        command_of(&released.join("twind"), &["serve", "--http", "127.0.0.1:0", "--quic", "127.0.0.1:0"]);
    downgraded.arg("--data-dir").arg(&cluster.three.members[1].data_dir).stderr(std::process::Stdio::piped());
    let said = wait_for_failure(downgraded.spawn().unwrap());
    assert!(said.contains("has format version 7"), "{said}");
}

#[test]
fn a_released_leader_moves_a_site_with_the_series_that_an_upgraded_leader_began() {
    let Some(released) = released_programs() else { return };
    let mut cluster = Upgrade::start(&released, &[]);
    cluster.put("sites/store-1", json!({"enrolment": "open"}));
    cluster.put("rules/fan", json!({"when": "properties.reported.temperature > 8", "desired": {"fan": true}}));
    assert_eq!(cluster.get("coverage")["enabled"], false);

    // An upgraded standby asks the released leader for the rows of the named features.
    cluster.activate("n3");
    cluster.restart_as(0, program());
    wait_for("replicas are repaired", || cluster.get("cells:balance"), |balance| balance["movesReplicas"] == true);

    // The released leader would not check an edit for losses, so neither an upgraded node nor `twinctl` sends it one.
    let [upgraded, _, leader] = [0, 1, 2].map(|at| cluster.three.members[at].process());
    assert_eq!(answer(upgraded, "DELETE", "rules/fan", None).1["code"], "nodes-too-old");
    assert_eq!(answer(upgraded, "PUT", "twins/label", Some(json!({"desired": {"price": 1}}))).0 / 100, 2);
    let said = twinctl(cluster.three.folder.path(), leader, &["rule", "delete", "fan"]);
    assert!(said.contains("runs an earlier release"), "{said}");

    cluster.activate("n1");
    cluster.put("series/t", json!({"path": "properties.reported.temperature", "keep": "365d", "decimals": 1}));
    let mut delete = Command::new(released.join("twinctl"));
    delete.args(["series", "delete", "t", "--yes", "--url", cluster.three.any().ready["http"].as_str().unwrap()]);
    delete.arg("--token-file").arg(cluster.three.members[0].data_dir.join("admin.token"));
    let is_refused = |ended: &std::process::Output| String::from_utf8_lossy(&ended.stderr).contains("loses-readings");
    wait_for("the released twinctl is refused", || delete.output().unwrap(), is_refused);

    cluster.add_cell();
    let folder = tempfile::tempdir().unwrap();
    let _agent = cluster.start_agent(&released, folder.path());

    cluster.move_site("n3", "berlin");
    assert_eq!(cluster.get("coverage"), json!({"enabled": true, "explicit": true, "limits": true}));
}
