//! A store whose LAN and routes to the node can be partitioned.

use serde_json::Value;
use tokio::time::Instant;
use twin_gateway::Lan;

use super::free_address;
use super::network::Network;
use super::store::{TIMEOUT, UplinkSite};
use crate::raw_gateway::quic_addr;
use crate::tcp_proxy::NodeProxy;

/// The uplink counts as stable once each gateway has had this many reports acknowledged without a change of holder.
const STABLE_REPORTS: usize = 20;

/// A store in which every route, between gateways and to the node, passes through a relay that the test controls.
pub struct Wired {
    pub store: UplinkSite,
    pub lan: Network,
    pub node_proxies: Vec<NodeProxy>,
    /// The number of reports that each gateway has sent.
    pub reports: u64,
}

impl Wired {
    pub async fn open(gateways: usize) -> Self {
        let mut wired =
            Self { store: UplinkSite::open(0), lan: Network::default(), node_proxies: Vec::new(), reports: 0 };
        for gateway in 1..=gateways {
            let address = free_address(&format!("127.0.0.{}", gateway + 1));
            let advertise = Some(wired.lan.wire_to(gateway, address).await.to_string());
            let node_proxy = NodeProxy::to(quic_addr(&wired.store.node));
            node_proxy.let_udp_pass();
            let mut advertised = Lan::new(address.to_string());
            advertised.advertise = advertise;
            wired.store.add(advertised, Some(node_proxy.addr));
            wired.node_proxies.push(node_proxy);
        }
        wired
    }

    pub fn all(&self) -> Vec<usize> {
        (1..=self.node_proxies.len()).collect()
    }

    pub fn all_but(&self, these: &[usize]) -> Vec<usize> {
        self.all().into_iter().filter(|gateway| !these.contains(gateway)).collect()
    }

    /// Sends the next report from every gateway, and waits for all acks.
    pub async fn all_report(&mut self) {
        self.reports += 1;
        self.store.all_report(&self.all(), self.reports).await;
    }

    /// Waits until the uplink is stable, checks that all reports were applied once, and returns the holder. The
    /// gateways in `apart` must have their own links, and all others must use the holder's link. The holder must be
    /// neither the gateway given by `not` nor a gateway in `apart`.
    pub async fn wait_until_stable(&mut self, apart: &[usize], not: Option<usize>) -> usize {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let settled = |site: &Value| held_by(site, apart).is_some_and(|holder| Some(holder) != not);
            let before = self.store.until("one gateway relays the others", settled).await;
            for _ in 0..STABLE_REPORTS {
                self.all_report().await;
            }
            let after = self.store.site();
            if after["uplink"]["epoch"] == before["uplink"]["epoch"] && settled(&after) {
                self.all().into_iter().for_each(|gateway| self.store.assert_reported(gateway, self.reports));
                return held_by(&after, apart).unwrap();
            }
            assert!(Instant::now() < deadline, "the uplink never stabilised: {before:#}, {after:#}");
        }
    }
}

/// Returns the holder's number if all of these hold: the holder is not in `apart`, the gateways in `apart` have their
/// own links, and all other gateways use the holder's link.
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
