//! The subcommands `all` and `list`: run the scenarios and show their results.

use anyhow::bail;

use crate::bench::BenchmarkContext;
use crate::cli::{AllArgs, RunSizeArgs};
use crate::output::{check_writable, print_table, say, write_json};
use crate::plan::BenchmarkPlan;
use crate::scenarios::{SCENARIOS, Scenario};

/// Prints the available scenarios.
pub(crate) fn list() {
    for scenario in SCENARIOS {
        let Scenario { name, about, .. } = scenario;
        let more = if scenario.is_quick() { "" } else { " (with --full, or by name)" };
        say(format_args!("{name}  {about}{more}"));
    }
}

/// Runs the scenarios, and prints and writes the figures. Returns `false` if a scenario failed. A missed target is not
/// a failure.
pub(crate) fn run(args: &AllArgs) -> anyhow::Result<bool> {
    let plan = match &args.size {
        RunSizeArgs { full: true, .. } => BenchmarkPlan::full(),
        RunSizeArgs { tiny: true, .. } => BenchmarkPlan::tiny(),
        RunSizeArgs { .. } => BenchmarkPlan::quick(),
    };
    let wanted = chosen(&args.only, args.size.full)?;
    check_writable(args.json.as_deref())?;

    let mut bench = BenchmarkContext::new(plan, !args.no_peers, args.dir.as_deref())?;
    bench.twinds.clone_from(&args.twinds);
    bench.writes_per_s = args.w1_per_s.map(f64::from);
    say(format_args!("{}\n{} run: {} repeats", bench.machine, bench.plan.name, bench.plan.repeats));

    let begun = std::time::Instant::now();
    let mut failed = Vec::new();
    for scenario in wanted {
        bench.enter(scenario.name);
        let before = bench.figures.len();
        let entered = std::time::Instant::now();
        if let Err(error) = (scenario.run)(&mut bench) {
            // The remaining scenarios still run.
            failed.push(format!("{}: {error:#}", scenario.name));
        }
        // Print immediately, so that an interrupted run has shown its results so far.
        bench.show(|bench| {
            print_table(&bench.figures[before..]);
            say(format_args!("     {} took {:.0} s", scenario.name, entered.elapsed().as_secs_f64()));
        });
    }

    bench.quiet();
    let noise = bench.noise();
    say("");
    bench.notes.iter().for_each(say);
    for failure in &failed {
        say(format_args!("FAILED {failure}"));
    }
    match noise.as_slice() {
        [] => say(format_args!("quiet enough to believe; {:.0} s", begun.elapsed().as_secs_f64())),
        reasons => {
            say(format_args!(
                "TOO NOISY TO BELIEVE, {:.0} s:\n  {}",
                begun.elapsed().as_secs_f64(),
                reasons.join("\n  ")
            ));
        }
    }

    if let Some(file) = &args.json {
        bench.notes.extend(failed.iter().map(|failure| format!("FAILED {failure}")));
        write_json(file, &bench.machine, &noise, &bench.notes, &bench.figures)?;
    }

    Ok(failed.is_empty())
}

/// Returns the named scenarios or, if none is named, all scenarios of a quick or full run.
fn chosen(names: &[String], full: bool) -> anyhow::Result<Vec<&'static Scenario>> {
    for name in names {
        if !SCENARIOS.iter().any(|scenario| scenario.name.eq_ignore_ascii_case(name)) {
            let known: Vec<_> = SCENARIOS.iter().map(|scenario| scenario.name).collect();
            bail!("there is no scenario {name:?}; there are {}", known.join(", "));
        }
    }
    let wanted = |scenario: &&Scenario| match names {
        [] => full || scenario.is_quick(),
        names => names.iter().any(|name| scenario.name.eq_ignore_ascii_case(name)),
    };
    Ok(SCENARIOS.iter().filter(wanted).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scenarios_are_chosen_by_name_in_their_own_order() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let chosen_names: Vec<_> = chosen(&names(&["x1", "W1"]), false).unwrap().iter().map(|s| s.name).collect();
        assert_eq!(chosen_names, ["W1", "X1"]);
        assert_eq!(chosen(&[], true).unwrap().len(), SCENARIOS.len());
        assert!(chosen(&[], false).unwrap().iter().all(|scenario| scenario.is_quick()));
        assert_eq!(chosen(&names(&["X1"]), false).unwrap().len(), 1);
        assert!(chosen(&names(&["W1", "X9"]), false).is_err());
    }
}
