//! The context shared by all scenarios: the plan, a scratch directory, a runtime, and the collected results.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use indicatif::{ProgressBar, ProgressStyle};
use tokio::runtime::Runtime;

use crate::document::ReportDocuments;
use crate::machine::MachineDescription;
use crate::measure::{ArrivalSchedule, CpuUse};
use crate::node_process::NodeSpec;
use crate::output::{MeasuredFigure, say, write_json};
use crate::plan::BenchmarkPlan;
use crate::scratch::ScratchDirectory;
use crate::seeded::{SeededTwins, seed};

/// Share of the machine that other processes may use before figures count as noisy.
const OTHERS_SHARE_MAX: f64 = 0.05;
/// Share of CPU steal time above which figures count as noisy.
const STOLEN_SHARE_MAX: f64 = 0.02;

/// The settings, resources and results of one benchmark run.
pub(crate) struct BenchmarkContext {
    pub(crate) plan: BenchmarkPlan,
    pub(crate) runtime: Runtime,
    pub(crate) machine: MachineDescription,
    /// Whether to also measure the systems that Twinmesh is compared with, such as Redis and etcd.
    pub(crate) peers: bool,
    /// The write rate that scenario W1 measured in this run, or that the user supplied instead. Some scenarios run at
    /// half this rate.
    pub(crate) writes_per_s: Option<f64>,
    /// The two `twind` builds that scenarios V1, V2, S2 and U4 compare. Other scenarios run the second build.
    pub(crate) twinds: Vec<PathBuf>,
    pub(crate) figures: Vec<MeasuredFigure>,
    pub(crate) notes: Vec<String>,
    noise: Vec<String>,
    scratch: ScratchDirectory,
    bar: ProgressBar,
    /// The progress, in tenths, that [`Self::counting`] showed last.
    tenth: Cell<u64>,
    scenario: &'static str,
    directories: u32,
    seeded: BTreeMap<u64, (NodeSpec, Arc<SeededTwins>)>,
}

impl BenchmarkContext {
    pub(crate) fn new(plan: BenchmarkPlan, peers: bool, dir: Option<&Path>) -> anyhow::Result<Self> {
        let scratch = ScratchDirectory::new(dir)?;
        let bar = ProgressBar::new_spinner();
        if let Ok(style) = ProgressStyle::with_template("{spinner} {elapsed} {prefix} {msg}") {
            bar.set_style(style);
        }

        Ok(Self {
            machine: MachineDescription::inspect(scratch.path()),
            runtime: tokio::runtime::Builder::new_multi_thread().enable_all().thread_name("load").build()?,
            plan,
            peers,
            writes_per_s: None,
            twinds: Vec::new(),
            figures: Vec::new(),
            notes: Vec::new(),
            noise: Vec::new(),
            scratch,
            bar,
            tenth: Cell::default(),
            scenario: "",
            directories: 0,
            seeded: BTreeMap::new(),
        })
    }

    /// Marks the start of a scenario.
    pub(crate) fn enter(&mut self, scenario: &'static str) {
        self.scenario = scenario;
        self.bar.set_prefix(scenario);
        self.bar.enable_steady_tick(std::time::Duration::from_millis(200));
    }

    /// Shows the current activity to the user at the terminal.
    pub(crate) fn doing(&self, what: impl Into<String>) {
        let what = what.into();
        if self.bar.is_hidden() {
            eprintln!("{:>7.1?} {} {what}", self.bar.elapsed(), self.scenario);
        }
        self.bar.set_message(what);
    }

    /// Like [`Self::doing`], but shows progress as `done` out of `of`. Without a terminal, prints a line only at each
    /// 10% step.
    pub(crate) fn counting(&self, done: u64, of: u64, what: &str) {
        let told = format!("{done} of {of} {what}");
        let tenth = done * 10 / of.max(1);
        if !self.bar.is_hidden() {
            self.bar.set_message(told);
        } else if self.tenth.replace(tenth) != tenth {
            self.doing(told);
        }
    }

