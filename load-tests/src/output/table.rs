//! Prints the results as a table on the terminal.

use std::fmt::Write as _;

use crate::output::{MeasuredFigure, say};

/// Prints the figures grouped by scenario, each with its target, its ratio to a baseline, and its note.
pub(crate) fn print_table(figures: &[MeasuredFigure]) {
    say(table(figures).trim_end());
}

fn table(figures: &[MeasuredFigure]) -> String {
    let name_width = figures.iter().map(|figure| figure.name.chars().count()).max().unwrap_or(0).max(20);
    let mut text = String::new();
    let mut scenario = "";
    for figure in figures {
        if figure.scenario != scenario {
            scenario = figure.scenario;
            let _ = writeln!(text, "\n{scenario:<4} {:<name_width$}  median (lowest .. highest)", "");
        }
        let target = match (figure.target, figure.reached) {
            (Some(target), Some(true)) => format!("{target}: reached"),
            (Some(target), _) => format!("{target}: MISSED"),
            _ => String::new(),
        };
        let share = figure.share.as_ref().map_or_default(|share| format!("{} of {}", share.spread, share.of));
        let value = format!("{} {}", value(figure), figure.unit);
        let line = format!("     {:<name_width$}  {value:<36}  {target:<20} {share}", figure.name);
        let _ = writeln!(text, "{}", line.trim_end());
        if let Some(note) = &figure.note {
            let _ = writeln!(text, "       ({note})");
        }
    }
    text
}

/// Formats the figure's value, without a spread if there is only one repeat.
fn value(figure: &MeasuredFigure) -> String {
    let text = figure.spread.to_string();
    match figure.repeats.len() {
        0 => "not measured".to_owned(),
        1 => text.split(' ').next().unwrap_or_default().to_owned(),
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::FigureTarget;

    #[test]
    fn a_line_says_value_unit_target_and_share() {
        let figure = MeasuredFigure::new("W1", "updates", "/s", vec![50.0, 60.0])
            .target(FigureTarget::AtLeast(100.0))
            .share_of("redis", &[100.0, 100.0]);
        let text = table(&[figure]);
        for part in ["W1", "updates", "55.0 (50.0 .. 60.0) /s", ">= 100: MISSED", "0.55 (0.50 .. 0.60) of redis"] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }

    #[test]
    fn single_measurement_has_no_spread() {
        assert!(table(&[MeasuredFigure::once("M1", "idle", "MB", 45.7)]).contains("45.7 MB"));
    }
}
