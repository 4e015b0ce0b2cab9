//! Tests of MQTT devices against a real `twind` process.

mod after_restore;
mod aws;
mod aws_jobs;
mod aws_sessions;
mod azure;
mod azure_by_hand;
mod cells;
mod certificate;
pub mod client;
mod cut_off;
pub mod group_members;
mod hub;
mod hub_answer_sizes;
mod hub_by_hand;
mod imported;
mod jobs;
mod locked_out;
mod mosquitto;
mod node_sdk;
mod odd_messages;
mod one_twin;
mod plain;
mod provisioning;
mod quic;
mod readings;
mod sdk;
pub mod standby;
mod unauthenticated;
mod version5;
mod websocket;
mod x509;

use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicU8, Ordering};

use serde_json::json;
use twin_node_harness::http::Request;
use twin_testkit::blocking::wait_for;
use twin_testkit::ports::free_local;

use crate::process::{Twind, program};
use certificate::Certificate;

/// A node with its own loopback address, since Azure's SDK connects only to the standard port.
pub struct Node {
    pub twind: Twind,
    pub host: String,
    dir: std::path::PathBuf,
}

/// Returns a loopback address that neither this process nor a concurrent test process uses.
fn unused_host() -> String {
    static LAST: AtomicU8 = AtomicU8::new(0);
    let (process, number) = (std::process::id(), LAST.fetch_add(1, Ordering::Relaxed));
    format!("127.{}.{}.{}", 1 + process / 250 % 250, process % 250, 1 + number)
}

/// A name for a node's address, which `host_names.js` resolves. Node.js refuses an IP address as a TLS server name.
fn name_of(host: &str) -> String {
    format!("{host}.test")
}

impl Node {
    pub fn start(dir: &Path) -> Self {
        Self::start_at(dir, unused_host(), &[])
    }

    /// Starts a node in a directory of its own.
    pub fn temporary() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut node = Self::start(dir.path());
        node.twind.temporary = Some(dir);
        node
    }

    /// Starts a node with additional flags.
    pub fn start_with(dir: &Path, more: &[&str]) -> Self {
        Self::start_at(dir, unused_host(), more)
    }

    fn start_at(dir: &Path, host: String, more: &[&str]) -> Self {
        let addr = format!("{host}:8883");
        let name = name_of(&host);
        let flags = [more, &["--mqtt", &addr, "--tls-name", &host, "--tls-name", &name]].concat();
        let twind = Twind::start_program(program(), dir, &free_local().to_string(), &flags, Stdio::null());
        Self { twind, host, dir: dir.to_owned() }
    }

    /// Kills the node and restarts it with the same address and directory.
    pub fn kill_and_start(self) -> Self {
        let Self { mut twind, host, dir } = self;
        twind.kill_in_place();
        let mut node = Self::start_at(&dir, host, &[]);
        node.twind.temporary = twind.temporary;
        node
    }

    /// Registers a device and returns its key.
    pub fn register(&self, device: &str) -> String {
        let body = self.twind.expect(200, "POST", "sites/default/mqtt-devices", Some(json!({ "id": device })));
        body["key"].as_str().unwrap().to_owned()
    }

    /// Registers a device by its certificate.
    pub fn register_x509(&self, device: &str, certificate: &Certificate) {
        let body = json!({ "id": device, "certificate": certificate.pem });
        let (status, body) = self.twind.request("POST", "sites/default/mqtt-devices", Some(body));
        assert_eq!((status, body.get("key")), (200, None), "{body}");
    }

    /// Grants a certificate access to a thing, or to all things of the site. Returns the certificate's SHA-256.
    pub fn grant_thing_access(&self, thing: &str, certificate: &Certificate, all_things: bool) -> String {
        let body = json!({ "id": thing, "certificate": certificate.pem, "allThings": all_things });
        let body = self.twind.expect(200, "POST", "sites/default/aws-things", Some(body));
        body["certificateSha256"].as_str().unwrap().to_owned()
    }

    /// Imports documents as NDJSON with this token, and returns one result per document.
    pub fn import(&self, token: &str, documents: &[serde_json::Value]) -> Vec<serde_json::Value> {
        let lines: Vec<String> = documents.iter().map(serde_json::Value::to_string).collect();
        let answer = self
            .twind
            .send(Request::api("POST", "imports", token).typed_body("application/x-ndjson", lines.join("\n")));
        let results = answer.json_lines();
        assert_eq!(results.len(), documents.len(), "{answer:?}");
        results
    }

    /// The security entries of the audit log, newest first.
    pub fn security(&self) -> String {
        self.twind.expect(200, "GET", "audit?kind=security", None).to_string()
    }

    pub fn twin(&self, device: &str) -> serde_json::Value {
        self.twind.expect(200, "GET", &format!("twins/{device}"), None)
    }

    pub fn reported(&self, device: &str) -> serde_json::Value {
        self.twin(device)["properties"]["reported"].take()
    }

    pub fn desire(&self, device: &str, patch: serde_json::Value) {
        self.twind.expect(200, "PATCH", &format!("twins/{device}"), Some(json!({ "desired": patch })));
    }

    /// Waits until the security audit log contains this text. Responses do not wait for security entries to be
    /// written.
    pub fn wait_for_audit(&self, what: &str) {
        let read = || self.twind.request("GET", "audit?kind=security", None).1.to_string();
        wait_for(what, read, |audit| audit.contains(what));
    }

    /// Subscribes to the node's event stream, from now on.
    pub fn events(&self) -> impl Iterator<Item = serde_json::Value> + use<> {
        self.twind.events()
    }

    pub fn ca_file(&self) -> std::path::PathBuf {
        self.dir.join("ca.pem")
    }
}
