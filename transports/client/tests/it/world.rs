//! A test node in a temporary directory. It runs on its own runtime, because the client is blocking.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;
use tempfile::TempDir;
use twin_client::{Client, Options, Update};
use twin_node::NodeOptions;
use twin_node_harness::BlockingNode;

/// The timeout for a test step, reached only if something is broken.
pub const TIMEOUT: Duration = Duration::from_secs(120);

pub struct TestNode {
    pub node: BlockingNode,
    pub dir: TempDir,
}

impl TestNode {
    pub fn start() -> Self {
        Self::listening("127.0.0.1:0")
    }

    pub fn listening(http: &str) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), http)
    }

    fn start_in(dir: TempDir, http: &str) -> Self {
        let options = NodeOptions { http: http.parse().unwrap(), ..NodeOptions::local(dir.path().join("data")) };
        Self { node: BlockingNode::start(options), dir }
    }

    /// Restarts the node on another port.
    pub fn restart(self) -> Self {
        drop(self.node);
        Self::start_in(self.dir, "127.0.0.1:0")
    }

    pub fn address(&self) -> SocketAddr {
        self.node.http_url().split_once("://").unwrap().1.parse().unwrap()
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join("data").join(name)
    }

    pub fn options(&self, urls: &str) -> Options {
        let mut options = Options::new(urls.parse().unwrap(), self.node.admin_token());
        options.retry_for = TIMEOUT;
        options.connect_timeout = TIMEOUT;
        options.answer_timeout = TIMEOUT;
        options
    }

    /// Returns a client that connects directly to the node.
    pub fn client(&self) -> Client {
        self.client_at(self.node.http_url())
    }

    pub fn client_at(&self, urls: &str) -> Client {
        Client::new(self.options(urls)).unwrap()
    }

    /// Registers twins with the price 1.
    pub fn register(&self, ids: &[&str]) {
        for id in ids {
            self.client().put_twin(id, None, &price(1)).unwrap();
        }
    }
}

pub fn price(price: u64) -> Update {
    Update::desired(json!({ "price": price }))
}
