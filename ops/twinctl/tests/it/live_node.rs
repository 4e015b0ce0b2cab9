//! A node in the test's process, with an operator who has its admin token.

use std::fs;

use serde_json::Value;
use twin_node::NodeOptions;
use twin_node_harness::http::Client;
use twin_node_harness::{BlockingNode, client_of};

use crate::twinctl::{Operator, Ran};

pub(crate) struct LiveNode {
    node: BlockingNode,
    pub(crate) operator: Operator,
}

impl LiveNode {
    pub(crate) fn start() -> Self {
        Self::start_with(|options| options)
    }

    pub(crate) fn start_with(change: impl FnOnce(NodeOptions) -> NodeOptions) -> Self {
        let operator = Operator::new();
        let node = BlockingNode::start(change(NodeOptions::local(operator.path("data"))));
        fs::write(operator.path("admin.token"), node.admin_token()).unwrap();
        Self { node, operator }
    }

    pub(crate) fn run(&self, words: &str) -> Ran {
        self.operator.run(self.node.http_url(), &words.split(' ').collect::<Vec<_>>())
    }

    /// Runs `words`, split at spaces, as a command. Asserts that it succeeds, and returns its standard output.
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

    /// Posts to a resource below `/api/v1/`.
    pub(crate) fn post(&self, path: &str, body: Value) -> Value {
        client_of(&self.node).post(path, body).expect(200).json()
    }

    /// Replaces a resource below `/api/v1/`.
    pub(crate) fn put(&self, path: &str, body: Value) {
        client_of(&self.node).put(path, body).expect(200);
    }

    /// Patches a resource below `/api/v1/`.
    pub(crate) fn patch(&self, path: &str, body: Value) {
        client_of(&self.node).patch(path, body).expect(200);
    }

    pub(crate) fn client(&self) -> Client {
        client_of(&self.node)
    }

    pub(crate) fn url(&self) -> &str {
        self.node.http_url()
    }

    /// Reads a resource below `/api/v1/`.
    pub(crate) fn read(&self, path: &str) -> Value {
        client_of(&self.node).get(path).expect(200).json()
    }
}
