//! Lets nodes with identical settings form a cluster by themselves, as the pods of a StatefulSet must.
//!
//! A node with an empty data directory polls the REST APIs of all nodes. If one of them belongs to a cluster with a
//! leader, the empty node requests an invitation there, replacing any lost node of the same name. Until then its own
//! REST API responds that it is empty.
//!
//! **Invariant:** a cluster is created only by the first node of the list, and only when every node of the same list
//! responds that it is empty. A node that does not respond may have data, so no timeout ever creates a second cluster.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::sync::Arc;

use futures_util::future::join_all;
use twin_api::cluster::{JoinToken, Nodes};
use twin_client::{ApiPath, Client, Method, Request};
use twin_cluster::membership::NODE_NAME_DEFAULT;
use twin_rest::{RestTls, answering};
use twin_storage::StorageBudgets;

use crate::error::NodeError;
use crate::limits::{BOOTSTRAP_REQUEST_TIMEOUT, BOOTSTRAP_RETRY_PAUSE};
use crate::member::MemberError;
use crate::options::{JoinOptions, NodeOptions};
use crate::token::TokenFile;

/// The text between the node's name and its list of URLs in an empty node's response.
const IS_EMPTY: &str = " has no data, and waits for the cluster at ";

/// The settings that all nodes of a self-forming cluster share.
#[derive(Clone, Debug)]
pub struct BootstrapOptions {
    /// The REST address of every node, in the same order on all of them.
    pub urls: Vec<twin_client::Urls>,
    /// The CA of the nodes' REST certificates.
    pub ca: Option<twin_client::Ca>,
    /// An admin token of scope `operate`. A new cluster adopts it as its first token.
    pub token: TokenFile,
}

/// One node's response to a poll.
enum Answer {
    /// The node with this name is empty, and has the same list of URLs.
    Empty(String),
    /// The node belongs to a cluster that has a leader.
    Member(Nodes),
    /// Any other response, or none. Holds the reason.
    Unknown(String),
}

/// Waits until this empty node may join or create the cluster. Returns the node's invitation, or `None` if the node may
/// create the cluster.
pub(crate) async fn wait_for_cluster(
    options: &NodeOptions,
    bootstrap: &BootstrapOptions,
    listener: &TcpListener,
    budgets: Arc<StorageBudgets>,
) -> Result<Option<JoinOptions>, NodeError> {
    let tls = match &options.rest_certificate {
        _ if options.http.ip().is_loopback() => None,
        Some(files) => Some(RestTls { config: Arc::new(files.https_server_config()?), gateways: None }),
        None => return Err(MemberError::NoRestCertificate.into()),
    };
    let clients: Result<Vec<Client>, _> = bootstrap.urls.iter().map(|url| client(bootstrap, url)).collect();
    let clients = clients.map_err(MemberError::ClusterUrls)?;
    let name = options.cluster.node_name.as_deref().unwrap_or(NODE_NAME_DEFAULT);
    let urls: Vec<&str> = clients.iter().map(Client::current_url).collect();
    let state = format!("{IS_EMPTY}{}", urls.join(","));
    Ok(answering(&format!("{name}{state}"), budgets, listener, tls, poll(name, &state, &clients)).await)
}

fn client(bootstrap: &BootstrapOptions, url: &twin_client::Urls) -> Result<Client, twin_client::Error> {
    let mut options = twin_client::Options::new(url.clone(), bootstrap.token.as_str());
    options.ca.clone_from(&bootstrap.ca);
    options.retry_for = std::time::Duration::ZERO;
    options.connect_timeout = BOOTSTRAP_REQUEST_TIMEOUT;
    options.answer_timeout = BOOTSTRAP_REQUEST_TIMEOUT;
    Client::new(options)
}

