//! How figures are shown: a table on the terminal, JSON, and SVG plots.

pub(crate) mod figure;
mod json;
pub(crate) mod plot;
mod svg;
mod table;

use std::fmt::Display;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::Path;

use anyhow::Context as _;

pub(crate) use figure::{FigureTarget, MeasuredFigure};
pub(crate) use json::write_json;
pub(crate) use plot::{Plot, PlotAxis, PlotSeries};
pub(crate) use svg::render;
pub(crate) use table::print_table;

/// A line on the terminal. Its reader may have gone, as `head` does: what is written to files counts all the same.
pub(crate) fn say(line: impl Display) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// Can the files be written that are asked for? To be found out before half an hour of measuring, not after it.
pub(crate) fn check_files(json: Option<&Path>, svg_dir: Option<&Path>) -> anyhow::Result<()> {
    if let Some(file) = json {
        let opened = OpenOptions::new().create(true).append(true).open(file);
        opened.with_context(|| format!("cannot write {}", file.display()))?;
    }
    if let Some(dir) = svg_dir {
        std::fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
        tempfile::tempfile_in(dir).with_context(|| format!("cannot write into {}", dir.display()))?;
    }
    Ok(())
}
