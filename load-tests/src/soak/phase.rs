//! One phase of a soak: a fresh node with all its clients.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::ageing::age;
use super::samples::{ResourceSampler, ResourceSamples, SampledQuantity};
use super::shared_state::{SoakContext, SoakCounters};
use super::{batches, observers, rest_clients, stores, transient_gateways};
use crate::bench::BenchmarkContext;
use crate::cli::SoakArgs;
use crate::document::ReportDocuments;
use crate::measure::{CpuTimeMeter, CpuUse};
use crate::node::LEAK;
use crate::node_process::NodeSpec;
use crate::output::say;
use crate::rest::{MetricsSnapshot, NodeRestClient};
use crate::seeded::seed;
use crate::stage::SITE;
use crate::thin::register;

/// Minimum number of samples in a run. Longer runs take one sample a second.
const SAMPLES_MIN: f64 = 120.0;
/// Transient gateways per site.
const PASSERS_PER_SITE: u32 = 100;
/// Timeout for the clients to stop.
const GOING_MAX: Duration = Duration::from_secs(60);
/// Time within which the node must notice that all clients have left. Vanished gateways are detected by timeout.
const NOTICED_WITHIN: Duration = Duration::from_secs(45);
/// A short sleep that takes this long means that the machine stalled, which can explain unexpected answers.
const STALL_MIN: Duration = Duration::from_secs(1);

/// The measurements of one phase of a soak.
pub(super) struct SoakPeriod {
    pub(super) scene: Arc<SoakContext>,
    pub(super) samples: ResourceSamples,
    pub(super) rate_per_s: f64,
    pub(super) lasted_s: f64,
    /// The rate of reports that were acked before the phase ended.
    pub(super) acked_per_s: f64,
    /// The CPU use of the node, of this process, and of the machine's other processes.
    pub(super) used: CpuUse,
    before: MetricsSnapshot,
    after: MetricsSnapshot,
    /// The metrics after all clients have left.
    last: MetricsSnapshot,
}

impl SoakPeriod {
    /// Starts a fresh node, runs the clients against it for `lasting`, and waits until the node has noticed that all
    /// have disconnected.
    pub(super) fn run(
        bench: &mut BenchmarkContext,
        args: &SoakArgs,
        documents: &Arc<ReportDocuments>,
        rate_per_s: f64,
        lasting: Duration,
    ) -> anyhow::Result<Self> {
        let mut spec = bench.node()?;
        bench.doing(format!("registering {} twins", args.registered));
        seed(&mut spec, SITE, (args.registered, false), documents)?;
        bench.quiet();
        say(format_args!("{rate_per_s:.0} reports a second for {:.0} s", lasting.as_secs_f64()));
        let dir = bench.directory("clients")?;

        let mut node = spec.start()?;
        let rest = spec.rest()?;
        bench.doing("changing and reading all of them".to_owned());
        bench.runtime.block_on(age(rest.clone(), spec.http, args.registered))?;
        bench.quiet();
        let passers_dir = dir.join("passers");
        std::fs::create_dir(&passers_dir)?;
        let passing =
            register(&rest, &passers_dir, transient_gateways::POLITE + transient_gateways::VANISHING, PASSERS_PER_SITE)
                .context("those who pass by")?;
        // Start the injected leak only now: during the preparation, which is slow on a busy machine, it would dwarf the
        // rise that the soak looks for.
        if let Some(bytes_per_s) = args.leak_bytes_per_s {
            node.tell(&format!("{LEAK}{bytes_per_s}"))?;
        }
        let (end, over) = watch::channel(false);
        let scene = Arc::new(scene(args, &spec, &rest, dir, documents, over));
        let interval = Duration::from_secs_f64((lasting.as_secs_f64() / SAMPLES_MIN).min(1.0));
        let sampler = ResourceSampler::begin(node.pid(), spec.data_dir.clone(), rest.clone(), interval)?;
        let before = rest.metrics()?;
        let watch = CpuTimeMeter::begin(&[node.pid()])?;
        let mut tasks = JoinSet::new();
        {
            let _runtime = bench.runtime.enter();
            stores::spawn(&scene, rate_per_s, &mut tasks);
            transient_gateways::spawn(&scene, passing, &mut tasks);
            rest_clients::spawn(&scene, &mut tasks);
            observers::spawn(&scene, &mut tasks);
            batches::spawn(&scene, &mut tasks);
        }
        let begun = Instant::now();
        wait(&scene, &sampler, lasting, &mut tasks)?;
        let lasted_s = begun.elapsed().as_secs_f64();
        let acked_per_s = SoakCounters::get(&scene.tally.acked) as f64 / lasted_s;
        let used = watch.end()?;
        let after = rest.metrics()?;
        let samples = sampler.end()?;

        let _ = end.send(true);
        bench.runtime.block_on(async {
            let going = async {
                while let Some(ended) = tasks.join_next().await {
                    ended??;
                }
                anyhow::Ok(())
            };
            tokio::time::timeout(GOING_MAX, going).await.context("clients do not go")?
        })?;
        let last = gone(&rest)?;
        node.stop()?;
        Ok(Self { scene, samples, rate_per_s, lasted_s, acked_per_s, used, before, after, last })
    }

