//! Runs the selected cases, and shows the figures of each as soon as it ends.

use clap::ValueEnum as _;

use super::args::{ContentArgs, ContentCase};
use super::{faults, one_file, uploads};
use crate::bench::BenchmarkContext;
use crate::output::{FigureTarget, MeasuredFigure, check_writable, print_table, say};
use crate::plan::BenchmarkPlan;

type RunCase = fn(&mut BenchmarkContext, &ContentArgs) -> anyhow::Result<()>;

/// Runs the cases, prints their figures and writes them to a file if requested. Returns `false` if a target is missed
/// or a case has failed.
pub(crate) fn run(args: &ContentArgs) -> anyhow::Result<bool> {
    check_writable(args.json.as_deref())?;
    let mut bench = BenchmarkContext::new(BenchmarkPlan::quick(), false, args.dir.as_deref())?;
    say(&bench.machine);
    let mut has_failed = false;
    for case in ContentCase::value_variants().iter().filter(|case| args.case.is_empty() || args.case.contains(case)) {
        let (name, run_case) = definition(*case);
        bench.enter(name);
        let first = bench.figures.len();
        if let Err(error) = run_case(&mut bench, args) {
            has_failed = true;
            let figure = MeasuredFigure::once(name, "errors that ended the case", "", 1.0);
            bench.figures.push(figure.target(FigureTarget::AtMost(0.0)).note(format!("{error:#}")));
        }
        bench.show(|bench| print_table(&bench.figures[first..]));
    }
    Ok(bench.conclude(args.json.as_deref())? && !has_failed)
}

fn definition(case: ContentCase) -> (&'static str, RunCase) {
    match case {
        ContentCase::OneFile => (one_file::CASE, one_file::run),
        ContentCase::Faults => (faults::CASE, faults::run),
        ContentCase::Uploads => (uploads::CASE, uploads::run),
    }
}
