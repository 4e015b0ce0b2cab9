//! Sets up the rest of the demo's retail chain: the branch stores, and a rollout that waits for the offline branch.
//!
//! The setup runs concurrently with the main store, so that the demo starts at once. Every step is safe to repeat,
//! after a failover or in a later run.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use tokio::task::{JoinSet, spawn_blocking};
use tokio_util::sync::CancellationToken;
use twin_client::{ApiPath, Client, Method, Request, SiteSettings};
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Options, ReportOrigin};
use twin_sim::store::prepare;

use super::SITE;
use super::branch::{Branch, Scene};
use super::catalog::{COFFEE_SKU, FRIDGES, branch_twins, gateway_title, store_title};
use super::history::FridgeHistory;
use super::retry::pause;

const ROLLOUT: &str = "coffee-promotion";
/// Maximum lines per import. Small, because the main store's reports queue behind an import in an unoptimised build.
const IMPORT_LINES_MAX: usize = 20;
/// The last reading in the warm fridge's history. It stays below the limit, since a late reading above it would open a
/// second alarm.
const WARMED_TO_CELSIUS: f64 = 7.5;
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
    /// True unless an earlier run has finished setting up the main store.
    pub(crate) is_new: bool,
    /// The main store's twins that are still to be imported.
    pub(crate) main_store_twins: Arc<[Value]>,
    pub(crate) main_fridges: Vec<(TwinId, Gateway)>,
    pub(crate) seed: u64,
}

impl Chain {
    /// Sets the chain up once the main store's devices are `attached`, and runs its branches until `stop`.
    pub(crate) async fn run(self, attached: CancellationToken, stop: CancellationToken) {
        stop.run_until_cancelled(attached.cancelled()).await;
        if self.is_new {
            stop.run_until_cancelled(self.report_main_history()).await;
        }

        // Start the stores with faults first, so that the console has something to show early.
        let (healthy, troubled): (Vec<_>, Vec<_>) =
            (1..self.stores).partition(|index| self.scene_of(*index) == Scene::Healthy);
        let troubled = self.start_branches(&troubled, &stop).await;

        // Setting up a store mostly waits for the distant node in Frankfurt, so set up three stores concurrently.
        let (one_half, other_half) = healthy.split_at(healthy.len() / 2);
        let (_, one_half, other_half) = tokio::join!(
            self.retry(&stop, Self::set_up_main_store),
            self.start_branches(one_half, &stop),
            self.start_branches(other_half, &stop),
        );

        if self.stores > 1 {
            self.retry(&stop, Self::start_rollout).await;
        }
        self.retry(&stop, |chain| super::firmware::roll_out(&chain.rest)).await;
        for branches in [troubled, one_half, other_half] {
            branches.join_all().await;
        }
    }

    /// Reports a week of readings for each fridge of the main store.
    async fn report_main_history(&self) {
        for (index, ((fridge, gateway), (_, celsius))) in self.main_fridges.iter().zip(FRIDGES).enumerate() {
            let history = FridgeHistory { days: 7, celsius, risen_to: (index == 0).then_some(WARMED_TO_CELSIUS) };
            let week = history.readings(fridge, self.seed.wrapping_add(index as u64));
            let week = week.map(|reading| reading.with_origin(ReportOrigin::History));
            if let Err(error) = gateway.report_observations(week.collect()).await {
                tracing::warn!(%error, "failed to report the history of a fridge of the main store");
            }
        }
    }

    /// Sets branches up one after the other, and returns the tasks that run them.
    async fn start_branches(&self, indexes: &[usize], stop: &CancellationToken) -> JoinSet<()> {
        let mut branches = JoinSet::new();
        for &index in indexes {
            let Some(branch) = self.retry(stop, move |chain| chain.open_branch(index)).await else { break };
            if branch.scene == Scene::Offline {
                // The store must be offline before the rollout starts.
                branch.run(stop.clone()).await;
            } else {
                branches.spawn(branch.run(stop.clone()));
            }
        }
        branches
    }

    fn scene_of(&self, index: usize) -> Scene {
        match index {
            _ if index + 1 == self.stores => Scene::Offline,
            1 => Scene::Unserved,
            2 => Scene::DoorOpen,
            6 => Scene::DeadController,
            8 => Scene::BrokenProbe,
            _ => Scene::Healthy,
        }
    }

    /// Retries a blocking step until it succeeds. Returns `None` if the demo stops first.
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
            stop.run_until_cancelled(pause(RETRY_AFTER)).await;
        }
        None
    }

    fn set_up_main_store(&self) -> anyhow::Result<()> {
        import(&self.rest, &self.main_store_twins)?;

        let gateways = self.rest.site(SITE)?.context("the main store no longer exists")?.gateways;
        for (index, gateway) in gateways.iter().enumerate().filter(|(_, gateway)| gateway.title.is_none()) {
            let path = ApiPath::new("sites").segment(SITE)?.segment("gateways")?.segment(&gateway.name)?;
            let title = json!({"title": gateway_title(index)});
            self.rest.send(&Request::new(Method::PATCH, path).json(title).repeatable())?;
        }
        Ok(())
    }

    fn open_branch(&self, index: usize) -> anyhow::Result<Branch> {
        let id = branch_id(index);
        let mut settings = SiteSettings::default();
        settings.title = Some(store_title(index));
        let site = self.rest.put_site(&id, &settings)?;
        let twins = branch_twins(&id);
        // The gateway is created last, so if it exists, an earlier run has imported the twins. Skip the import then, to
        // keep their prices.
        if site.gateways.is_empty() {
            import(&self.rest, &twins)?;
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

        Ok(Branch {
            gateway,
            fridges,
            scene: self.scene_of(index),
            is_new: site.gateways.is_empty(),
            seed: self.seed.wrapping_add(index as u64),
        })
    }

    /// Starts a change that lowers the price of coffee in a pilot store, then in all stores. The last wave waits for
    /// the offline store.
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

/// Creates or updates twins. Does blocking I/O.
pub(crate) fn import(rest: &Client, twins: &[Value]) -> anyhow::Result<()> {
    for chunk in twins.chunks(IMPORT_LINES_MAX) {
        let lines: Vec<String> = chunk.iter().map(Value::to_string).collect();
        let request =
            Request::new(Method::POST, ApiPath::new("imports")).body("application/x-ndjson", lines.join("\n") + "\n");
        let response = rest.send(&request.repeatable())?;
        let results = serde_json::Deserializer::from_slice(&response.body).into_iter::<Value>().map_while(Result::ok);
        let imported = results.filter(|result| result["status"] == 200 || result["status"] == 201).count();
        ensure!(imported == chunk.len(), "only {imported} of {} twins were imported", chunk.len());
    }
    Ok(())
}

/// Returns a branch's site id. Indexes count from 0, which is the main store, and the numbers in ids count from 1.
fn branch_id(index: usize) -> String {
    format!("store-{:02}", index + 1)
}
