//! Polls the cluster's view of the main store.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::watch;
use twin_client::{ApiPath, Client, Method, Request};

use super::SITE;
use super::fridge::{self, FridgeState};

const POLL_PAUSE: Duration = Duration::from_secs(1);

/// The main store, as the cluster sees it.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoreSnapshot {
    /// The warm fridge; `None` until it has reported.
    pub(crate) fridge: Option<FridgeState>,
    /// The gateway that holds the uplink; `None` while no other gateway connects through it.
    pub(crate) proxy: Option<String>,
    /// The store's cell; `None` if the cluster has only one cell.
    pub(crate) cell: Option<String>,
}

/// Reads the main store's site. Does blocking I/O.
pub(crate) fn read_site(rest: &Client) -> anyhow::Result<Value> {
    Ok(rest.send(&Request::get(ApiPath::new("sites").segment(SITE)?))?.json()?)
}

/// Creates the main store's site, or changes some of its settings. Does blocking I/O.
pub(crate) fn put_site(rest: &Client, settings: Value) -> anyhow::Result<()> {
    rest.send(&Request::new(Method::PUT, ApiPath::new("sites").segment(SITE)?).json(settings).repeatable())?;
    Ok(())
}

/// Polls the main store's state on a dedicated thread, until all receivers are dropped. If a request fails, the
/// previous values are kept.
pub(crate) fn follow(rest: Client) -> watch::Receiver<StoreSnapshot> {
    let (sender, receiver) = watch::channel(StoreSnapshot::default());
    std::thread::spawn(move || {
        while !sender.is_closed() {
            if let Some(fridge) = fridge::read(&rest) {
                sender.send_modify(|seen| seen.fridge = Some(fridge));
            }
            if let Ok(site) = read_site(&rest) {
                sender.send_modify(|seen| {
                    seen.proxy = proxy_in_use(&site).map(str::to_owned);
                    seen.cell = site["place"]["cell"].as_str().map(str::to_owned);
                });
            }
            std::thread::sleep(POLL_PAUSE);
        }
    });
    receiver
}

/// Returns the gateway that holds a site's uplink, if another gateway connects through it.
pub(crate) fn proxy_in_use(site: &Value) -> Option<&str> {
    let holder = site["uplink"]["holder"].as_str()?;
    let link = json!(format!("via {holder}"));
    site["gateways"].as_array()?.iter().any(|gateway| gateway["link"] == link).then_some(holder)
}
