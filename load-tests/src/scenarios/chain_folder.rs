//! P2: the time of `twinctl config apply` for the example chain with 100 listed devices in each store, and a plan without changes at two sizes.

use std::fmt::Write as _;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use twin_wires::mailbox::Mailbox;

use crate::bench::BenchmarkContext;
use crate::measure::procfs;
use crate::output::{FigureTarget, MeasuredFigure};

const FILES: [(&str, &str); 3] = [
    ("boxes.toml", include_str!("../../../examples/chain/boxes.toml")),
    ("devices.toml", include_str!("../../../examples/chain/devices.toml")),
    ("people.toml", include_str!("../../../examples/chain/people.toml")),
];

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let stores = if bench.plan.name == "tiny" { 1 } else { 500 };
    let usual_s = plan_cpu_s(bench, stores, 10.0)?;
    let ratio = plan_cpu_s(bench, 10 * stores, 120.0)? / usual_s;
    let figure = MeasuredFigure::new("P2", "CPU of a plan, ten times the stores / usual", "x", vec![ratio]);
    bench.figures.push(figure.target(FigureTarget::AtMost(12.0)));
    Ok(())
}

/// Returns the CPU time of `twinctl` and the node for a plan without changes.
fn plan_cpu_s(bench: &mut BenchmarkContext, stores: usize, goal_s: f64) -> anyhow::Result<f64> {
    let twinctl = std::env::current_exe()?.with_file_name("twinctl");
    let mailbox = Mailbox::start()?;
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
    command.current_dir(folder.path()).env_clear().env("MAIL_URL", format!("smtp://{}", mailbox.addr));
    let used_s = || anyhow::Ok(procfs::children_cpu_s(std::process::id())? + procfs::cpu_s(node.pid())?);
    let mut before_s = 0.0;
    for (what, end, goal_s) in [
        ("applying the folder", "changes applied\n", 10.0 * goal_s),
        ("applying it again", "matches the folder\n", goal_s),
    ] {
        before_s = used_s()?;
        bench.doing(what);
        let begun = Instant::now();
        let ran = command.output().with_context(|| format!("cannot run {}: build twinctl too", twinctl.display()))?;
        let seconds = begun.elapsed().as_secs_f64();
        ensure!(ran.stdout.ends_with(end.as_bytes()), "{}", String::from_utf8_lossy(&ran.stderr));
        let figure = MeasuredFigure::new("P2", format!("{what}, {stores} stores"), "s", vec![seconds]);
        bench.figures.push(figure.target(FigureTarget::AtMost(goal_s)));
    }
    let plan_s = used_s()? - before_s;
    node.kill().map(|()| plan_s)
}
