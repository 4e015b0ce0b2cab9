//! Sets up the chain around the main store: its branches, and a rollout that the offline branch holds up.
//!
//! The setup runs beside the main store, so that the demo starts at once. Every step can be repeated, after a failover or in a later run.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use tokio::task::{JoinSet, spawn_blocking};
use tokio_util::sync::CancellationToken;
use twin_client::{ApiPath, Client, Method, Request, SiteSettings};
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Options, ReportOrigin};
use twin_sim::store::prepare;

use super::branch::{Branch, Scene};
use super::catalog::{COFFEE_SKU, branch_twins, gateway_title, main_store_twins, store_title};
use super::{SITE, history};

const ROLLOUT: &str = "coffee-promotion";
/// Lines of one import: few, because the main store's reports wait behind them in an unoptimised build.
const IMPORT_LINES_MAX: usize = 20;
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The inputs for setting up the chain.
#[derive(Clone)]
pub(crate) struct Chain {
    pub(crate) rest: Client,
    /// The addresses that gateways connect to.
    pub(crate) quic: String,
    /// Holds a folder for each branch, with its credentials and outbox.
    pub(crate) folder: PathBuf,
    /// Number of stores, including the main one.
    pub(crate) stores: usize,
    pub(crate) main_store_devices: usize,
    pub(crate) main_fridge: Option<(TwinId, Gateway)>,
    pub(crate) seed: u64,
}

impl Chain {
    /// Sets the chain up once the main store's devices are `attached`, and runs its branches until `stop`.
    pub(crate) async fn run(self, attached: CancellationToken, stop: CancellationToken) {
        stop.run_until_cancelled(attached.cancelled()).await;
        let mut branches = JoinSet::new();
        if self.retry(&stop, Self::set_up_main_store).await == Some(true)
            && let Some((fridge, gateway)) = &self.main_fridge
        {
            let day = history::day(fridge, false, self.seed).map(|reading| reading.with_origin(ReportOrigin::History));
            if let Some(Err(error)) = stop.run_until_cancelled(gateway.report_observations(day.collect())).await {
                tracing::warn!(%error, "failed to report the history of the main store's fridge");
            }
        }
        for index in 1..self.stores {
            let Some(branch) = self.retry(&stop, move |chain| chain.open_branch(index)).await else { break };
            if branch.scene == Scene::Offline {
                // The store must be offline before the rollout starts.
                branch.run(stop.clone()).await;
            } else {
                branches.spawn(branch.run(stop.clone()));
            }
        }
        if self.stores > 1 {
            self.retry(&stop, Self::start_rollout).await;
        }
        self.retry(&stop, |chain| super::firmware::roll_out(&chain.rest)).await;
        branches.join_all().await;
    }

    /// Repeats a blocking step until it succeeds. `None`: the demo has stopped.
    async fn retry<T: Send + 'static>(
        &self,
        stop: &CancellationToken,
        step: impl Fn(&Self) -> anyhow::Result<T> + Copy + Send + 'static,
    ) -> Option<T> {
        while !stop.is_cancelled() {
            let chain = self.clone();
            match spawn_blocking(move || step(&chain)).await.ok()? {
                Ok(done) => return Some(done),
                Err(error) => tracing::warn!("failed to set up the demo's stores; retrying: {error:#}"),
            }
            stop.run_until_cancelled(tokio::time::sleep_until(tokio::time::Instant::now() + RETRY_AFTER)).await;
        }
        None
    }

    /// Returns whether the store is new.
    fn set_up_main_store(&self) -> anyhow::Result<bool> {
        let gateways = self.rest.site(SITE)?.context("the main store no longer exists")?.gateways;
        // The titles are set last. If a gateway has one, the labels keep the prices of an earlier run.
        let is_new = gateways.iter().all(|gateway| gateway.title.is_none());
        self.import(&main_store_twins(self.main_store_devices, is_new))?;
        for (index, gateway) in gateways.iter().enumerate().filter(|(_, gateway)| gateway.title.is_none()) {
            let path = ApiPath::new("sites").segment(SITE)?.segment("gateways")?.segment(&gateway.name)?;
            let title = json!({"title": gateway_title(index)});
            self.rest.send(&Request::new(Method::PATCH, path).json(title).repeatable())?;
        }
        Ok(is_new)
    }

    fn open_branch(&self, index: usize) -> anyhow::Result<Branch> {
        let id = branch_id(index);
        let settings = SiteSettings { title: Some(store_title(index)), enrolment: None };
        let site = self.rest.put_site(&id, &settings)?;
        let twins = branch_twins(&id);
        // The gateway is created last. If it exists, the twins keep the prices of an earlier run.
        if site.gateways.is_empty() {
            self.import(&twins)?;
        }
        let folder = self.folder.join(&id);
        let credentials = prepare(&self.rest, &site, &folder, 1)?.pop().context("no credentials")?;
        let gateway = Gateway::open(Options::new(self.quic.as_str(), credentials, folder.join("outbox")))?;
        let mut fridges = Vec::new();
        for twin in &twins {
            let device = TwinId::new(twin["id"].as_str().unwrap_or_default())?;
            gateway.attach(&device)?;
            if twin["tags"]["kind"] == "fridge" {
                fridges.push(device);
            }
        }
        let scene = match index {
            _ if index + 1 == self.stores => Scene::Offline,
            1 => Scene::Unserved,
            2 => Scene::DoorOpen,
            6 => Scene::DeadController,
            8 => Scene::BrokenProbe,
            _ => Scene::Healthy,
        };
        Ok(Branch {
            gateway,
            fridges,
            scene,
            is_new: site.gateways.is_empty(),
            seed: self.seed.wrapping_add(index as u64),
        })
    }

    fn import(&self, twins: &[Value]) -> anyhow::Result<()> {
        for chunk in twins.chunks(IMPORT_LINES_MAX) {
            let lines: Vec<String> = chunk.iter().map(Value::to_string).collect();
            let request = Request::new(Method::POST, ApiPath::new("imports"))
                .body("application/x-ndjson", lines.join("\n") + "\n");
            let response = self.rest.send(&request.repeatable())?;
            let results =
                serde_json::Deserializer::from_slice(&response.body).into_iter::<Value>().map_while(Result::ok);
            let imported = results.filter(|result| result["status"] == 200 || result["status"] == 201).count();
            ensure!(imported == chunk.len(), "only {imported} of {} twins were imported", chunk.len());
        }
        Ok(())
    }

    /// Lowers the price of coffee in a pilot store, then in all. The last wave waits for the offline store.
    fn start_rollout(&self) -> anyhow::Result<()> {
        if self.rest.change(ROLLOUT)?.is_none() {
            let plan = json!({
                "id": ROLLOUT, "where": format!("tags.sku = '{COFFEE_SKU}'"), "desired": {"price": 4.99},
                "waves": [{"sites": [branch_id(1)]}, {"percent": 100}], "settle": "P1D",
            });
            self.rest.send(&Request::new(Method::POST, ApiPath::new("changes")).json(plan).repeatable())?;
        }
        Ok(())
    }
}

/// The main store counts as the first.
fn branch_id(index: usize) -> String {
    format!("store-{:02}", index + 1)
}
