//! Queries each node of a cluster separately, so that a partitioned node's view is not taken for the cluster's.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::thread;

use twin_api::cluster::{Node, Nodes};
use twin_client::http::StatusCode;
use twin_client::{ApiPath, Problem};

use super::elections::ElectionCounts;
use super::finding::{DoctorFindings, FindingSeverity};
use crate::client::{Client, RawResponse};
use crate::failure::CommandError;
use crate::limits::NODES_MAX;
use crate::probes::ProbeOutcome;

/// The node list from the local replica of a node that knows of no active node.
#[derive(Debug)]
pub(super) struct StaleNodeList {
    pub(super) nodes: Vec<Node>,

    pub(super) staleness_ms: Option<u64>,
}

impl StaleNodeList {
    pub(super) fn read(seen: &RawResponse) -> Option<Self> {
        let Nodes { nodes, .. } = serde_json::from_str(&seen.body).ok()?;
        Some(Self { nodes, staleness_ms: seen.staleness_ms })
    }
}

/// A node's name and REST address, taken from a list of the cluster's nodes.
#[derive(Debug)]
pub(super) struct NodeRestAddress {
    pub(super) name: String,
    pub(super) http: String,
    /// Whether a node of another cluster responds at this address.
    pub(super) is_displaced: bool,
}

/// The outcome of the search for a node that can respond for the whole cluster.
pub(super) enum NodeSearchOutcome {
    /// A node that can respond for the whole cluster, and its node list.
    Speaker(Client, RawResponse),
    /// No node can respond for the whole cluster. Holds the stale node lists of the responding nodes.
    Copies(Vec<StaleNodeList>),
}

/// Returns the first of the given nodes that can respond for the whole cluster, or else the node with the most useful
/// response. Returns `None` if only one node was given, or if no node responds.
pub(super) fn first_speaker(client: &Client) -> Option<Client> {
    // In order of preference: a node that recognises the token, a node that knows of no active node, and a node that
    // refuses the token and may belong to another cluster. Any other server comes last.
    const NEAREST_FIRST: [StatusCode; 3] =
        [StatusCode::FORBIDDEN, StatusCode::SERVICE_UNAVAILABLE, StatusCode::UNAUTHORIZED];

    let given = client.bases().iter().filter(|_| client.bases().len() > 1);
    client.probe(given.clone());
    let mut others = Vec::new();
    for node in given.filter_map(|base| client.at(base).ok()) {
        let Ok(seen) = node.inspect(ApiPath::new("nodes")) else {
            // A node that responded to the probe may have timed out here while waiting for a hung leader.
            if client.probed(node.base()) == Some(ProbeOutcome::Responded) {
                others.push((NEAREST_FIRST.len(), node));
            }
            continue;
        };
        if seen.status == StatusCode::OK {
            if let Some(list) = StaleNodeList::read(&seen) {
                client.probe(list.nodes.iter().filter_map(|node| node.http.as_ref()));
            }
            return Some(node);
        }
        let distance = NEAREST_FIRST.iter().position(|status| *status == seen.status);
        others.push((distance.unwrap_or(NEAREST_FIRST.len()), node));
    }

    others.into_iter().min_by_key(|(distance, _)| *distance).map(|(_, node)| node)
}

/// Searches for a node that can respond for the whole cluster, when the current node of `client` cannot. Tries the
/// other `given` addresses, and those in each responding node's stale node list.
pub(super) fn speaker_beside(client: &Client, given: &[String], copy: StaleNodeList) -> NodeSearchOutcome {
    let mut asked = BTreeSet::from([client.base().to_owned()]);
    let known = copy.nodes.iter().filter_map(|node| node.http.clone());
    let mut addresses: VecDeque<String> = given.iter().cloned().chain(known).collect();
    let mut copies = vec![copy];
    client.probe(addresses.iter().filter(|base| *base != client.base()));

    while let Some(base) = addresses.pop_front() {
        if asked.len() > NODES_MAX || !asked.insert(base.clone()) {
            continue;
        }
        let Ok(node) = client.at(&base) else { continue };
        match node.inspect(ApiPath::new("nodes")) {
            Ok(seen) if seen.status == StatusCode::OK => return NodeSearchOutcome::Speaker(node, seen),
            Ok(seen) if seen.status == StatusCode::SERVICE_UNAVAILABLE => {}
            // The address is unreachable, or is not a node of this cluster.
            _ => continue,
        }
        if let Some(copy) = copy_of(&node) {
            addresses.extend(copy.nodes.iter().filter_map(|node| node.http.clone()));
            client.probe(copy.nodes.iter().filter_map(|node| node.http.as_ref()));
            copies.push(copy);
        }
    }

    NodeSearchOutcome::Copies(copies)
}

