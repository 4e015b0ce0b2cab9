//! The subcommand `siege`.

use std::time::Duration;

use anyhow::ensure;
use rustix::process::{Resource, getrlimit, setrlimit};

use super::{SiegeSize, first_packets, handshakes, mqtt, rest, tls};
use crate::bench::BenchmarkContext;
use crate::cli::{SiegeArgs, SiegeKind};
use crate::output::{check_writable, print_table, say};
use crate::plan::BenchmarkPlan;

/// Allowance for the open files of this process, or of the node, other than the attackers' connections.
const OTHER_FILES: usize = 500;

/// Runs the sieges, prints the figures, and writes them as JSON if requested. Returns `false` if a target is missed.
pub(crate) fn run(args: &SiegeArgs) -> anyhow::Result<bool> {
    check_writable(args.json.as_deref())?;
    let scale = SiegeSize { attackers: args.attackers as usize, lasting: Duration::from_secs_f64(args.seconds) };
    let files = raise_open_files();
    ensure!(
        files >= scale.attackers + OTHER_FILES,
        "{} attackers need {} open files, and at most {files} may be open: see `ulimit -Hn`",
        scale.attackers,
        scale.attackers + OTHER_FILES
    );

    let mut bench = BenchmarkContext::new(BenchmarkPlan::quick(), false, args.dir.as_deref())?;
    say(format_args!("{}\n{} attackers", bench.machine, scale.attackers));

    for kind in SiegeKind::ALL {
        if !args.only.is_empty() && !args.only.contains(&kind) {
            continue;
        }
        bench.enter(kind.name());
        let before = bench.figures.len();
        match kind {
            SiegeKind::Rest => rest::besiege(&mut bench, scale)?,
            SiegeKind::Tls => tls::besiege(&mut bench, scale)?,
            SiegeKind::Connects => tls::besiege_by_one_host(&mut bench, scale)?,
            SiegeKind::Handshakes => handshakes::besiege(&mut bench, scale)?,
            SiegeKind::FirstPackets => first_packets::besiege(&mut bench, scale)?,
            SiegeKind::Mqtt => mqtt::besiege(&mut bench, scale)?,
            SiegeKind::MqttConnects => mqtt::besiege_by_one_host(&mut bench, scale)?,
        }
        bench.show(|bench| print_table(&bench.figures[before..]));
    }

    bench.conclude(args.json.as_deref())
}

/// Raises the limit on open files to its maximum, for this process and its children. Returns the resulting limit.
pub(crate) fn raise_open_files() -> usize {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // On failure, the old limit stays and is returned.
    let _ = setrlimit(Resource::Nofile, limit);
    getrlimit(Resource::Nofile).current.map_or(usize::MAX, |most| most as usize)
}
