//! Checks that `ops/deploy/compose-cluster.yml` forms a cluster. Its containers run as local processes, with folders in
//! place of volumes and free local ports in place of container ports.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;
use twin_testkit::blocking::wait_for;
use twin_testkit::ports::free_port;

use crate::compose::{NODE_STOPS_WITHIN_S, SimpleYaml, exposed, instruction, instructions, port};
use crate::process::{Twind, twind};
use crate::simulator::built;

const COMPOSE: &str = include_str!("../../../deploy/compose-cluster.yml");
const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// The simulated host that the containers share.
struct Host {
    compose: SimpleYaml,
    folder: tempfile::TempDir,
    /// Maps a container and its port to a local port.
    ports: RefCell<BTreeMap<(String, String), u16>>,
}

impl Host {
    fn new() -> Self {
        Self { compose: SimpleYaml::read(COMPOSE), folder: tempfile::tempdir().unwrap(), ports: RefCell::default() }
    }

    fn port(&self, container: &str, port: &str) -> u16 {
        let mut ports = self.ports.borrow_mut();
        *ports.entry((container.to_owned(), port.to_owned())).or_insert_with(free_port)
    }

    /// Maps a path in a container's volume to a local path. Returns `None` if no volume contains it.
    fn path(&self, container: &str, inside: &str) -> Option<PathBuf> {
        self.compose.at(&format!("services/{container}/volumes")).into_iter().find_map(|mounted| {
            let mut parts = mounted.split(':');
            let (volume, at) = (parts.next()?, parts.next()?);
            let below = Path::new(inside).strip_prefix(at).ok()?;
            Some(self.folder.path().join(volume).join(below))
        })
    }

    /// Translates a container's argument or environment variable by replacing volume paths and addresses with local
    /// ones.
    fn localize(&self, container: &str, told: &str) -> String {
        if let Some(path) = self.path(container, told) {
            return path.to_str().unwrap().to_owned();
        }
        let (scheme, address) = told.split_at(told.find("://").map_or(0, |at| at + 3));
        let Some((host, port)) = address.rsplit_once(':') else { return told.to_owned() };
        match host {
            "0.0.0.0" => format!("{scheme}0.0.0.0:{}", self.port(container, port)),
            "127.0.0.1" => format!("{scheme}127.0.0.1:{}", self.port(container, port)),
            other => format!("{scheme}127.0.0.1:{}", self.port(other, port)),
        }
    }

    /// The image's environment variables, overridden by the service's, and translated for this machine.
    fn variables(&self, container: &str) -> BTreeMap<String, String> {
        let image = instruction("ENV").into_iter();
        let image = image.map(|pair| pair.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())));
        let path = format!("services/{container}/environment");
        let own = self.compose.below(&path).map(|(name, value)| (name.to_owned(), value.to_owned()));
        let all: BTreeMap<_, _> = image.flatten().chain(own).filter(|(name, _)| name != "PATH").collect();
        all.into_iter().map(|(name, value)| (name, self.localize(container, &value))).collect()
    }

    /// The command that runs a container's node.
    fn node(&self, container: &str) -> Command {
        let command: Vec<String> = serde_json::from_str(&instructions("CMD")[0]).unwrap();
        let command: Vec<&str> = command.iter().map(String::as_str).collect();
        let mut node = twind(&command);
        node.envs(self.variables(container)).stderr(Stdio::null());
        node
    }

    /// Runs the container that invites a node.
    fn invite(&self, node: &str) -> std::process::Output {
        let container = format!("invite-{node}");
        let words = self.compose.at(&format!("services/{container}/entrypoint"));
        assert_eq!(words[0], "/usr/bin/twinctl");
        let words = words[1..].iter().map(|word| self.localize(&container, word));
        Command::new(built("twinctl")).args(words).envs(self.variables(&container)).output().unwrap()
    }

    fn data_dir(&self, node: &str) -> PathBuf {
        self.path(node, "/data").unwrap()
    }
}