/// Returns the addresses in the stale node list of `client`'s node, or none if the list is unavailable.
pub(super) fn known_by_copy(client: &Client) -> Vec<NodeRestAddress> {
    let address = |Node { name, http, .. }| Some(NodeRestAddress { name, http: http?, is_displaced: false });
    copy_of(client).into_iter().flat_map(|copy| copy.nodes).filter_map(address).collect()
}

/// Maps node names to the `given` addresses, excluding the address of `client`. Behind a NAT, the given addresses
/// differ from those that the nodes advertise.
pub(super) fn given_by_name(client: &Client, given: &[String]) -> BTreeMap<String, String> {
    let named = |base: &String| {
        let copy = copy_of(&client.at(base).ok()?)?;
        Some((copy.nodes.into_iter().find(|node| node.started_at.is_some())?.name, base.clone()))
    };
    // Query in parallel, since each node waits for offline nodes before it responds.
    thread::scope(|scope| {
        let others = given.iter().filter(|base| *base != client.base());
        let asked: Vec<_> = others.map(|base| scope.spawn(move || named(base))).collect();
        asked.into_iter().filter_map(|asked| asked.join().ok().flatten()).collect()
    })
}

fn copy_of(node: &Client) -> Option<StaleNodeList> {
    let seen = node.inspect(ApiPath::new("nodes").query("consistency", "stale"));
    seen.ok().filter(|seen| seen.status == StatusCode::OK).as_ref().and_then(StaleNodeList::read)
}

/// Returns whether `/healthz` succeeds at this address.
pub(super) fn runs(client: &Client, base: &str) -> bool {
    let seen = client.at(base).and_then(|node| node.inspect(ApiPath::root("healthz")));
    seen.is_ok_and(|seen| seen.status == StatusCode::OK)
}

/// Checks the clocks and readiness of the other nodes: those at the `given` addresses, and those in `known`, which may
/// be unreachable from here. Adds their election counts to `elections`.
pub(super) fn check_others(
    findings: &mut DoctorFindings,
    client: &Client,
    given: &[String],
    known: Vec<NodeRestAddress>,
    elections: &mut ElectionCounts,
) -> Result<(), CommandError> {
    let mut asked = BTreeSet::from([client.base().to_owned()]);
    client.probe(known.iter().map(|node| &node.http).filter(|base| *base != client.base()));
    let given = given.iter().map(|base| (base.clone(), true));

    for (base, is_given) in given.chain(known.into_iter().map(|node| (node.http, false))) {
        if asked.len() > NODES_MAX || !asked.insert(base.clone()) {
            continue;
        }
        let Ok(node) = client.at(&base) else { continue };
        match node.inspect(ApiPath::root("healthz")) {
            Ok(seen) => super::clock(findings, &format!("{base}: "), &seen)?,
            Err(failure) if is_given => {
                let remedy =
                    "`twinctl node list` shows whether the node is offline or only unreachable from this machine";
                findings.add(FindingSeverity::Warning, "reachable", &failure.to_string(), remedy)?;
                continue;
            }
            Err(_) => continue,
        }

        let Ok(seen) = node.inspect(ApiPath::root("readyz")) else { continue };
        elections.read(&super::metrics(&node));
        if seen.status == StatusCode::OK {
            super::cells::check_stalls(findings, &base, &seen.body)?;
        } else {
            let problem = Problem::read(seen.status.as_u16(), None, seen.body.as_bytes());
            let remedy = super::remedy_for(&problem).unwrap_or(
                "requests to this node fail; check its log. If it cannot reach the active node, check the network between them",
            );
            let detail = problem.detail.unwrap_or_default();
            findings.add(FindingSeverity::Warning, "ready", &format!("{base}: {detail}"), remedy)?;
        }
    }
    Ok(())
}
