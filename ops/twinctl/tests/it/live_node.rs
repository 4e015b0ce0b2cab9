//! A node in the test's process, with an operator who has its admin token.

use std::fs;

use serde_json::Value;
use tokio::runtime::Runtime;
use twin_client::{ApiPath, Client, Options, Request};
use twin_node::{Node, NodeOptions};

use crate::twinctl::{Operator, Ran};

pub(crate) struct LiveNode {
    node: Option<Node>,
    runtime: Runtime,
    pub(crate) operator: Operator,
}

impl LiveNode {
    pub(crate) fn start() -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let operator = Operator::new();
        let node = runtime.block_on(Node::start(NodeOptions::local(operator.path("data")))).unwrap();
        runtime.block_on(node.ready());
        fs::write(operator.path("admin.token"), node.admin_token()).unwrap();
        Self { node: Some(node), runtime, operator }
    }

    fn run(&self, words: &str) -> Ran {
        self.operator.run(self.node.as_ref().unwrap().http_url(), &words.split(' ').collect::<Vec<_>>())
    }

    /// Runs a command whose arguments have no spaces, and returns its standard output.
    #[track_caller]
    pub(crate) fn succeed(&self, words: &str) -> String {
        let ran = self.run(words);
        assert_eq!(ran.code, 0, "{words}: {ran:?}");
        ran.stdout
    }

    /// Runs a command with `--json`, and returns the first document that it prints.
    #[track_caller]
    pub(crate) fn json(&self, words: &str) -> Value {
        serde_json::from_str(self.succeed(&format!("--json {words}")).lines().next().unwrap()).unwrap()
    }

    #[track_caller]
    pub(crate) fn fail(&self, words: &str, code: i32, message: &str) {
        let ran = self.run(words);
        assert!(ran.code == code && ran.stderr.contains(message), "{words}: {ran:?}");
    }

    /// Reads a resource below `/api/v1/`.
    pub(crate) fn read(&self, path: &str) -> Value {
        let node = self.node.as_ref().unwrap();
        let client = Client::new(Options::new(node.http_url().parse().unwrap(), node.admin_token())).unwrap();
        client.send(&Request::get(ApiPath::new(path))).unwrap().json().unwrap()
    }
}

impl Drop for LiveNode {
    fn drop(&mut self) {
        self.runtime.block_on(self.node.take().unwrap().shutdown());
    }
}
