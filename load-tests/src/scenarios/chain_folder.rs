//! P2: the time of `twinctl config apply` for the example chain with many stores, beside a second run that changes nothing.

use std::fmt::Write as _;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use twin_wires::mailbox::Mailbox;

use crate::bench::BenchmarkContext;
use crate::output::{FigureTarget, MeasuredFigure};

const FILES: [(&str, &str); 3] = [
    ("boxes.toml", include_str!("../../../examples/chain/boxes.toml")),
    ("devices.toml", include_str!("../../../examples/chain/devices.toml")),
    ("people.toml", include_str!("../../../examples/chain/people.toml")),
];

pub(super) fn run(bench: &mut BenchmarkContext) -> anyhow::Result<()> {
    let stores = if bench.plan.name == "tiny" { 3 } else { 500 };
    let twinctl = std::env::current_exe()?.with_file_name("twinctl");
    let mailbox = Mailbox::start()?;
    let mut spec = bench.node()?;
    spec.sink_host = Some(mailbox.addr);
    let node = spec.start()?;
    let folder = tempfile::tempdir()?;
    let mut sites = "site,title,timeZone,tags.region,serial,gateway\n".to_owned();
    for store in 0..stores {
        writeln!(sites, "store-{store},Store {store},Europe/Berlin,r{},SN-{store},bs-1", store % 20)?;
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
    for (what, end) in [("applying the folder", "changes applied\n"), ("applying it again", "matches the folder\n")] {
        bench.doing(what);
        let begun = Instant::now();
        let ran = command.output().with_context(|| format!("cannot run {}: build twinctl too", twinctl.display()))?;
        let seconds = begun.elapsed().as_secs_f64();
        ensure!(ran.stdout.ends_with(end.as_bytes()), "{}", String::from_utf8_lossy(&ran.stderr));
        let figure = MeasuredFigure::new("P2", format!("{what}, {stores} stores"), "s", vec![seconds]);
        bench.figures.push(figure.target(FigureTarget::AtMost(30.0)));
    }
    node.kill()
}
