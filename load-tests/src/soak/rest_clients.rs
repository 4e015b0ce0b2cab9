//! Back-office clients, which open connections, create, change, read and delete twins, and disconnect, sometimes in the
//! middle of a request.

use std::collections::VecDeque;
use std::io::Write as _;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use rand::RngExt as _;
use serde_json::json;
use tokio::task::JoinSet;
use twin_node_harness::http::Request;

use super::shared_state::{SoakContext, SoakCounters, between_ms};
use crate::rest::NodeRestClient;
use crate::stage::SITE;

/// Number of concurrent clients, each on its own thread.
const CLIENTS: u32 = 3;
/// Number of requests after which a client closes its connections.
const REQUESTS: u32 = 40;
/// Range of the pause between two requests, in milliseconds.
const PAUSE_MS: (u64, u64) = (5, 25);
/// After one in this many rounds of `REQUESTS` requests, on average, a client also aborts a request midway.
const BREAKS_OFF_OF: u32 = 5;
/// Twins that a client keeps before it deletes its oldest one.
const OWN_MAX: usize = 300;

/// Spawns the clients, which run until the soak ends.
pub(super) fn spawn(scene: &Arc<SoakContext>, tasks: &mut JoinSet<anyhow::Result<()>>) {
    for number in 0..CLIENTS {
        let scene = Arc::clone(scene);
        tasks.spawn_blocking(move || {
            BackOfficeClient { scene: &scene, number, made: 0, own: VecDeque::new() }.run();
            Ok(())
        });
    }
}

struct BackOfficeClient<'a> {
    scene: &'a SoakContext,
    number: u32,
    made: u64,
    own: VecDeque<String>,
}

impl BackOfficeClient<'_> {
    fn run(mut self) {
        while !self.scene.is_over() {
            let rest = self.scene.rest.anew();
            SoakCounters::add(&self.scene.tally.clients, 1);
            for _ in 0..REQUESTS {
                self.request(&rest);
                if self.scene.rest_a_while(between_ms(PAUSE_MS.0, PAUSE_MS.1)) {
                    return;
                }
            }
            if rand::rng().random_range(0..BREAKS_OFF_OF) == 0 {
                self.break_off();
            }
        }
    }

    fn request(&mut self, rest: &NodeRestClient) {
        let mut random = rand::rng();
        let price = json!({ "desired": { "price": random.random_range(1..1000), "page": random.random_range(0..4) } });

        match random.random_range(0..10) {
            0 => self.make(rest),
            1..4 => {
                let twin = self.scene.some_registered();
                self.send(rest, Method::PATCH, &format!("/api/v1/twins/{twin}"), Some(price), None);
            }
            // Change the twin of a gateway's device, so that the node must deliver the change. Use an idempotency key.
            4 | 5 => {
                let Some(twin) = self.scene.some_device() else { return };
                let key = format!("soak-{}", random.random::<u64>());
                self.send(rest, Method::PATCH, &format!("/api/v1/twins/{twin}"), Some(price), Some(&key));
            }
            6 => {
                let Some(twin) = self.scene.some_device() else { return };
                self.send(rest, Method::GET, &format!("/api/v1/twins/{twin}/reported"), None, None);
            }
            7 => {
                self.send(rest, Method::GET, &format!("/api/v1/twins?site={SITE}&limit=20"), None, None);
            }
            _ => {
                let twin = self.scene.some_registered();
                self.send(rest, Method::GET, &format!("/api/v1/twins/{twin}"), None, None);
            }
        }
    }

    /// Creates a twin, and deletes the client's oldest twin if it has more than `OWN_MAX`.
    fn make(&mut self, rest: &NodeRestClient) {
        let twin = format!("made-{}-{}", self.number, self.made);
        self.made += 1;
        let body = json!({ "site": SITE, "tags": { "aisle": self.made % 40 }, "desired": { "price": 1.99 } });
        if self.send(rest, Method::PUT, &format!("/api/v1/twins/{twin}"), Some(body), None) {
            SoakCounters::add(&self.scene.tally.twins_made, 1);
            self.own.push_back(twin);
        }
        if self.own.len() > OWN_MAX
            && let Some(twin) = self.own.pop_front()
            && self.send(rest, Method::DELETE, &format!("/api/v1/twins/{twin}"), None, None)
        {
            SoakCounters::add(&self.scene.tally.twins_deleted, 1);
        }
    }

    /// Sends a request, and returns whether it succeeded. Refusals are expected: twins come and go, and a node may be
    /// busy.
    fn send(
        &self,
        rest: &NodeRestClient,
        method: Method,
        path: &str,
        body: Option<serde_json::Value>,
        key: Option<&str>,
    ) -> bool {
        let tally = &self.scene.tally;
        SoakCounters::add(&tally.requests, 1);
        match rest.send(method.clone(), path, body.as_ref(), key) {
            Ok(200..300) => return true,
            Ok(404 | 429 | 503) => SoakCounters::add(&tally.refused, 1),
            Ok(status) => tally.unexpected(|| format!("{method} {path}: {status}")),
            Err(error) => tally.unexpected(|| format!("{method} {path}: {error:#}")),
        }
        false
    }

    /// Sends part of a request, and closes the connection.
    fn break_off(&self) {
        let request = Request::to_host(self.scene.http, "PUT /api/v1/twins/broken-off").bearer(self.scene.rest.token());
        let request = request.header("Content-Type", "application/json").header("Content-Length", 4000).keep_alive();
        if let Ok(mut stream) = TcpStream::connect_timeout(&self.scene.http, Duration::from_secs(5))
            && stream.write_all(&[&request.to_bytes()[..], br#"{"tags": {"#].concat()).is_ok()
        {
            SoakCounters::add(&self.scene.tally.broken_off, 1);
        }
    }
}
