//! The back office: `twin-client` over the nodes' REST API.

use std::time::Duration;

use serde_json::Value;
use twin_client::{ApiPath, Client, Error, Method, Options, Request, Response};

use crate::json::items;
use crate::ledger::retry;
use crate::testbed::pick;

/// Timeout for establishing a connection.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for receiving a response.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A client that sends each attempt to a random node. Paths are relative to `/api/v1/`, and a `null` body means no
/// body.
#[derive(Clone, Debug)]
pub struct Office {
    nodes: Vec<Client>,
}

impl Office {
    /// Creates an office for the nodes at these URLs.
    pub fn new(urls: &[String], token: &str) -> Self {
        let client = |url: &String| {
            let mut options = Options::new(url.parse().expect("a node's URL is valid"), token);
            options.retry_for = Duration::ZERO;
            options.connect_timeout = CONNECT_TIMEOUT;
            options.answer_timeout = RESPONSE_TIMEOUT;
            Client::new(options).expect("a node's token is valid")
        };
        Self { nodes: urls.iter().map(client).collect() }
    }

    /// Returns an office that uses only the node with this index.
    pub fn at(&self, node: usize) -> Self {
        Self { nodes: vec![self.nodes[node].clone()] }
    }

    /// Returns an office whose writes accept these losses.
    pub(crate) fn discarding(&self, kinds: &str) -> Self {
        Self { nodes: self.nodes.iter().map(|node| node.discarding(kinds)).collect() }
    }

    pub(crate) fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Returns a client with its own connections, which uses one node until that node fails.
    pub fn client(&self) -> Client {
        let urls: Vec<&str> = self.nodes.iter().map(Client::current_url).collect();
        self.nodes[0].with_own_connections().at(urls.join(",").parse().expect("the nodes' URLs are valid"))
    }

    /// Sends a prebuilt request once.
    pub fn send(&self, request: &Request) -> Result<Response, Error> {
        pick(&self.nodes).send(request)
    }

    /// Sends a request once.
    pub fn attempt(&self, method: &str, path: &str, body: Value) -> Result<Value, Error> {
        let request = Request::new(Method::from_bytes(method.as_bytes()).expect("a method"), ApiPath::new(path));
        let response = self.send(&if body.is_null() { request } else { request.json(body) })?;
        if response.body.is_empty() { Ok(Value::Null) } else { response.json() }
    }

    /// Sends a request once. Returns `None` on a transient error, and fails the run on a permanent error.
    #[track_caller]
    pub(crate) fn try_once(&self, method: &str, path: &str, body: Value) -> Option<Value> {
        let result = self.attempt(method, path, body);
        assert!(result.as_ref().err().is_none_or(is_transient), "{method} {path} was refused: {result:?}");
        result.ok()
    }

    /// Retries a request until it succeeds or fails permanently.
    #[track_caller]
    pub fn call(&self, method: &str, path: &str, body: Value) -> Result<Value, Error> {
        retry(&format!("{method} {path}"), || match self.attempt(method, path, body.clone()) {
            Err(error) if is_transient(&error) => Err(error),
            result => Ok(result),
        })
    }

    /// Retries a request until it succeeds. Fails the run on a permanent error.
    #[track_caller]
    pub fn must(&self, method: &str, path: &str, body: Value) -> Value {
        match self.call(method, path, body) {
            Ok(value) => value,
            Err(error) => panic!("{method} {path} was refused: {error:?}"),
        }
    }

    /// Reads a resource that must exist.
    #[track_caller]
    pub fn get(&self, path: &str) -> Value {
        self.must("GET", path, Value::Null)
    }

    /// Creates or replaces a resource.
    #[track_caller]
    pub fn put(&self, path: &str, body: Value) -> Value {
        self.must("PUT", path, body)
    }

    /// Returns the rows of a query.
    #[track_caller]
    pub(crate) fn query(&self, query: &str) -> Vec<Value> {
        items(&self.must("POST", "query", serde_json::json!({ "query": query }))["items"]).to_vec()
    }
}

/// Returns true if the error is transient, and so may be the result of an injected fault.
pub fn is_transient(error: &Error) -> bool {
    error.problem().is_none_or(|problem| matches!(problem.status, 408 | 429 | 500..))
}
