//! Creates the main store and the definitions that the scenes need, before any gateway connects.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use serde_json::{Value, json};
use twin_client::Client;
use twin_gateway::Credentials;
use twin_sim::store::prepare;
use twin_wires::mailbox::Mailbox;

use super::catalog::{main_store_twins, store_title};
use super::cluster::ThreeNodeCluster;
use super::prices::COFFEE_LABEL;
use super::snapshot::put_site;
use super::{SITE, chain, fridge, mail, placement, webhook};

/// The inputs for setting up the main store.
pub(crate) struct Setup {
    pub(crate) rest: Client,
    pub(crate) http_url: String,
    /// Address of the webhook receiver.
    pub(crate) sink_host: String,
    pub(crate) mailbox: Mailbox,
    /// Holds the gateways' credentials.
    pub(crate) folder: PathBuf,
    pub(crate) gateways: u16,
    pub(crate) devices: usize,
    /// The three-node cluster, or `None` in a single-node demo.
    pub(crate) trio: Option<Arc<ThreeNodeCluster>>,
    /// Whether the store starts in the far cell.
    pub(crate) will_move: bool,
}

/// The main store, ready for its gateways.
pub(crate) struct MainStore {
    pub(crate) credentials: Vec<Credentials>,
    /// A sign-in link for the store's manager.
    pub(crate) manager_link: Option<String>,
    /// True unless an earlier run has finished setting up the store.
    pub(crate) is_new: bool,
    /// Whether the warm fridge's alarm is open from an earlier run.
    pub(crate) had_alarm: bool,
    /// The import lines of the twins that no scene needs.
    pub(crate) other_twins: Vec<Value>,
}

impl Setup {
    /// Sets the store up, or continues from an earlier run. Does blocking I/O.
    pub(crate) fn run(&self) -> anyhow::Result<MainStore> {
        let rest = &self.rest;
        let settings = json!({"title": store_title(0), "enrolment": "open", "uplink": {"mode": "one"}});
        put_site(rest, settings).context("failed to create the main store")?;
        let site = rest.site(SITE)?.context("the main store no longer exists")?;

        webhook::define(rest, &self.sink_host).context("failed to create the webhook sink")?;
        fridge::define(rest).context("failed to create the fridge templates")?;
        fridge::define_behaviours(rest).context("failed to create the fridge behaviours")?;
        mail::define(rest, &self.mailbox, &self.http_url).context("failed to create the store manager")?;

        // Setting the gateways' titles is the last step of the main store's setup (in `chain`), so a title means that
        // an earlier run finished that setup. The labels then keep their prices.
        let is_new = site.gateways.iter().all(|gateway| gateway.title.is_none());
        let is_in_scene = |twin: &Value| twin["id"] == COFFEE_LABEL || twin["tags"]["kind"] == "fridge";
        let (in_scenes, other_twins): (Vec<_>, _) =
            main_store_twins(self.devices, is_new).into_iter().partition(is_in_scene);
        chain::import(rest, &in_scenes)?;

        let credentials = prepare(rest, &site, &self.folder, self.gateways)?;
        let had_alarm = fridge::open_alarm(rest)?.is_some();
        let manager_link = mail::manager_link(rest, &self.mailbox);

        // Add the simulated delay and the second cell last: with both in place, storing each definition would take a
        // second.
        if let Some(trio) = &self.trio {
            trio.wires.begin_delay();
            if trio.is_new {
                placement::add_near_cell(rest, self.will_move).context("failed to add a cell")?;
            }
        }
        Ok(MainStore { credentials, manager_link, is_new, had_alarm, other_twins })
    }
}
