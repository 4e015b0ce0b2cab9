//! Runs the behaviour audit, and reports its verdict.

use std::time::Duration;

use twin_workloads::ledger::Report;
use twin_workloads::{counters, transfers, turns};

use super::faults::{self, is_kill_near};
use super::{BehaviourAuditArgs, COMMAND};
use crate::audit::driver::{Audit, PREFIX};
use crate::audit::{GatewayProcessConfig, SITE};
use crate::bench::BenchmarkContext;
use crate::cluster::ClusterNodes;
use crate::cluster::cells::operator::add_cells_up_to;
use crate::output::{FigureTarget, MeasuredFigure, check_writable, print_table, say};
use crate::plan::BenchmarkPlan;

/// Runs the audit, and prints and writes its results. Returns `false` if a guarantee is violated, or if a release build
/// misses the target rate.
pub(crate) fn run(args: &BehaviourAuditArgs) -> anyhow::Result<bool> {
    check_writable(args.json.as_deref())?;
    let mut bench = BenchmarkContext::new(BenchmarkPlan::quick(), false, args.dir.as_deref())?;
    let seed = args.seed.unwrap_or_else(rand::random);
    say(&bench.machine);
    say(format_args!("audit of {} faults; --seed {seed} repeats them", args.kills));
    bench.enter(COMMAND);
    let outcome = audit(&mut bench, args, seed);
    if !matches!(outcome, Ok(true)) {
        say(format_args!("files are kept in {}", bench.keep_files().display()));
    }
    let is_clean = outcome?;
    bench.show(|bench| print_table(&bench.figures));
    Ok(bench.conclude(args.json.as_deref())? && is_clean)
}

/// Runs the audit, and returns whether all guarantees held.
fn audit(bench: &mut BenchmarkContext, args: &BehaviourAuditArgs, seed: u64) -> anyhow::Result<bool> {
    bench.doing("starting three nodes with two cells");
    let nodes = ClusterNodes::start(bench.node()?, None)?;
    let added = add_cells_up_to(&nodes, 2)?;
    let (rates, report) = Audit::new(nodes, &bench.directory("audit")?, seed)?.run(|audit| {
        let every = Duration::from_secs(args.fridges.into()) / args.rate;
        audit.add_gateways(
            1,
            GatewayProcessConfig { devices: args.fridges, every, ..GatewayProcessConfig::default() },
        )?;
        turns::start(audit.testbed, SITE, PREFIX, audit.senders[0]);
        audit.gateways.start()?;
        let options = transfers::Options { clients: args.clients as usize, pause_ms: 0, wants_key: is_kill_near };
        transfers::start(audit.testbed, options);
        let rates = faults::inject(audit, bench, args, ["first", &added[0]]);
        bench.doing("restarting all nodes, so that only durable state is checked");
        rates
    })?;
    bench.figures.extend(violations(&report, args.fridges).into_iter().chain(rates));
    Ok(report.violations.sum() == 0)
}

fn violations(Report { violations, totals, events, findings, .. }: &Report, fridges: u32) -> [MeasuredFigure; 6] {
    let figure = |name: &str, law| {
        MeasuredFigure::once(COMMAND, name, "", violations.get(law) as f64).target(FigureTarget::AtMost(0.0))
    };
    let [reports, counted, turns, keyed] =
        [counters::PROMISED, turns::COUNTED, turns::TURNS, transfers::KEYED].map(|total| totals.get(total));
    let [conflicts, in_doubt, replayed] =
        [transfers::CONFLICT, transfers::IN_DOUBT, transfers::REPLAYED].map(|event| events.get(event));
    let first_failure = findings.iter().find(|finding| finding.contains(turns::NO_FAILURE)).cloned();
    [
        figure("error of the count", turns::SUM)
            .note(format!("{reports} reports of {fridges} fridges; {counted} counted in {turns} turns")),
        figure("errors of the fridges' own counts", turns::OWN_COUNT),
        figure("messages out of order", turns::ORDERED),
        MeasuredFigure { note: first_failure, ..figure("behaviour-failed alarms and last errors", turns::NO_FAILURE) },
        figure("change of the sum", transfers::ATOMIC),
        figure("balances that differ from the ledgers", transfers::DURABLE).note(format!(
            "{conflicts} conflicts; {in_doubt} transfers had an unknown outcome at first; {keyed} committed with a key, \
             {replayed} of them replayed"
        )),
    ]
}
