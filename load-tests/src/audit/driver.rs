//! The steps common to all audits: start the workloads, inject faults, let everything drain, restart all nodes, and run
//! the final checks.

use std::fmt::Display;
use std::fs::File;
use std::io::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use indicatif::{ProgressBar, ProgressStyle};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use serde_json::{Map, json};
use twin_workloads::ledger::{self, Deadline, Report, Settings, now};
use twin_workloads::{Device, Office, Testbed, counters};

use super::SITE;
use super::gateway_process::{GatewayProcess, GatewayProcessConfig};
use super::gateways::GatewayProcesses;
use super::network_paths::GatewayNodeLinks;
use crate::cluster::{AGREE_TIMEOUT, ClusterNodes};
use crate::output::say;

/// The common prefix of all device ids.
pub(super) const PREFIX: &str = "counter-";
/// The interval at which the driver polls the processes and the journals while it waits.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Pause before a request is retried. Shorter than a client's own back-off, so that measured rates reflect only the
/// cluster's outages.
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// The timeline of the faults, in the run's directory.
const EVENTS_FILE: &str = "events.log";

static BEGUN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// A running audit. Each process runs only one.
pub(crate) struct Audit {
    pub(super) nodes: ClusterNodes,
    pub(super) gateways: GatewayProcesses,
    pub(super) testbed: &'static Testbed,
    /// The devices of each sender, which is a gateway or a connection. Acks of these devices' reports show that the
    /// sender works.
    pub(super) senders: Vec<&'static [Device]>,
    /// The seeded generator that draws the faults. Races between threads and processes still differ from run to run.
    pub(super) random: SmallRng,
    pub(super) bar: ProgressBar,
    /// The folder of the audit's files.
    pub(super) dir: PathBuf,
    events: File,
}

impl Audit {
    /// Creates the site on running nodes, with the audit's files in `dir`.
    pub(super) fn new(nodes: ClusterNodes, dir: &Path, seed: u64) -> anyhow::Result<Self> {
        ledger::open(Settings {
            clock: || BEGUN.elapsed(),
            retry_pause: RETRY_PAUSE,
            stops_at_violation: false,
            on_event: || {},
        });
        ledger::set_deadline(Deadline::After(AGREE_TIMEOUT));
        nodes.rests()[0].open_site(SITE)?;
        let urls: Vec<String> = nodes.urls().split(',').map(str::to_owned).collect();
        Ok(Self {
            testbed: Testbed::new(Office::new(&urls, nodes.rests()[0].token()), vec![SITE.to_owned()]),
            nodes,
            gateways: GatewayProcesses::default(),
            senders: Vec::new(),
            random: SmallRng::seed_from_u64(seed),
            bar: ProgressBar::hidden(),
            dir: dir.to_owned(),
            events: File::create(dir.join(EVENTS_FILE))?,
        })
    }

    /// Runs `script`, which starts the workloads and injects the faults, and then the final checks. Prints the first
    /// violations.
    pub(super) fn run<T>(mut self, script: impl FnOnce(&mut Self) -> anyhow::Result<T>) -> anyhow::Result<(T, Report)> {
        std::panic::set_hook(Box::new(|panic| _ = ledger::report().failure.get_or_insert(panic.to_string())));
        let result = catch_unwind(AssertUnwindSafe(|| {
            let result = script(&mut self)?;
            self.finish().map(|()| result)
        }));
        self.bar.finish_and_clear();
        let report = ledger::report().clone();
        report.findings.iter().for_each(say);
        if let Some(failure) = &report.failure {
            bail!("{failure}");
        }
        Ok((result.ok().context("the audit has panicked")??, report))
    }

    fn finish(&mut self) -> anyhow::Result<()> {
        let testbed = self.testbed;
        let ending = std::thread::spawn(|| testbed.end_load());
        while !ending.is_finished() {
            self.pause(POLL_INTERVAL)?;
        }
        self.gateways.drain()?;
        self.acks()?;
        // Restart all nodes, so that only durable state is checked.
        self.nodes.kill_all()?;
        self.nodes.start_all()?;
        // Use one deadline for all devices: each of them may be missing a report, and separate timeouts would add up.
        ledger::set_deadline(Deadline::At(now() + AGREE_TIMEOUT));
        testbed.run_final_checks();
        Ok(())
    }

