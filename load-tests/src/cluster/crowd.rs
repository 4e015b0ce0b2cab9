//! The crowd: thousands of gateways that lose their connection to a node at the same time. They run the SDK in separate
//! processes ([`super::crowd_worker`]).

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::Context as _;
use serde_json::{Value, json};
use twin_node_harness::Process;

use super::args::FailoverArgs;
use super::crowd_worker::{CrowdPlan, PER_SITE, SAMPLES};
use super::{AGREE_TIMEOUT, ClusterNodes, NODES};
use crate::bench::BenchmarkContext;
use crate::fleet::outboxes_in_memory;
use crate::measure::procfs::cpu_s;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::plan::GATEWAYS;
use crate::thin::register;

/// Number of gateways per worker process. Each gateway needs a thread and an open file.
const PER_PROCESS: u32 = 2_000;

/// The nodes' counters of reconnects, each with the name of its figure.
const COUNTERS: [(&str, &[&str]); 4] = [
    ("handshakes", &["twinmesh_quic_connections_total", "twinmesh_tcp_connections_total"]),
    ("sessions", &["twinmesh_quic_sessions_total"]),
    ("refusals by the leader", &["twinmesh_sessions_refused_total"]),
    ("refusals by standbys", &["twinmesh_quic_standby_refusals_total"]),
];
/// Target for the maximum number of handshakes per gateway.
const HANDSHAKES_MAX: f64 = 1.2;

/// The gateways' processes, which are killed on drop.
pub(super) struct Crowd {
    workers: Vec<Process>,
    _outboxes: tempfile::TempDir,
}

/// Measurements of the crowd's reconnection after one failure. Elapsed and CPU times are in seconds, counted from the
/// failure.
pub(super) struct CrowdReturn {
    acked_s: f64,
    acked_cpu_s: f64,
    attached_s: f64,
    attached_cpu_s: f64,
    /// For each sampled gateway, the seconds from its new session to its ack, and to the arrival of a new price.
    delays_s: Vec<[f64; 2]>,
    /// For each sampled gateway, the time from an alarm to its ack.
    alarms_s: Vec<f64>,
    /// The increase of each of [`COUNTERS`], summed over the surviving nodes.
    counts: [f64; COUNTERS.len()],
    /// Number of extra elections after the one that chose the new active node.
    elections: u64,
}

impl Crowd {
    /// Registers the gateways, and waits until all their devices are attached.
    pub(super) fn open(
        bench: &mut BenchmarkContext,
        members: &ClusterNodes,
        args: &FailoverArgs,
    ) -> anyhow::Result<Self> {
        bench.doing(format!("connecting {} gateways with {} devices each", args.gateways, args.store.devices));
        let credentials = bench.directory("crowd")?;
        register(&members.rests()[0], &credentials, args.gateways, PER_SITE)?;
        let outboxes = outboxes_in_memory()?;

        let mut workers = Vec::new();
        for first in (0..args.gateways).step_by(PER_PROCESS as usize) {
            let plan = CrowdPlan {
                nodes: members.quic(),
                token: members.rests()[0].token().to_owned(),
                credentials: credentials.clone(),
                outboxes: outboxes.path().to_owned(),
                gateways: first..args.gateways.min(first + PER_PROCESS),
                devices: args.store.devices,
                sample_one_in: args.gateways.div_ceil(SAMPLES),
                large_packets: args.large_packets,
            };
            let mut command = Command::new(std::env::current_exe()?);
            let mut worker = Process::spawn(command.arg("crowd-worker").stdin(Stdio::piped()).stdout(Stdio::piped()))?;
            tell(&mut worker, &json!(plan))?;
            worker.ready_line(3 * AGREE_TIMEOUT).context("the crowd did not connect")?;
            workers.push(worker);
        }

        Ok(Self { workers, _outboxes: outboxes })
    }

