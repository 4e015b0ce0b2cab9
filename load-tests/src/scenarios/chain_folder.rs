//! P2: the duration of `twinctl config apply` for the example chain with 100 listed devices per store. Measures the
//! first apply and a plan without changes, at two chain sizes.

use std::fmt::Write as _;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use twin_wires::mailbox::Mailbox;

use crate::bench::BenchmarkContext;
use crate::measure::procfs;
use crate::output::{FigureTarget, MeasuredFigure};

const ROUNDS: usize = 3;
const UNCHANGED: &str = "matches the folder\n";
const FILES: [(&str, &str); 3] = [
    ("boxes.toml", include_str!("../../../examples/chain/boxes.toml")),
    ("devices.toml", include_str!("../../../examples/chain/devices.toml")),
    ("people.toml", include_str!("../../../examples/chain/people.toml")),
];

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let stores = if bench.plan.name == "tiny" { 1 } else { 500 };
    let mailbox = Mailbox::start()?;
    let mut chains = [chain(bench, &mailbox, stores)?, chain(bench, &mailbox, 10 * stores)?];

    bench.doing("applying the folders");
    let mut first_s = Vec::new();
    for apply in &mut chains {
        first_s.push(apply("changes applied\n")?.wall_s);
    }

    bench.doing("planning, in turn");
    let mut plans = Vec::new();
    for _ in 0..ROUNDS {
        plans.push([chains[0](UNCHANGED)?, chains[1](UNCHANGED)?]);
    }

    let mut add = |what: String, unit, values, goal| {
        bench.figures.push(MeasuredFigure::new("P2", what, unit, values).target(FigureTarget::AtMost(goal)));
    };
    for (at, (stores, goal_s)) in [(stores, 10.0), (10 * stores, 120.0)].into_iter().enumerate() {
        add(format!("applying the folder, {stores} stores"), "s", vec![first_s[at]], 10.0 * goal_s);
        add(
            format!("applying it again, {stores} stores"),
            "s",
            plans.iter().map(|both| both[at].wall_s).collect(),
            goal_s,
        );
    }
    let ratios = plans.iter().map(|[usual, large]| large.cpu_s / usual.cpu_s).collect();
    add("CPU of a plan, ten times the stores / usual".to_owned(), "x", ratios, 12.0);
    Ok(())
}

struct Cost {
    wall_s: f64,
    /// CPU time of `twinctl` and the node.
    cpu_s: f64,
}

/// Starts a node and writes its configuration folder. Returns a function that applies the folder and checks that the
/// output ends with the given text.
fn chain(
    bench: &mut BenchmarkContext,
    mailbox: &Mailbox,
    stores: usize,
) -> anyhow::Result<impl FnMut(&str) -> anyhow::Result<Cost> + use<>> {
    let twinctl = std::env::current_exe()?.with_file_name("twinctl");
    let mut spec = bench.node()?;
    spec.sink_host = Some(mailbox.addr);
    let node = spec.start()?;

    let folder = tempfile::tempdir()?;
    let mut sites = "site,title,timeZone,tags.region,tags.bus,serial,gateway\n".to_owned();
    for store in 0..stores {
        writeln!(sites, "store-{store},Store {store},Europe/Berlin,r{},rtu:ttyS{store},SN-{store},bs-1", store % 20)?;
        let mut devices = "site,device,title,modbus.bus,modbus.unit,modbus.model\n".to_owned();
        for unit in 1..=100 {
            writeln!(devices, "store-{store},fridge-{unit},Fridge {unit},cold,{unit},fridge")?;
        }
        std::fs::write(folder.path().join(format!("devices-{store}.csv")), devices)?;
    }
    for (name, text) in FILES.into_iter().chain([("sites.csv", sites.as_str()), ("admin.token", spec.rest()?.token())])
    {
        std::fs::write(folder.path().join(name), text)?;
    }

    let mut command = Command::new(&twinctl);
    command.args([
        "config",
        "apply",
        ".",
        "--yes",
        "--token-file",
        "admin.token",
        "--url",
        &format!("http://{}", spec.http),
    ]);
    command.env_clear().env("MAIL_URL", format!("smtp://{}", mailbox.addr));
    // Point the heartbeat URL at the mailbox, the only host that the node's sinks may reach. The scenario does not
    // depend on heartbeats.
    command.env("HEARTBEAT_URL", format!("http://{}/", mailbox.addr));

    let used_s = move || anyhow::Ok(procfs::ended_children_cpu_s(std::process::id())? + procfs::cpu_s(node.pid())?);
    Ok(move |end: &str| {
        let before_s = used_s()?;
        let begun = Instant::now();
        let ran = command.current_dir(folder.path()).output();
        let ran = ran.with_context(|| format!("cannot run {}: build twinctl too", twinctl.display()))?;
        ensure!(ran.stdout.ends_with(end.as_bytes()), "{}", String::from_utf8_lossy(&ran.stderr));
        Ok(Cost { wall_s: begun.elapsed().as_secs_f64(), cpu_s: used_s()? - before_s })
    })
}