/// Polls all nodes until this node may join or create the cluster. `state` is the text after the name in an empty
/// node's response.
async fn poll(name: &str, state: &str, clients: &[Client]) -> Option<JoinOptions> {
    let mut logged = Vec::new();
    let mut rounds = tokio::time::interval(BOOTSTRAP_RETRY_PAUSE);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        rounds.tick().await;
        let answers = join_all(clients.iter().map(|client| ask(client, state))).await;
        if may_create(name, &answers) {
            tracing::info!("all nodes are empty: creating the cluster");
            return None;
        }

        let mut reasons = Vec::new();
        for (client, answer) in clients.iter().zip(answers) {
            let reason = match answer {
                Answer::Empty(other) => format!("{other} is empty"),
                Answer::Unknown(reason) => reason,
                Answer::Member(nodes) => match invite(client, name, nodes).await {
                    Ok(invitation) => return Some(invitation),
                    Err(reason) => reason,
                },
            };
            reasons.push(format!("{}: {reason}", client.current_url()));
        }

        if reasons != logged {
            tracing::warn!(
                nodes = reasons.join("; "),
                "waiting for a cluster with a leader, or for all nodes to be empty"
            );
            logged = reasons;
        }
    }
}

/// Returns whether all nodes are empty and this node is first in the list. Distinct node names prove that the addresses
/// reach distinct nodes. A list of one address never qualifies, because that address may be a load balancer.
fn may_create(name: &str, answers: &[Answer]) -> bool {
    let empty: Vec<&str> = answers
        .iter()
        .filter_map(|answer| if let Answer::Empty(name) = answer { Some(name.as_str()) } else { None })
        .collect();
    answers.len() > 1 && empty.iter().collect::<BTreeSet<_>>().len() == answers.len() && empty[0] == name
}

async fn ask(client: &Client, state: &str) -> Answer {
    match send(client, Request::get(ApiPath::new("nodes"))).await {
        Ok(nodes) => Answer::Member(nodes),
        Err(reason) => match reason.strip_suffix(state) {
            Some(name) => Answer::Empty(name.to_owned()),
            None if reason.contains(IS_EMPTY) => Answer::Unknown(format!("its --cluster-urls differ: {reason}")),
            None => Answer::Unknown(reason),
        },
    }
}

/// Requests an invitation, replacing any node of the same name. The cluster refuses to replace a node that still
/// responds.
async fn invite(client: &Client, name: &str, nodes: Nodes) -> Result<JoinOptions, String> {
    let replace = nodes.nodes.iter().any(|node| node.name == name).then_some(name);
    let active = nodes.nodes.into_iter().find(|node| Some(&node.name) == nodes.active.as_ref());
    let at = active.and_then(|node| node.peer).ok_or("the active node has no --peer address")?;
    let request =
        Request::new(Method::POST, ApiPath::new("nodes:invite")).json(serde_json::json!({ "replace": replace }));
    let JoinToken { token, .. } = send(client, request).await?;
    Ok(JoinOptions { at, token })
}

/// Sends a request. On failure, returns the refusal's `detail`, or the reason why there was no response.
async fn send<T: serde::de::DeserializeOwned>(client: &Client, request: Request) -> Result<T, String> {
    let client = client.clone();
    let sent = tokio::task::spawn_blocking(move || client.send(&request)).await.map_err(|error| error.to_string())?;
    let reason = |error: twin_client::Error| match error
        .problem()
        .and_then(|problem| Some((problem.status, problem.detail.clone()?)))
    {
        Some((401 | 403, detail)) => {
            format!("{detail}; put an operate token into --cluster-token-file, and restart this node")
        }
        Some((_, detail)) => detail,
        None => error.to_string(),
    };
    sent.and_then(|response| response.json()).map_err(reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_of_distinct_empty_nodes_creates_the_cluster() {
        let answers = |names: &[&str]| -> Vec<Answer> {
            let answer = |name: &&str| match *name {
                "?" => Answer::Unknown("no response".to_owned()),
                name => Answer::Empty(name.to_owned()),
            };
            names.iter().map(answer).collect()
        };
        assert!(may_create("a", &answers(&["a", "b", "c"])));
        assert!(!may_create("b", &answers(&["a", "b", "c"])));
        for names in [&["a", "b", "?"][..], &["?", "a", "b"], &["a", "b", "b"], &["a"], &[]] {
            assert!(!may_create("a", &answers(names)), "{names:?}");
        }
    }
}