    /// Makes each gateway report once, just after the node `lost` has failed, and waits for full recovery.
    pub(super) fn come_back(
        &mut self,
        members: &ClusterNodes,
        lost: usize,
        failed: Instant,
        counts_before: [f64; COUNTERS.len()],
    ) -> anyhow::Result<CrowdReturn> {
        let survivor = (lost + 1) % NODES;
        let cpu_times =
            || members.pids(survivor).into_iter().take(NODES - 1).map(cpu_s).collect::<anyhow::Result<Vec<_>>>();
        let before = cpu_times()?;
        // The new leader is taken to be the surviving node that used the most CPU time.
        let leader_cpu_s =
            || anyhow::Ok(cpu_times()?.iter().zip(&before).map(|(now, before)| now - before).fold(0.0, f64::max));
        self.workers.iter_mut().try_for_each(|worker| tell(worker, &json!(members.http_addr(survivor))))?;
        let elected = members.term_without(lost)?;
        self.next_lines().context("not all gateways have an ack")?;
        let acked_s = failed.elapsed().as_secs_f64();
        let acked_cpu_s = leader_cpu_s()?;
        self.next_lines().context("not all devices are attached")?;
        let attached_s = failed.elapsed().as_secs_f64();
        let attached_cpu_s = leader_cpu_s()?;

        let lines = self.next_lines().context("not all alarms have an ack")?;
        let delays: Vec<Vec<[f64; 2]>> =
            serde_json::from_value(lines.iter().map(|line| line["delays"].clone()).collect())?;
        let alarms: Vec<Vec<f64>> = serde_json::from_value(lines.iter().map(|line| line["alarms"].clone()).collect())?;
        let counts = counts_without(members, lost)?;
        Ok(CrowdReturn {
            acked_s,
            acked_cpu_s,
            attached_s,
            attached_cpu_s,
            alarms_s: alarms.concat(),
            counts: std::array::from_fn(|at| counts[at] - counts_before[at]),
            delays_s: delays.concat(),
            elections: members.term_without(lost)?.saturating_sub(elected),
        })
    }

    fn next_lines(&mut self) -> std::io::Result<Vec<Value>> {
        self.workers.iter_mut().map(|worker| worker.ready_line(AGREE_TIMEOUT)).collect()
    }
}

/// Reads [`COUNTERS`], summed over all nodes except `lost`.
pub(super) fn counts_without(members: &ClusterNodes, lost: usize) -> anyhow::Result<[f64; COUNTERS.len()]> {
    let survivors = (0..NODES).filter(|node| *node != lost).map(|node| members.rests()[node].metrics());
    let metrics = survivors.collect::<anyhow::Result<Vec<_>>>()?;
    Ok(COUNTERS.map(|(_, names)| metrics.iter().flat_map(|node| names.iter().map(|name| node.sum(name))).sum()))
}

fn tell(worker: &mut Process, line: &Value) -> anyhow::Result<()> {
    Ok(writeln!(worker.stdin.as_mut().context("the worker has no input")?, "{line}")?)
}

/// Returns the figures for the crowd's reconnections after all failures.
pub(super) fn figures(command: &'static str, gateways: u32, returns: &[&CrowdReturn]) -> Vec<MeasuredFigure> {
    let figure = |name: &str, values| MeasuredFigure::new(command, name, "s", values).varying();
    let each = |value: fn(&CrowdReturn) -> f64| returns.iter().copied().map(value).collect();
    let delays = |at: usize| returns.iter().flat_map(|one| &one.delays_s).map(|delays| delays[at]).collect();
    let elections = returns.iter().map(|one| one.elections).sum::<u64>() as f64;
    let counts = COUNTERS.iter().enumerate().map(|(at, (name, _))| {
        let values = returns.iter().map(|one| one.counts[at] / f64::from(gateways + GATEWAYS)).collect();
        let figure = MeasuredFigure::new(command, format!("{name} for each gateway"), "", values).varying();
        if at == 0 { figure.target(FigureTarget::AtMost(HANDSHAKES_MAX)) } else { figure }
    });

    let mut figures = vec![
        figure(
            &format!("from the end of the active node until {gateways} more gateways have an ack"),
            each(|one| one.acked_s),
        ),
        figure("CPU of the new leader until those acks", each(|one| one.acked_cpu_s)),
        figure("until all their devices are attached", each(|one| one.attached_s)),
        figure("CPU of the new leader until those attaches", each(|one| one.attached_cpu_s)),
        figure("from a gateway's session to its ack", delays(0)),
        figure("from a gateway's session to a new price", delays(1)),
        figure(
            "from an alarm in the first 5 s to its ack",
            returns.iter().flat_map(|one| one.alarms_s.clone()).collect(),
        ),
        MeasuredFigure::once(command, "further elections", "", elections).target(FigureTarget::AtMost(0.0)),
    ];

    figures.extend(counts);
    figures
}
