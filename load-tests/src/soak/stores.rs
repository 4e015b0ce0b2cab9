//! Gateways that use the SDK. In each visit, a gateway connects, attaches its devices, reports, applies desired
//! changes, and disconnects.
//!
//! Reports are due at a fixed rate, regardless of which gateways are connected. Due reports go to the connected
//! gateways in turn, up to [`BATCH`] in a call. A gateway with a full queue accepts no more, and skipped reports are
//! counted. One visit in [`NEW_NAME_OF`] is a gateway's last: the gateway is deleted with its twins, and replaced by a
//! new gateway with new devices.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use http::Method;
use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use twin_core::ids::TwinId;
use twin_gateway::{Credentials, Gateway, NotAcked, Options, Report};

use super::shared_state::{SoakContext, SoakCounters, between_ms};
use crate::plan::BATCH;
use crate::stage::SITE;

/// Range of a visit's duration, in milliseconds.
const VISIT_MS: (u64, u64) = (20_000, 60_000);
/// Range of the pause between two visits of a gateway, in milliseconds.
const AWAY_MS: (u64, u64) = (300, 3_000);
/// After one in this many visits, a gateway is replaced by a gateway with a new name, provided that its outbox is
/// empty.
const NEW_NAME_OF: u32 = 4;
/// Interval at which due reports are handed out.
const TICK: Duration = Duration::from_millis(5);
/// Limits on a gateway's queued calls, and on its calls in flight.
const WAITING_MAX: usize = 64;
const UNDER_WAY_MAX: usize = 32;
/// Timeout for attaching a gateway's devices.
const PATIENCE: Duration = Duration::from_secs(120);

/// A number of reports that are due, and the time at which they were meant to be sent.
struct DueReports {
    count: usize,
    intended: Instant,
}

/// The sender through which a gateway gets its due reports; `None` while the gateway is not ready to report.
type DueReportChannel = Mutex<Option<mpsc::Sender<DueReports>>>;

/// Spawns a task for each gateway slot, and the pacer. They run until the soak ends.
pub(super) fn spawn(scene: &Arc<SoakContext>, rate_per_s: f64, tasks: &mut JoinSet<anyhow::Result<()>>) {
    let places: Arc<Vec<DueReportChannel>> =
        Arc::new(scene.prefixes.iter().map(|_| DueReportChannel::default()).collect());
    for number in 0..places.len() {
        let store = GatewaySlot { scene: Arc::clone(scene), places: Arc::clone(&places), number, generation: 0 };
        tasks.spawn(store.run());
    }
    tasks.spawn(pace(Arc::clone(scene), places, rate_per_s));
}

/// Distributes due reports among the connected gateways.
async fn pace(scene: Arc<SoakContext>, places: Arc<Vec<DueReportChannel>>, rate_per_s: f64) -> anyhow::Result<()> {
    let begun = Instant::now();
    let mut given = 0_u64;
    let mut turn = 0;
    while !scene.pause(TICK).await {
        let due = (begun.elapsed().as_secs_f64() * rate_per_s) as u64;
        SoakCounters::add(&scene.tally.due, due - given);
        while given < due {
            let count = (due - given).min(u64::from(BATCH));
            let intended = begun + Duration::from_secs_f64(given as f64 / rate_per_s);
            let mut present = (0..places.len()).map(|ahead| (turn + ahead) % places.len());
            let taker = present.find_map(|at| Some((at, places[at].lock().clone()?)));
            let taken = taker.is_some_and(|(at, sender)| {
                turn = at + 1;
                sender.try_send(DueReports { count: count as usize, intended }).is_ok()
            });
            if !taken {
                SoakCounters::add(&scene.tally.skipped, count);
            }
            given += count;
        }
    }
    Ok(())
}

/// A position in the fleet, held by one gateway at a time. A replacement takes over the slot of the retired gateway.
struct GatewaySlot {
    scene: Arc<SoakContext>,
    places: Arc<Vec<DueReportChannel>>,
    number: usize,
    generation: u32,
}

/// The state of a gateway that persists between its visits.
struct IntermittentGateway {
    credentials: Credentials,
    name: String,
    outbox: PathBuf,
    devices: Vec<TwinId>,
    next: usize,
}

impl GatewaySlot {
    async fn run(mut self) -> anyhow::Result<()> {
        // Stagger the gateways' first visits.
        let mut is_over = self.scene.pause(Duration::from_millis(50 * self.number as u64)).await;
        let mut visitor = self.new_name().await?;
        while !is_over {
            let is_empty = self.visit(&mut visitor).await.with_context(|| format!("gateway {}", visitor.name))?;
            is_over = self.scene.pause(between_ms(AWAY_MS.0, AWAY_MS.1)).await;
            if !is_over && is_empty && rand::rng().random_range(0..NEW_NAME_OF) == 0 {
                let left = std::mem::replace(&mut visitor, self.new_name().await?);
                let scene = Arc::clone(&self.scene);
                tokio::task::spawn_blocking(move || delete(&scene, left));
            }
        }
        Ok(())
    }

    async fn new_name(&mut self) -> anyhow::Result<IntermittentGateway> {
        self.generation += 1;
        if self.generation > 1 {
            SoakCounters::add(&self.scene.tally.new_names, 1);
        }
        let name = format!("soak-{}-{}", self.number, self.generation);
        let prefix = format!("{name}-");
        let devices = (0..self.scene.devices)
            .map(|device| TwinId::new(&format!("{prefix}{device}")))
            .collect::<Result<_, _>>()?;
        let file = self.scene.dir.join(format!("{name}.json"));
        let rest = self.scene.rest.clone();
        let asked = name.clone();
        let to = file.clone();
        tokio::task::spawn_blocking(move || rest.add_gateway(SITE, &asked, &to)).await??;
        let credentials = Credentials::load(&file).context("credentials")?;
        std::fs::remove_file(file)?;
        *self.scene.prefixes[self.number].lock() = prefix;
        Ok(IntermittentGateway { credentials, outbox: self.scene.dir.join(&name), name, devices, next: 0 })
    }

