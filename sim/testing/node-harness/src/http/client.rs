//! A convenience client for a node's REST API.

use std::net::{SocketAddr, TcpStream};
use std::str::FromStr;
use std::time::Duration;

use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};
use twin_testkit::blocking::wait_for;
use twin_transports::auth::Credentials;

use super::{Events, Incoming, Request, Response, tcp};

/// Timeout of each read. It exists only so that a test fails instead of hanging.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A client that opens a new connection without TLS for each request, and panics if the connection fails.
///
/// Paths that do not begin with `/` are relative to `/api/v1/`.
pub struct Client {
    /// The node's REST address.
    pub addr: SocketAddr,
    /// The bearer token.
    pub token: String,
}

impl Client {
    /// Sends a `GET`.
    pub fn get(&self, path: &str) -> Response {
        self.send("GET", path, &[], None)
    }

    /// Sends a `DELETE`.
    pub fn delete(&self, path: &str) -> Response {
        self.send("DELETE", path, &[], None)
    }

    /// Sends a `PUT`.
    pub fn put(&self, path: &str, body: Value) -> Response {
        self.json("PUT", path, &[], body)
    }

    /// Sends a `PATCH`.
    pub fn patch(&self, path: &str, body: Value) -> Response {
        self.json("PATCH", path, &[], body)
    }

    /// Sends a `POST`.
    pub fn post(&self, path: &str, body: Value) -> Response {
        self.json("POST", path, &[], body)
    }

    /// Sends a request with a JSON body.
    pub fn json(&self, method: &str, path: &str, headers: &[(&str, &str)], body: Value) -> Response {
        let headers = [headers, &[("Content-Type", "application/json")]].concat();
        self.send(method, path, &headers, Some(body.to_string().as_bytes()))
    }

    /// Sends a request with the token.
    pub fn send(&self, method: &str, path: &str, headers: &[(&str, &str)], body: Option<&[u8]>) -> Response {
        self.bare_request(method, path, headers, body).bearer(&self.token).send(self.connect()).unwrap()
    }

    /// Sends a request without the token.
    pub fn send_bare(&self, method: &str, path: &str, headers: &[(&str, &str)], body: Option<&[u8]>) -> Response {
        self.bare_request(method, path, headers, body).send(self.connect()).unwrap()
    }

    /// Polls `path` until the status is 200 and the body satisfies `accept`, and returns the body.
    #[track_caller]
    pub fn wait_for(&self, path: &str, accept: impl Fn(&Value) -> bool) -> Value {
        let read = || {
            let response = self.get(path);
            (response.status, response.json())
        };
        wait_for(path, read, |(status, body)| *status == 200 && accept(body)).1
    }

    /// Returns a client of the same node with another token.
    pub fn with_token(&self, token: &str) -> Self {
        Self { addr: self.addr, token: token.to_owned() }
    }

    /// Creates a token with these settings, and returns a client that uses it.
    #[track_caller]
    pub fn add_token(&self, settings: Value) -> Self {
        self.with_token(self.post("tokens", settings).expect(201).json()["token"].as_str().unwrap())
    }

    /// Adds a gateway to a site, and returns its credentials.
    #[track_caller]
    pub fn add_gateway(&self, site: &str, name: &str) -> Credentials {
        let made = self.post(&format!("sites/{site}/gateways"), json!({ "name": name })).expect(201);
        Credentials::from_json(&made.text()).unwrap()
    }

    /// The text of `/metrics`.
    #[track_caller]
    pub fn metrics(&self) -> String {
        String::from_utf8(self.get("/metrics").expect(200).body).unwrap()
    }

    /// The value of a sample in `/metrics`. `name` includes the labels.
    #[track_caller]
    pub fn metric<T: FromStr>(&self, name: &str) -> T {
        self.get("/metrics").expect(200).metric(name)
    }

    /// A request with the token, for the caller to complete and send.
    pub fn request(&self, method: &str, path: &str) -> Request {
        self.bare_request(method, path, &[], None).bearer(&self.token)
    }

    /// Sends a request on a connection that is kept alive, and reads only the head of the response.
    pub fn open(&self, method: &str, path: &str) -> Incoming<TcpStream> {
        self.request(method, path).keep_alive().open(self.connect()).unwrap()
    }

    /// Opens an event stream.
    pub fn observe(&self, path: &str) -> Events {
        Events::begin(self.open("GET", path))
    }

    /// Opens an event stream on a connection that buffers only a few unread events.
    pub fn observe_narrowly(&self, path: &str) -> Events {
        Events::begin(self.request("GET", path).keep_alive().open(self.connect_with_buffer(4096)).unwrap())
    }

    /// Resumes an event stream after the event with this id.
    pub fn observe_after(&self, path: &str, id: &str) -> Events {
        Events::begin(self.resume(path, id))
    }

    /// Opens an event stream, resuming after the event `id` unless `id` is empty. Returns `None` if the response status
    /// is not 200.
    pub fn try_observe(&self, path: &str, id: &str) -> Option<Events> {
        let incoming = self.resume(path, id);
        (incoming.status == 200).then(|| Events::new(incoming))
    }

    /// Opens a connection.
    pub fn connect(&self) -> TcpStream {
        tcp(self.addr, TIMEOUT).unwrap()
    }

    /// Opens a connection with a receive buffer of this size.
    pub fn connect_with_buffer(&self, size_bytes: usize) -> TcpStream {
        self.connect_with(|socket| socket.set_recv_buffer_size(size_bytes).unwrap())
    }

    /// Opens a connection after `configure` has set the socket's options.
    pub fn connect_with(&self, configure: impl FnOnce(&Socket)) -> TcpStream {
        let socket = Socket::new(Domain::for_address(self.addr), Type::STREAM, None).unwrap();
        configure(&socket);
        socket.connect(&self.addr.into()).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket.into()
    }

    fn resume(&self, path: &str, id: &str) -> Incoming<TcpStream> {
        self.request("GET", path).header("Last-Event-ID", id).keep_alive().open(self.connect()).unwrap()
    }

    fn bare_request(&self, method: &str, path: &str, headers: &[(&str, &str)], body: Option<&[u8]>) -> Request {
        let prefix = if path.starts_with('/') { "" } else { "/api/v1/" };
        let request = Request::to_host(self.addr, format_args!("{method} {prefix}{path}"));
        let request = headers.iter().fold(request, |request, (name, value)| request.header(name, value));
        match body {
            Some(body) => request.body(body),
            None => request,
        }
    }
}
