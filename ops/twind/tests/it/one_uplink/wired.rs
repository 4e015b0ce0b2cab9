//! A store whose LAN and whose ways to the node can be cut.

use serde_json::Value;
use tokio::time::Instant;
use twin_gateway::Lan;

use super::free_address;
use super::network::Network;
use super::store::{PATIENCE, Store};
use crate::raw_gateway::quic_addr;
use crate::tcp_proxy::WayIn;

/// The store counts as calm once each gateway has this many reports acked under one holder.
const CALM_REPORTS: usize = 20;

/// A store whose gateways reach each other, and each the node, by wires of their own.
pub struct Wired {
    pub store: Store,
    pub lan: Network,
    pub ways: Vec<WayIn>,
    /// So many reports were sent by each gateway.
    pub reports: u64,
}

impl Wired {
    pub async fn open(gateways: usize) -> Self {
        let mut wired = Self { store: Store::open(0), lan: Network::default(), ways: Vec::new(), reports: 0 };
        for gateway in 1..=gateways {
            let address = free_address(&format!("127.0.0.{}", gateway + 1));
            let advertise = Some(wired.lan.wire_to(gateway, address).await.to_string());
            let way = WayIn::to(quic_addr(&wired.store.node));
            way.let_udp_pass();
            wired.store.add(Lan { advertise, ..Lan::new(address.to_string()) }, Some(way.addr));
            wired.ways.push(way);
        }
        wired
    }

    pub fn all(&self) -> Vec<usize> {
        (1..=self.ways.len()).collect()
    }

    pub fn all_but(&self, these: &[usize]) -> Vec<usize> {
        self.all().into_iter().filter(|gateway| !these.contains(gateway)).collect()
    }

    /// Each gateway reports, and is acked.
    pub async fn all_report(&mut self) {
        self.reports += 1;
        self.store.all_report(&self.all(), self.reports).await;
    }

    /// Waits until it is calm under a holder that is none of these, which have links of their own; all others go through it. Gives the holder.
    pub async fn calm(&mut self, apart: &[usize], not: Option<usize>) -> usize {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let settled = |site: &Value| held_by(site, apart).is_some_and(|holder| Some(holder) != not);
            let before = self.store.until("one gateway carries the others", settled).await;
            for _ in 0..CALM_REPORTS {
                self.all_report().await;
            }
            let after = self.store.site();
            if after["uplink"]["epoch"] == before["uplink"]["epoch"] && settled(&after) {
                self.all().into_iter().for_each(|gateway| self.store.reported(gateway, self.reports));
                return held_by(&after, apart).unwrap();
            }
            assert!(Instant::now() < deadline, "the uplink changes all the time: {before:#}, {after:#}");
        }
    }
}

/// The holder, if these have links of their own, and all others go through it.
fn held_by(site: &Value, apart: &[usize]) -> Option<usize> {
    let holder = site["uplink"]["holder"].as_str()?;
    let number = |name: &str| name[1..].parse::<usize>().unwrap();
    let goes_right = |gateway: &Value| {
        let name = gateway["name"].as_str().unwrap();
        let Some(link) = gateway["link"].as_str() else { return false };
        let has_own = name == holder || apart.contains(&number(name));
        if has_own { !link.starts_with("via ") } else { link == format!("via {holder}") }
    };
    let all_right = site["gateways"].as_array().unwrap().iter().all(goes_right);
    (all_right && !apart.contains(&number(holder))).then(|| number(holder))
}