#[test]
fn compose_services_form_a_three_node_cluster() {
    let host = Host::new();
    let first = Twind::run(host.node("n1"), &host.data_dir("n1"));
    let mut others = Vec::new();
    for name in &NODES[1..] {
        std::fs::create_dir(host.data_dir(name)).unwrap();
        let early = host.node(name).output().unwrap();
        assert!(!early.status.success(), "the node must fail until it has its join token");
        let invited = host.invite(name);
        assert!(invited.status.success(), "{invited:?}");
        let mut node = Twind::run(host.node(name), &host.data_dir(name));
        node.token.clone_from(&first.token);
        others.push(node);
    }
    let nodes = || first.request("GET", "nodes", None).1;
    let is_whole = |nodes: &Value| {
        let mut members = nodes["nodes"].as_array().into_iter().flatten();
        nodes["lossesSurvived"] == 1 && members.all(|node| node["http"].is_string() && node["quic"].is_string())
    };
    let nodes = wait_for("all three nodes vote and advertise their addresses", nodes, is_whole);
    let names: Vec<&Value> = nodes["nodes"].as_array().unwrap().iter().map(|node| &node["name"]).collect();
    assert_eq!(names, NODES);
    // The advertised addresses are usable from outside the compose network.
    for node in nodes["nodes"].as_array().unwrap() {
        assert!(node["http"].as_str().unwrap().starts_with("https://127.0.0.1:"), "{node}");
        assert!(node["quic"].as_str().unwrap().starts_with("127.0.0.1:"), "{node}");
    }
    // A repeated `docker compose up` runs the invite containers again, which must succeed.
    let again = wait_for("an active node answers", || host.invite("n2"), |again| again.status.success());
    assert!(String::from_utf8_lossy(&again.stdout).contains("is already a member"), "{again:?}");
}

#[test]
fn each_compose_node_has_volume_ports_and_stop_grace_period() {
    let host = Host::new();
    let compose = &host.compose;
    let image = |name: &str| {
        let said = instruction("ENV");
        said.iter().find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).unwrap().to_owned()
    };
    let mut published = Vec::new();
    for name in NODES {
        let at = |key: &str| compose.at(&format!("services/{name}/{key}"));
        let variable = |name: &str| at(&format!("environment/{name}")).first().map(|value| (*value).to_owned());
        assert_eq!(variable("TWIND_NODE_NAME").unwrap(), name);
        let listens = [("TWIND_HTTP", "tcp"), ("TWIND_QUIC", "udp"), ("TWIND_QUIC", "tcp")];
        let listens = listens.map(|(variable_name, protocol)| {
            let address = variable(variable_name).unwrap_or_else(|| image(variable_name));
            format!("{}/{protocol}", port(&address))
        });
        // Host and container ports must be equal, because the node advertises the ports that it listens on.
        let outside: Vec<String> = at("ports")
            .iter()
            .map(|ports| {
                let (outside, inside) = ports.split_once(':').unwrap();
                assert_eq!(outside, inside.split('/').next().unwrap());
                exposed(inside)
            })
            .collect();
        assert_eq!(outside, listens);
        published.extend(outside);
        assert_eq!(at("volumes"), [format!("{name}:/data")]);
        assert!(compose.below("volumes").any(|(volume, _)| volume == name), "{name} is declared");
        let grace: u64 = at("stop_grace_period")[0].strip_suffix('s').unwrap().parse().unwrap();
        assert!(grace > NODE_STOPS_WITHIN_S, "{grace}");
        assert_eq!(
            (at("read_only"), at("cap_drop"), at("restart")),
            (vec!["true"], vec!["ALL"], vec!["unless-stopped"])
        );
    }
    published.sort();
    published.dedup();
    assert_eq!(published.len(), 3 * NODES.len(), "each host port must be published once");
    // The invite containers must reach n1 by its advertised peer host name, which n1's certificate covers.
    let told = compose.one("services/n1/environment/TWIND_ADVERTISE_PEER").split(':').next().unwrap();
    for name in &NODES[1..] {
        let url = compose.one(&format!("services/invite-{name}/environment/TWINMESH_URL"));
        assert_eq!(url, format!("https://{told}:{}", port(&image("TWIND_HTTP"))));
    }
    let peer = port(compose.one("services/n1/environment/TWIND_PEER"));
    assert!(instruction("EXPOSE").contains(&format!("{peer}/udp")));
}
