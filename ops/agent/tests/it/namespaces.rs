//! A store's network in Linux network namespaces: a router with a node, and boxes with a LAN port and a modem.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::Value;
use twin_node::NodeOptions;
use twin_node_harness::{BlockingNode, client_of};
use twin_testkit::blocking::wait_for;
use twin_visible_skip::skipped;

use crate::fleet::Chain;
use crate::store::{AGENT, Process, ask_agent};

/// The environment variable that is set in the child process that runs a test inside its namespace.
const INSIDE: &str = "TWINMESH_IN_NAMESPACE";

/// Re-runs the calling test in a child process with its own network namespace. Returns the network in the child, and
/// `None` in the parent.
pub(crate) fn own_network() -> Option<Network> {
    if std::env::var_os(INSIDE).is_some() {
        return Some(Network::start());
    }

    let test = std::thread::current().name().unwrap().to_owned();
    let works = |flags: &&str| {
        let tried = Command::new("unshare").args([flags, "ip", "link", "add", "type", "veth"]).output();
        tried.is_ok_and(|tried| tried.status.success())
    };
    // `unshare -rn` does not require root.
    let Some(flags) = ["-n", "-rn"].into_iter().find(works) else {
        skipped(&format!("{test}: no network namespace can be made here (root, iproute2)"));
        return None;
    };

    let mut inside = Command::new("unshare");
    inside.arg(flags).arg(std::env::current_exe().unwrap()).args(["--exact", &test, "--nocapture"]);
    let ran = inside.env(INSIDE, "1").output().unwrap();
    let output = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
    assert!(ran.status.success() && output.contains("1 passed"), "{output}");
    println!("{output}");
    None
}

/// Runs `ip` commands, separated by semicolons, through `command`.
#[track_caller]
fn run_ip(mut command: Command, commands: &str) {
    let ran = command.args(["-ec", &format!("ip {}", commands.replace("; ", "; ip "))]).output().unwrap();
    assert!(ran.status.success(), "{commands}: {ran:?}");
}

/// The test network: a router (192.168.7.1 and 192.168.9.1 on the LAN) and a node with the site `s1`.
pub(crate) struct Network {
    pub(crate) chain: Chain,
}

impl Network {
    fn start() -> Self {
        // A bridge without a fixed MAC address changes its address when it loses a port, which disconnects the other
        // boxes.
        run_ip(
            Command::new("sh"),
            "link set lo up; address add 198.51.100.1/32 dev lo; link add switch up address 02:00:00:00:00:01 type bridge; \
             address add 192.168.7.1/24 dev switch; address add 192.168.9.1/24 dev switch",
        );
        let dir = tempfile::tempdir().unwrap();
        let options =
            NodeOptions { quic: ([198, 51, 100, 1], 0).into(), ..NodeOptions::local(dir.path().join("data")) };
        let chain = Chain { node: BlockingNode::start(options), dir };
        chain.run("site put s1 --enrolment open");
        Self { chain }
    }

    /// Runs `ip` commands on the router.
    #[track_caller]
    #[allow(clippy::unused_self, reason = "proves that the test is inside its namespace")]
    pub(crate) fn ip(&self, commands: &str) {
        run_ip(Command::new("sh"), commands);
    }

    /// Adds the box `bs-N` without a default route. Its address is 192.168.7.1N on the LAN, and 10.64.N.2 on a modem
    /// that appears as an Ethernet interface.
    pub(crate) fn add_box(&self, number: u8) -> StoreBox {
        // `cat` keeps the namespace until its input is closed.
        let mut namespace =
            Process::start(Command::new("unshare").args(["-n", "sh", "-c", "echo; exec cat"]).stdin(Stdio::piped()));
        namespace.line();
        let pid = namespace.id();
        self.ip(&format!(
            "link add port{number} up master switch type veth peer name lan0 netns {pid}; \
             link add carrier{number} up type veth peer name wan0 netns {pid}; address add 10.64.{number}.1/24 dev carrier{number}"
        ));

        let name = format!("bs-{number}");
        let added =
            StoreBox { number, dir: self.chain.dir.path().join(&name), name, agent: None, reports: 0, namespace };
        std::fs::create_dir(&added.dir).unwrap();
        added.ip(&format!(
            "link set lo up; link set lan0 up; link set wan0 up; address add 192.168.7.1{number}/24 dev lan0; \
             address add 10.64.{number}.2/24 dev wan0"
        ));
        added
    }

