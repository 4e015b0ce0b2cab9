//! A node in the test's own process.

use std::ops::Deref;

use tokio::runtime::{Builder, Runtime};
use twin_node::{Node, NodeOptions};

use crate::http::Client;

/// Starts a node, and waits until it is ready.
pub async fn start_node(options: NodeOptions) -> Node {
    let node = Node::start(options).await.unwrap();
    node.ready().await;
    node
}

/// Shuts the nodes down, one after the other.
pub async fn shut_down(nodes: impl IntoIterator<Item = Node>) {
    for node in nodes {
        node.shutdown().await;
    }
}

/// Returns a client that uses the node's admin token. The node must listen on loopback.
pub fn client_of(node: &Node) -> Client {
    let addr = node.http_url().strip_prefix("http://").unwrap().parse().unwrap();
    Client { addr, token: node.admin_token().to_owned() }
}

/// A node on a runtime of its own, for synchronous tests. Dropping it shuts the node down.
pub struct BlockingNode {
    node: Option<Node>,
    /// The runtime that the node runs on.
    pub runtime: Runtime,
}

impl BlockingNode {
    /// Starts a node, and waits until it is ready.
    pub fn start(options: NodeOptions) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        Self { node: Some(runtime.block_on(start_node(options))), runtime }
    }
}

impl Deref for BlockingNode {
    type Target = Node;

    fn deref(&self) -> &Node {
        self.node.as_ref().expect("only `drop` takes the node")
    }
}

impl Drop for BlockingNode {
    fn drop(&mut self) {
        if let Some(node) = self.node.take() {
            self.runtime.block_on(node.shutdown());
        }
    }
}