    /// Shows a progress bar with `faults` steps.
    pub(super) fn show_progress(&mut self, faults: u32) -> anyhow::Result<()> {
        let style = ProgressStyle::with_template("{bar:30} {pos}/{len} faults {msg}")?;
        self.bar = ProgressBar::new(faults.into()).with_style(style);
        Ok(())
    }

    /// Registers gateways, and starts the checks of their devices. Returns the devices, which report once the gateways
    /// are started.
    pub(super) fn add_gateways(
        &mut self,
        count: u32,
        config: GatewayProcessConfig,
    ) -> anyhow::Result<&'static [&'static Device]> {
        let office = &self.testbed.office;
        let tags: Map<_, _> = (0..config.tags_kb).map(|kb| (format!("t{kb}"), json!("x".repeat(1000)))).collect();
        let twin = json!({ "site": SITE, "tags": tags });

        for number in 0..count {
            let name = format!("gateway-{number}");
            let prefix = format!("{PREFIX}{name}-");
            let devices = counters::named(&prefix, config.devices as usize);
            counters::register(devices, |device| office.put(&device.path(), twin.clone()));
            let links = config.can_be_cut.then(|| GatewayNodeLinks::to(&self.nodes.quic_addrs())).transpose()?;
            let addresses = links.as_ref().map_or_else(|| self.nodes.quic(), GatewayNodeLinks::addresses);
            let dir = self.dir.join(&name);
            std::fs::create_dir_all(&dir)?;
            self.nodes.rests()[0].add_gateway(SITE, &name, &dir.join("credentials.json"))?;
            self.gateways.add(GatewayProcess::new(dir, prefix, devices, addresses, config), links);
            self.senders.push(devices);
        }

        let all = self.senders.iter().copied().flatten().collect::<Vec<_>>().leak();
        counters::start(self.testbed, PREFIX, all);
        Ok(all)
    }

    /// Returns the number of acknowledged reports of each sender. Fails if a process has exited unexpectedly, or a
    /// workload has failed.
    pub(super) fn acks(&mut self) -> anyhow::Result<Vec<u64>> {
        ensure!(ledger::report().failure.is_none(), "a workload has failed");
        self.nodes.check()?;
        self.gateways.catch_up()?;
        let acks: Vec<u64> =
            self.senders.iter().map(|devices| devices.iter().map(Device::acknowledged).sum()).collect();
        if !acks.is_empty() {
            self.bar.set_message(format!("and {} acks", acks.iter().sum::<u64>()));
        }
        Ok(acks)
    }

    /// Waits until `holds` returns true for the result of [`Self::acks`].
    pub(super) fn wait(
        &mut self,
        what: &str,
        mut holds: impl FnMut(&mut Self, &[u64]) -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let begun = Instant::now();
        loop {
            let acks = self.acks()?;
            if holds(self, &acks)? {
                return Ok(());
            }
            ensure!(begun.elapsed() < AGREE_TIMEOUT, "timed out at {:.3?}: {what}; acked: {acks:?}", now());
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Sleeps for `pause`, while checking that the processes and workloads still run.
    pub(super) fn pause(&mut self, pause: Duration) -> anyhow::Result<()> {
        let until = Instant::now() + pause;
        while let Some(left) = until.checked_duration_since(Instant::now()) {
            std::thread::sleep(left.min(POLL_INTERVAL));
            self.acks()?;
        }
        Ok(())
    }

    /// Waits until each sender has a new acknowledgement.
    pub(super) fn await_acks(&mut self) -> anyhow::Result<()> {
        let before = self.acks()?;
        self.wait("every sender has a new ack", |_, acks| {
            Ok(acks.iter().zip(&before).all(|(now, before)| now > before))
        })
    }

    /// Adds a line to the timeline.
    pub(super) fn log(&self, event: impl Display) -> anyhow::Result<()> {
        Ok(writeln!(&self.events, "{}", ledger::timestamped(event))?)
    }
}
