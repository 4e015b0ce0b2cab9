//! The subcommand `uplink`: how long the gateways of a store wait when the one that holds their uplink is killed, or hangs.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use http::Method;
use serde_json::{Value, json};

use crate::audit::SITE;
use crate::audit::gateway_process::GatewayProcessConfig;
use crate::audit::gateways::GatewayProcesses;
use crate::audit::run::LOOK_INTERVAL;
use crate::audit::verdict::AuditVerdict;
use crate::bench::BenchmarkContext;
use crate::cli::UplinkArgs;
use crate::output::{FigureTarget, MeasuredFigure, check_files, print_table, say};
use crate::plan::BenchmarkPlan;
use crate::rest::NodeRestClient;

/// Name of the command, and of its figures.
const COMMAND: &str = "uplink";
/// The last of the others may wait so long, in seconds.
const LAST_S_MAX: f64 = 2.5;
/// Each gateway has some devices that report this often.
const KIND: GatewayProcessConfig = GatewayProcessConfig { devices: 5, every: Duration::from_millis(50), on_lan: true };
/// Acks that were not yet noted when the holder ends are noted within this time.
const NOTED_WITHIN: Duration = Duration::from_millis(20);
/// Pause between two ends: gateways whose sessions are shorter wait longer before they connect again.
const CALM: Duration = Duration::from_secs(11);
/// How long the gateways may take to settle, or to be acked. Generous: a debug build on a machine that compiles.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Measures, prints and writes; `false`: a target is missed.
pub(crate) fn run(args: &UplinkArgs) -> anyhow::Result<bool> {
    check_files(args.json.as_deref(), None)?;
    let mut bench = BenchmarkContext::new(BenchmarkPlan::quick(), false, args.dir.as_deref())?;
    say(&bench.machine);
    bench.enter(COMMAND);
    let mut spec = bench.node()?;
    let node = spec.start()?;
    let rest = spec.rest()?;
    let site = json!({ "enrolment": "open", "uplink": { "mode": "one" } });
    rest.insist(&Method::PUT, &format!("/api/v1/sites/{SITE}"), |_| Some(site.clone()))?;
    let dir = bench.directory("gateways")?;
    let mut store = SharedUplinkStore {
        gateways: GatewayProcesses::start(&rest, &dir, &spec.quic.to_string(), args.gateways, KIND)?,
        rest,
        count: args.gateways as usize,
    };
    let [mut killed_s, mut paused_s] = [Vec::new(), Vec::new()];
    for time in 1..=args.times {
        let is_killed = time % 2 == 1;
        store.settled()?;
        if time > 1 {
            std::thread::sleep(CALM);
        }
        let holder = store.settled()?;
        let what = if is_killed { "killed" } else { "paused" };
        bench.doing(format!("{time} of {}: the holder of the uplink is {what}", args.times));
        let ended = Instant::now();
        if is_killed {
            store.gateways.kill(holder)?;
        } else {
            store.gateways.pause(holder)?;
        }
        std::thread::sleep(NOTED_WITHIN);
        let waited = store.others_acked(holder)?.duration_since(ended).as_secs_f64();
        if is_killed {
            store.gateways.start_again(holder)?;
            killed_s.push(waited);
        } else {
            store.gateways.resume(holder)?;
            paused_s.push(waited);
        }
    }
    store.settled()?;
    let wrong = store.wrong()?;
    drop(node);
    let mut all = killed_s.clone();
    all.extend(&paused_s);
    let name = format!("from the holder's end until each of the {} others is acked again", args.gateways - 1);
    let target = FigureTarget::AtMost(LAST_S_MAX);
    bench.figures.push(MeasuredFigure::new(COMMAND, name, "s", all).varying().target(target));
    for (name, each) in [("the same after kill -9", killed_s), ("the same after SIGSTOP", paused_s)] {
        if !each.is_empty() {
            bench.figures.push(MeasuredFigure::new(COMMAND, name, "s", each).varying());
        }
    }
    bench.figures.push(wrong);
    bench.show(|bench| print_table(&bench.figures));
    bench.conclude(args.json.as_deref())
}

struct SharedUplinkStore {
    gateways: GatewayProcesses,
    rest: NodeRestClient,
    count: usize,
}

impl SharedUplinkStore {
    /// Waits until all gateways go through one. Gives its place.
    fn settled(&mut self) -> anyhow::Result<usize> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let site = self.rest.insist(&Method::GET, &format!("/api/v1/sites/{SITE}"), |_| None)?;
            if let Some(holder) = carries_all(&site, self.count) {
                let number = holder.rsplit('-').next().context("a gateway's number")?;
                return Ok(number.parse()?);
            }
            self.gateways.acks()?;
            if Instant::now() > deadline {
                bail!("no gateway carries all others within {TIMEOUT:?}: {site:#}");
            }
            std::thread::sleep(LOOK_INTERVAL * 10);
        }
    }

    /// Waits until each gateway but this one is acked something new, and says when.
    fn others_acked(&mut self, holder: usize) -> anyhow::Result<Instant> {
        let before = self.gateways.acks()?;
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let now = self.gateways.acks()?;
            let waits = |(at, (now, before)): (usize, (&u64, &u64))| at != holder && now <= before;
            if !now.iter().zip(&before).enumerate().any(waits) {
                return Ok(Instant::now());
            }
            ensure!(Instant::now() < deadline, "no acks within {TIMEOUT:?}: {before:?}, {now:?}");
            std::thread::sleep(LOOK_INTERVAL);
        }
    }

    /// Counts what became of all reports.
    fn wrong(&mut self) -> anyhow::Result<MeasuredFigure> {
        let mut verdict = AuditVerdict::default();
        self.gateways.drain(&mut verdict)?;
        let twins = self.rest.reported(SITE)?;
        let end = twins.into_iter().map(|twin| (twin.device.clone(), twin)).collect();
        self.gateways.compare(&end, &mut verdict);
        let AuditVerdict { acked, missing, promised_missing, doubled, refused, .. } = verdict;
        let missing = missing.max(promised_missing);
        let name = format!("lost, taken twice or refused, of {acked} reports");
        let figure = MeasuredFigure::once(COMMAND, name, "", (missing + doubled + refused) as f64)
            .target(FigureTarget::AtMost(0.0));
        Ok(figure.note(format!("{missing} lost, {doubled} taken twice, {refused} refused for good")))
    }
}

/// The gateway that carries all others, if one does.
fn carries_all(site: &Value, count: usize) -> Option<String> {
    let holder = site["uplink"]["holder"].as_str()?;
    let (via, gateways) = (format!("via {holder}"), site["gateways"].as_array()?);
    let carried = gateways.iter().filter(|gateway| gateway["link"] == via.as_str()).count();
    (site["uplink"]["connections"] == 1 && carried == count - 1).then(|| holder.to_owned())
}