    /// Runs one visit of a gateway. Returns true if the gateway's outbox is empty afterwards.
    async fn visit(&self, visitor: &mut IntermittentGateway) -> anyhow::Result<bool> {
        let scene = &self.scene;
        let mut options = Options::new(scene.quic.to_string(), visitor.credentials.clone(), &visitor.outbox);
        options.wait_at_cap = true;
        let gateway = Gateway::open(options)?;
        for device in &visitor.devices {
            gateway.attach(device)?;
        }

        let is_first = visitor.next == 0;
        let begun = Instant::now();
        while gateway.status().attached < visitor.devices.len() as u64 {
            if begun.elapsed() > PATIENCE {
                bail!("not attached after {PATIENCE:?}: {:?}", gateway.status());
            }
            if scene.pause(Duration::from_millis(10)).await {
                break;
            }
        }

        SoakCounters::add(&scene.tally.visits, 1);
        if is_first {
            SoakCounters::add(&scene.tally.twins_made, visitor.devices.len() as u64);
        }

        let taking_over = tokio::spawn(take_over(Arc::clone(scene), gateway.clone()));
        let (sender, mut receiver) = mpsc::channel(WAITING_MAX);
        *self.places[self.number].lock() = Some(sender);
        let until = tokio::time::Instant::now() + between_ms(VISIT_MS.0, VISIT_MS.1);
        let under_way = Arc::new(Semaphore::new(UNDER_WAY_MAX));
        loop {
            tokio::select! {
                due = receiver.recv() => match due {
                    Some(due) => visitor.report(scene, &gateway, due, &under_way).await?,
                    None => break,
                },
                () = tokio::time::sleep_until(until) => break,
                () = scene.ended() => break,
            }
        }

        *self.places[self.number].lock() = None;
        // Send the reports that are already queued.
        while let Some(due) = receiver.recv().await {
            visitor.report(scene, &gateway, due, &under_way).await?;
        }

        let is_empty = gateway.shutdown().await;
        let dead = gateway.dead_letters();
        if let Some(first) = dead.first() {
            scene.tally.unexpected(|| format!("{}: {} dead letters: {first:?}", visitor.name, dead.len()));
        }
        taking_over.await?;
        Ok(is_empty)
    }
}

impl IntermittentGateway {
    async fn report(
        &mut self,
        scene: &Arc<SoakContext>,
        gateway: &Gateway,
        due: DueReports,
        under_way: &Arc<Semaphore>,
    ) -> anyhow::Result<()> {
        let permit = Arc::clone(under_way).acquire_owned().await?;

        let reports = (self.next..self.next + due.count).map(|number| {
            let device = self.devices[number % self.devices.len()].clone();
            // Use a different document on each pass over the devices.
            Report::new(device, scene.documents.value((number + number / self.devices.len()) as u64))
        });
        let reports = reports.collect();
        self.next += due.count;
        let receipts = gateway.report_all(reports).await?;
        let scene = Arc::clone(scene);

        tokio::spawn(async move {
            match receipts.acked().await {
                Ok(()) => {
                    SoakCounters::add(&scene.tally.acked, due.count as u64);
                    scene.tally.acks.lock().note(due.intended.elapsed(), due.count as u64);
                }
                // The report stays in the outbox, and is sent on the next visit.
                Err(NotAcked::ShutDown) => {}
                Err(error) => scene.tally.unexpected(|| format!("a report: {error}")),
            }
            drop(permit);
        });
        Ok(())
    }
}

/// Acknowledges each desired change as applied.
async fn take_over(scene: Arc<SoakContext>, gateway: Gateway) {
    let desired = gateway.desired();
    loop {
        let changes = desired.recv_many(BATCH as usize).await;
        let count = changes.len() as u64;
        let applied = changes.into_iter().map(|change| (change.twin, change.version));
        // An empty batch means that the gateway has shut down, and an error that it is shutting down.
        if count == 0 || gateway.ack_desired_all(applied).await.is_err() {
            return;
        }
        SoakCounters::add(&scene.tally.applied, count);
    }
}

/// Deletes a retired gateway and its twins.
fn delete(scene: &SoakContext, visitor: IntermittentGateway) {
    let rest = scene.rest.anew();
    let path = format!("/api/v1/sites/{SITE}/gateways/{}", visitor.name);
    let expect = |path: String| match rest.send(Method::DELETE, &path, None, None) {
        Ok(200..300) => true,
        // The gateway or twin is already deleted.
        Ok(404) => false,
        Ok(503) => {
            SoakCounters::add(&scene.tally.refused, 1);
            false
        }
        Ok(status) => {
            scene.tally.unexpected(|| format!("DELETE {path}: {status}"));
            false
        }
        Err(error) => {
            scene.tally.unexpected(|| format!("DELETE {path}: {error:#}"));
            false
        }
    };

    expect(path);
    for device in visitor.devices {
        if scene.is_over() {
            return;
        }
        if expect(format!("/api/v1/twins/{device}")) {
            SoakCounters::add(&scene.tally.twins_deleted, 1);
        }
    }

    // Errors do not matter: the whole scratch directory is removed at the end.
    let _ = std::fs::remove_dir_all(&visitor.outbox);
}
