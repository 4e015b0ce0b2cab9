//! The test fixture: one node, and a site whose gateways share an uplink.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinSet;
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Lan, Options};
use twin_testkit::{AheadClock, wait_for};

use crate::process::Twind;
use crate::raw_gateway::{credentials, quic_addr};

pub const TIMEOUT: Duration = Duration::from_secs(120);

/// A node, and gateways `g1`, `g2` and so on, each with one device: `d1`, `d2` and so on.
pub struct UplinkSite {
    pub node: Twind,
    pub gateways: Vec<Gateway>,
    /// The options of each gateway, for restarts.
    options: Vec<Options>,
    /// The clock that all gateways share.
    pub clock: Arc<AheadClock>,
    dirs: Vec<TempDir>,
}

pub fn device(gateway: usize) -> TwinId {
    TwinId::new(&format!("d{gateway}")).unwrap()
}

/// Adds a gateway to try as a relay.
pub fn with_neighbour(mut lan: Lan, address: String) -> Lan {
    lan.neighbours.push(address);
    lan
}

/// LAN settings with a separate loopback address for each gateway.
pub fn lan(gateway: usize) -> Lan {
    Lan::new(format!("127.0.0.{}:0", gateway + 1))
}

impl UplinkSite {
    pub fn open(gateways: usize) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let node = Twind::start(dir.path());
        let made = node.request("PUT", "sites/s", Some(json!({"enrolment": "open", "uplink": {"mode": "one"}})));
        assert_eq!(made.0, 201, "{}", made.1);
        let clock = Arc::default();
        let mut store = Self { node, gateways: Vec::new(), options: Vec::new(), clock, dirs: vec![dir] };
        for gateway in 1..=gateways {
            store.add(lan(gateway), None);
        }
        store
    }

    /// Adds and starts the next gateway. If `lan` is given, the gateway joins the store's LAN. `node` overrides the
    /// node address that the gateway connects to.
    pub fn add(&mut self, lan: impl Into<Option<Lan>>, node: Option<SocketAddr>) {
        let number = self.gateways.len() + 1;
        let dir = tempfile::tempdir().unwrap();
        let credentials = credentials(&self.node, "s", &format!("g{number}"));
        let node = node.unwrap_or_else(|| quic_addr(&self.node));
        let mut options = Options::new(node.to_string(), credentials, dir.path());
        options.lan = lan.into();
        options.clock = self.clock.clone();
        self.options.push(options);
        self.dirs.push(dir);
        self.start_gateway();
    }

    /// Starts the next gateway that was added but is not running.
    pub fn start_gateway(&mut self) {
        let gateway = Gateway::open(self.options[self.gateways.len()].clone()).unwrap();
        self.gateways.push(gateway);
        self.gateways.last().unwrap().attach(&device(self.gateways.len())).unwrap();
    }

    /// Stops a gateway gracefully, and restarts it with the same outbox and these LAN settings.
    pub async fn restart(&mut self, gateway: usize, lan: Lan) {
        self.gateways[gateway - 1].shutdown().await;
        let options = &mut self.options[gateway - 1];
        options.lan = Some(lan);
        self.gateways[gateway - 1] = Gateway::open(options.clone()).unwrap();
        self.gateways[gateway - 1].attach(&device(gateway)).unwrap();
    }

    /// Kills the node, and restarts it on the same QUIC address.
    pub fn restart_node(&mut self) {
        let quic = quic_addr(&self.node).to_string();
        self.node.kill_in_place();
        self.node = Twind::start_at(self.dirs[0].path(), &quic, &[]);
    }

    pub fn site(&self) -> Value {
        self.node.request("GET", "sites/s", None).1
    }

    pub async fn until(&self, what: &str, holds: impl FnMut(&Value) -> bool) -> Value {
        wait_for(what, async || self.site(), holds).await
    }

    /// Waits until the site's first problem is `uplink-not-shared`, with a message that contains `text`.
    pub async fn until_problem(&self, text: &str) {
        let problems =
            async || self.node.request("GET", "sites:summary?site=s", None).1["sites"][0]["problems"].clone();
        wait_for(text, problems, |problems| {
            problems[0]["kind"] == "uplink-not-shared" && problems[0]["message"].as_str().unwrap().contains(text)
        })
        .await;
    }

    /// Waits until `connected` gateways are connected, all over one holder's uplink. Returns the holder's number.
    pub async fn wait_for_holder(&self, connected: usize) -> usize {
        let site = self
            .until("one gateway relays the others", |site| {
                let up = site["gateways"].as_array().unwrap().iter().filter(|gateway| gateway["connected"] == true);
                site["uplink"]["connections"] == 1 && up.count() == connected && holder_relays_all_except(site, "")
            })
            .await;
        site["uplink"]["holder"].as_str().unwrap()[1..].parse().unwrap()
    }

    /// Waits until the holder is not `other`, and relays every connected gateway except `other`. Returns the holder's
    /// number.
    pub async fn wait_for_holder_except(&self, other: &str) -> usize {
        let site =
            self.until("one gateway relays the remaining gateways", |site| holder_relays_all_except(site, other)).await;
        site["uplink"]["holder"].as_str().unwrap()[1..].parse().unwrap()
    }

    /// Waits until the site shows `wanted` as the gateway's link.
    pub async fn wait_for_link(&self, gateway: usize, wanted: &Value) {
        let name = format!("g{gateway}");
        let holds = |site: &Value| {
            let gateways = site["gateways"].as_array().unwrap();
            gateways.iter().any(|gateway| gateway["name"] == name && gateway["link"] == *wanted)
        };
        self.until(&format!("the link of {name} is {wanted}"), holds).await;
    }

    /// Asserts that each of the gateway's `count` reports was applied exactly once.
    pub fn assert_reported(&self, gateway: usize, count: u64) {
        let (_, twin) = self.node.request("GET", &format!("twins/d{gateway}"), None);
        let reported = &twin["properties"]["reported"];
        assert_eq!([&reported["n"], &reported["$version"]], [count, count + 1], "{twin}");
    }

    pub async fn report(&self, gateway: usize, number: u64) {
        report(self.gateways[gateway - 1].clone(), device(gateway), number).await;
    }

    /// Sends a report from each of these gateways, and waits for all acks.
    pub async fn all_report(&self, gateways: &[usize], number: u64) {
        let mut reports = JoinSet::new();
        for gateway in gateways {
            reports.spawn(report(self.gateways[gateway - 1].clone(), device(*gateway), number));
        }
        while let Some(report) = reports.join_next().await {
            report.unwrap();
        }
    }
}

/// Reports through a gateway, and waits for the ack.
pub async fn report(gateway: Gateway, device: TwinId, number: u64) {
    let receipt = gateway.report(&device, &json!({"n": number})).await.unwrap();
    tokio::time::timeout(TIMEOUT, receipt.acked()).await.expect("an ack in time").unwrap();
}

/// Whether the holder is not `other`, and all connected gateways except `other` use its uplink.
fn holder_relays_all_except(site: &Value, other: &str) -> bool {
    let Some(holder) = site["uplink"]["holder"].as_str().filter(|holder| *holder != other) else { return false };
    let mut gateways = site["gateways"].as_array().unwrap().iter().filter(|gateway| gateway["connected"] == true);
    gateways.all(|gateway| {
        let name = gateway["name"].as_str().unwrap();
        name == other || name == holder || gateway["link"] == format!("via {holder}")
    })
}
