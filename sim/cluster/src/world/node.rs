//! A node's program and its options.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::json;
use twin_cluster::PlantedBug;
use twin_node::member::MEMBER_FILE;
use twin_node::{JoinOptions, NodeOptions, PeerOptions, Phase, RunnerCommand};
use twin_sim_kernel::{Disk, DiskState};
use twin_workloads::Office;
use twin_workloads::json::text;
use twin_workloads::ledger::retry;

use super::Machine;
use crate::plan::{Bug, Plan};

const HTTP_PORT: u16 = 8080;
const QUIC_PORT: u16 = 8443;
const MQTT_PORT: u16 = 8883;
const PEER_PORT: u16 = 9443;

/// A node's machine, and the invitation that it uses when it next starts with an empty disk.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) machine: &'static Machine,
    invitation: Arc<Mutex<Option<JoinOptions>>>,
}

impl Node {
    /// Starts a node in a data folder named after it. Without an invitation or data, it founds a cluster.
    pub(crate) fn start(name: &str, plan: &Plan, sink_hosts: &[SocketAddr], invitation: Option<JoinOptions>) -> Self {
        let invitation = Arc::new(Mutex::new(invitation));
        let shared = Arc::clone(&invitation);
        let own_plan = plan.clone();
        let sink_hosts = sink_hosts.to_vec();
        let machine = Machine::start(name, plan.cpus, async move |machine, stop| {
            let options = options(machine, &own_plan, &sink_hosts, shared.lock().clone())?;
            let served = twin_node::serve(options, async |phase| match phase {
                Phase::Stopping { .. } => std::future::pending().await,
                _ => stop.cancelled().await,
            });
            Ok(served.await?)
        });
        if plan.bug == Some(Bug::LyingDisk) {
            machine.host.set_disk(Disk { state: DiskState::Lying, ..Disk::default() });
        }
        Self { machine, invitation }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}:{HTTP_PORT}", self.machine.host.ip())
    }

    pub(crate) fn gateway_address(&self) -> String {
        format!("{}:{QUIC_PORT}", self.machine.name())
    }

    pub(crate) fn peer_address(&self) -> String {
        format!("{}:{PEER_PORT}", self.machine.name())
    }

    pub(crate) fn mqtt_address(&self) -> SocketAddr {
        (self.machine.host.ip(), MQTT_PORT).into()
    }

    /// Waits for the admin token of a node that has founded a cluster or was restored, and returns it.
    pub(crate) fn admin_token(&self) -> String {
        retry("reading the admin token", || std::fs::read_to_string(self.machine.folder().join("admin.token")))
    }

    /// Invites a node to join through this one, in place of the node `replaced` if that is given.
    pub(crate) fn invite(&self, office: &Office, replaced: Option<&str>) -> JoinOptions {
        let body = replaced.map_or(json!({}), |name| json!({ "replace": name }));
        // Retry, because a node can be replaced only once it counts as lost, which takes a few seconds without contact.
        let token = text(&retry("inviting a node", || office.attempt("POST", "nodes:invite", body.clone()))["token"])
            .to_owned();
        JoinOptions { at: self.peer_address(), token }
    }

    /// Wipes the stopped node's disk, and sets the invitation, if any, for its next start.
    pub(crate) fn wipe(&self, invitation: Option<JoinOptions>) {
        std::fs::remove_dir_all(self.machine.folder()).expect("cannot wipe the disk");
        self.set_invitation(invitation);
    }

    pub(crate) fn set_invitation(&self, invitation: Option<JoinOptions>) {
        *self.invitation.lock() = invitation;
    }
}

fn options(
    machine: &Machine,
    plan: &Plan,
    sink_hosts: &[SocketAddr],
    mut join: Option<JoinOptions>,
) -> anyhow::Result<NodeOptions> {
    let address = |port| SocketAddr::from((machine.host.ip(), port));
    // As in `twind serve`, a node that is already a member uses no join token.
    if let Some(join) = join.as_mut().filter(|_| machine.folder().join(MEMBER_FILE).exists()) {
        join.token.clear();
    }

    let mut options = NodeOptions {
        http: address(HTTP_PORT),
        quic: address(QUIC_PORT),
        mqtt: Some(address(MQTT_PORT)),
        peer: Some(PeerOptions { addr: address(PEER_PORT), advertise: None, join }),
        sink_hosts: sink_hosts
            .iter()
            .map(|host| host.to_string().parse())
            .collect::<Result<_, _>>()
            .map_err(anyhow::Error::msg)?,
        delivery_speedup: Some(plan.delivery_speedup),
        skips_loss_checks: !plan.has_loss_checks,
        runner: RunnerCommand::on_thread(),
        ..NodeOptions::local(machine.folder())
    };

    if (plan.lacks_flags)(machine.name()) {
        options.mqtt = None;
        options.sink_hosts.clear();
    }

    options.cluster.node_name = Some(machine.name().to_owned());
    options.cluster.zone = (plan.zone_of)(machine.name()).map(str::parse).transpose()?;
    options.cluster.controller_speedup = plan.controller_speedup;
    plan.knobs.apply_to(&mut options);

    options.cluster.planted = match plan.bug {
        #[cfg(debug_assertions)]
        Some(Bug::AckBeforeCommit) => Some(PlantedBug::AckBeforeCommit),
        #[cfg(debug_assertions)]
        Some(Bug::ReadWithoutProof) => Some(PlantedBug::ReadWithoutProof),
        #[cfg(not(debug_assertions))]
        Some(Bug::AckBeforeCommit | Bug::ReadWithoutProof) => anyhow::bail!("this bug needs `--profile simulation`"),
        Some(Bug::LyingDisk) | None => None::<PlantedBug>,
    };

    Ok(options)
}