    /// Returns an open-loop schedule at this rate, with the plan's durations.
    pub(crate) fn arrivals(&self, per_s: f64, lanes: usize) -> ArrivalSchedule {
        ArrivalSchedule { per_s, warm_up: self.plan.warm_up, lasting: self.plan.slice, lanes }
    }

    /// Prints with the progress bar suspended.
    pub(crate) fn show(&self, print: impl FnOnce(&Self)) {
        self.bar.suspend(|| print(self));
    }

    /// Clears the progress bar.
    pub(crate) fn quiet(&self) {
        self.bar.finish_and_clear();
    }

    /// Creates a fresh directory.
    pub(crate) fn directory(&mut self, name: &str) -> anyhow::Result<PathBuf> {
        self.directories += 1;
        let path = self.scratch.path().join(format!("{}-{name}", self.directories));
        std::fs::create_dir_all(&path)?;
        Ok(path)
    }

    /// Keeps the run's files after its end, and returns their directory.
    pub(crate) fn keep_files(&mut self) -> &Path {
        self.scratch.keep()
    }

    /// Returns the specification of a new node, with its own data directory.
    pub(crate) fn node(&mut self) -> anyhow::Result<NodeSpec> {
        Ok(NodeSpec::new(self.twinds.get(1).cloned(), self.directory("node")?.join("data")))
    }

    /// Returns a stopped node with this many registered twins in `site`. It is seeded once per run and twin count:
    /// later calls get the same directory, including any changes since.
    pub(crate) fn seeded(
        &mut self,
        site: &str,
        twins: u64,
        documents: &Arc<ReportDocuments>,
    ) -> anyhow::Result<NodeSpec> {
        Ok(self.seeded_twins(site, twins, documents)?.0)
    }

    /// Like [`Self::seeded`], but also returns the data needed to send reports for these twins.
    pub(crate) fn seeded_twins(
        &mut self,
        site: &str,
        twins: u64,
        documents: &Arc<ReportDocuments>,
    ) -> anyhow::Result<(NodeSpec, Arc<SeededTwins>)> {
        if let Some(seeded) = self.seeded.get(&twins) {
            return Ok(seeded.clone());
        }
        let mut spec = self.node()?;
        self.doing(format!("registering {twins} twins"));
        let twins_of = Arc::new(seed(&mut spec, site, (twins, false), documents)?);
        let seeded = (spec, twins_of);
        self.seeded.insert(twins, seeded.clone());
        Ok(seeded)
    }

    /// Records noise from other processes and from CPU steal during a measured interval.
    pub(crate) fn saw(&mut self, used: &CpuUse) {
        for (share, bound, who) in [
            (used.others_share, OTHERS_SHARE_MAX, "others used"),
            (used.stolen_share, STOLEN_SHARE_MAX, "the host withheld"),
        ] {
            if share > bound {
                let lasted_s = used.lasted_s;
                let percent = share * 100.0;
                self.noise.push(format!("{}: {who} {percent:.0} % of the machine for {lasted_s:.1} s", self.scenario));
            }
        }
    }

    /// Ends a run: prints notes and noise, and writes the figures. Returns `false` if a release build missed a target.
    pub(crate) fn conclude(&self, json: Option<&Path>) -> anyhow::Result<bool> {
        self.quiet();
        let noise = self.noise();
        say("");
        self.notes.iter().for_each(say);
        for noise in &noise {
            say(format_args!("noise: {noise}"));
        }
        if let Some(file) = json {
            write_json(file, &self.machine, &noise, &self.notes, &self.figures)?;
        }
        Ok(cfg!(debug_assertions) || self.figures.iter().all(|figure| figure.reached != Some(false)))
    }

    /// Returns the reasons to distrust the figures, if any.
    pub(crate) fn noise(&self) -> Vec<String> {
        let mut noise = Vec::new();
        if cfg!(debug_assertions) {
            noise.push("this is a debug build".to_owned());
        }
        noise.extend(self.noise.iter().cloned());
        for figure in
            self.figures.iter().filter(|figure| figure.target.is_some() && !figure.varies && figure.spread.is_noisy())
        {
            noise.push(format!("{}: {} differs between repeats: {}", figure.scenario, figure.name, figure.spread));
        }
        noise
    }
}