    /// Returns the increase of one of the node's counters during the phase.
    pub(super) fn rise(&self, name: &str) -> f64 {
        self.after.sum(name) - self.before.sum(name)
    }

    /// Returns the number of sessions, connections and observers that the node still has after all clients left.
    pub(super) fn left_behind(&self) -> f64 {
        present(&self.last)
    }

    /// The node's resident memory after all clients left, in bytes.
    pub(super) fn resident_after(&self) -> f64 {
        self.last.sum("process_resident_memory_bytes")
    }
}

fn scene(
    args: &SoakArgs,
    spec: &NodeSpec,
    rest: &NodeRestClient,
    dir: std::path::PathBuf,
    documents: &Arc<ReportDocuments>,
    over: watch::Receiver<bool>,
) -> SoakContext {
    SoakContext {
        quic: spec.quic,
        http: spec.http,
        rest: rest.clone(),
        dir,
        documents: Arc::clone(documents),
        devices: args.devices,
        registered: args.registered,
        prefixes: (0..args.gateways).map(|_| Mutex::default()).collect(),
        tally: SoakCounters::default(),
        over,
    }
}

/// Shows a progress bar until the time is up or the sampler has failed. Fails if a client ends early.
fn wait(
    scene: &SoakContext,
    sampler: &ResourceSampler,
    lasting: Duration,
    tasks: &mut JoinSet<anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let bar = ProgressBar::new(lasting.as_secs());
    if let Ok(style) = ProgressStyle::with_template("{bar:30} {elapsed} of {len} s, {msg}") {
        bar.set_style(style);
    }

    let begun = Instant::now();
    let mut told = 0;
    while begun.elapsed() < lasting && !sampler.has_failed() {
        let asleep = Instant::now();
        std::thread::sleep(Duration::from_millis(200).min(lasting.saturating_sub(begun.elapsed())));
        if asleep.elapsed() >= STALL_MIN {
            eprintln!("the machine stalled for {:.1?}", asleep.elapsed());
        }

        if let Some(ended) = tasks.try_join_next() {
            ended??;
            bail!("a client ended by itself");
        }

        let count = |count: &AtomicU64| SoakCounters::get(count);
        let message = format!(
            "{:.1} MB resident, {} grains, {} sessions, {} open files, {} acked, {} unexpected",
            sampler.last(SampledQuantity::Resident) / 1e6,
            sampler.last(SampledQuantity::Grains),
            sampler.last(SampledQuantity::Sessions),
            sampler.last(SampledQuantity::OpenFiles),
            count(&scene.tally.acked),
            count(&scene.tally.unexpected),
        );

        // Without a terminal, print one line a minute.
        if bar.is_hidden() && begun.elapsed().as_secs() / 60 > told {
            told += 1;
            eprintln!("{told} min: {message}");
        }
        bar.set_position(begun.elapsed().as_secs());
        bar.set_message(message);
    }

    bar.finish_and_clear();
    Ok(())
}

/// Returns the node's total number of sessions, connections and observers.
fn present(metrics: &MetricsSnapshot) -> f64 {
    ["twinmesh_gateway_sessions", "twinmesh_quic_connections_open", "twinmesh_observers"]
        .map(|name| metrics.sum(name))
        .iter()
        .sum()
}

/// Waits until the node has noticed that all clients have left, or until the timeout, and returns its metrics.
fn gone(rest: &NodeRestClient) -> anyhow::Result<MetricsSnapshot> {
    let deadline = Instant::now() + NOTICED_WITHIN;
    loop {
        let metrics = rest.metrics()?;
        if present(&metrics) < 1.0 || Instant::now() > deadline {
            return Ok(metrics);
        }
        std::thread::sleep(Duration::from_millis(250));
    }
}