    /// Registers the box's gateway if necessary, and starts its agent with the settings common to all boxes.
    pub(crate) fn start_agent(&self, store_box: &mut StoreBox) {
        if !store_box.dir.join("credentials.json").exists() {
            self.chain.run(&format!("gateway add --site s1 --name {0} --out {0}/credentials.json", store_box.name));
        }
        store_box.start(&format!("--nodes {} --credentials credentials.json", self.chain.node.quic_addr()));
        store_box.until_ready();
    }

    fn get(&self, path: &str) -> Value {
        client_of(&self.chain.node).get(path).json()
    }

    /// The reported properties of the box's device.
    pub(crate) fn reported(&self, store_box: &StoreBox) -> Value {
        self.get(&format!("twins/d{}", store_box.number))["properties"]["reported"].take()
    }

    /// Sends reports from the running boxes until `accept` returns true for the links of the connected gateways, sorted
    /// by gateway name.
    #[track_caller]
    pub(crate) fn report_until(
        &self,
        boxes: &mut [StoreBox],
        what: &str,
        mut accept: impl FnMut(&[&str]) -> bool,
    ) -> Value {
        let site = || {
            boxes.iter_mut().filter(|store_box| store_box.agent.is_some()).for_each(StoreBox::report);
            self.get("sites/s1")
        };
        wait_for(what, site, |site| {
            let gateways = site["gateways"].as_array().unwrap().iter();
            accept(&gateways.map(|gateway| gateway["link"].as_str().unwrap_or("offline")).collect::<Vec<_>>())
        })
    }

    #[track_caller]
    pub(crate) fn assert_all_reports_arrived_once(&self, boxes: &[StoreBox]) {
        for store_box in boxes {
            self.assert_reports_arrived_once(store_box);
        }
    }

    /// Waits for the box's last report, and asserts that each of its reports took effect once.
    #[track_caller]
    pub(crate) fn assert_reports_arrived_once(&self, store_box: &StoreBox) {
        let reported = || self.reported(store_box);
        let reported = wait_for("the last report", reported, |reported| reported["n"] == store_box.reports);
        assert_eq!(reported["$version"], store_box.reports + 1, "{}", store_box.name);
    }
}

/// A box in its own namespace, with the device `dN`.
pub(crate) struct StoreBox {
    pub(crate) number: u8,
    pub(crate) name: String,
    /// The agent's process. Setting this to `None` kills it.
    pub(crate) agent: Option<Process>,
    dir: PathBuf,
    /// The number of reports that the device has sent.
    pub(crate) reports: u64,
    namespace: Process,
}

impl StoreBox {
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{}/ns/net", self.namespace.id())).arg(program).current_dir(&self.dir);
        command
    }

    /// Runs `ip` commands on the box.
    #[track_caller]
    pub(crate) fn ip(&self, commands: &str) {
        run_ip(self.command("sh"), commands);
    }

    /// Starts the agent. `flags` is split at spaces.
    pub(crate) fn start(&mut self, flags: &str) {
        self.agent = None;
        let mut agent = self.command(AGENT);
        agent.args(["--state-dir", ".", "--content-listen", ""]).args(flags.split(' '));
        let log = std::fs::File::create(self.dir.join("log")).unwrap();
        self.agent = Some(Process::start(agent.env("RUST_LOG", "info").stderr(log)));
    }

    #[track_caller]
    pub(crate) fn until_ready(&mut self) {
        assert!(self.agent.as_mut().unwrap().line().contains(r#""event":"ready""#), "{}", self.log());
    }

    /// The log of the agent's last run.
    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("log")).unwrap()
    }

    /// Sends the device's next report.
    pub(crate) fn report(&mut self) {
        self.reports += 1;
        let request = format!("PATCH /v1/twins/d{}/reported", self.number);
        let (status, body) = ask_agent(&self.dir, &request, &format!(r#"{{"n": {}}}"#, self.reports));
        assert!(status < 300, "{body}");
    }

    /// The addresses at which the box listens for TCP.
    pub(crate) fn listeners(&self) -> Vec<String> {
        let listed = String::from_utf8(self.command("ss").arg("-Htln").output().unwrap().stdout).unwrap();
        listed.lines().map(|line| line.split_whitespace().nth(3).unwrap().to_owned()).collect()
    }
}
