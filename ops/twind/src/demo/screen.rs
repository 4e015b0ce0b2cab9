//! The demo's output: permanent lines and a status. A terminal updates the status in place; other outputs get a
//! periodic status line.

use std::io::{IsTerminal as _, Write as _};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use tokio::time::Instant;

use super::status::{self, StatusFigures};

/// Interval between status lines when the output is not a terminal.
const LINE_EVERY: Duration = Duration::from_secs(5);

/// Styles text with ANSI escape codes, or leaves it plain if colours are disabled.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ColourPainter(pub(crate) bool);

impl ColourPainter {
    fn in_code(self, code: &str, text: &str) -> String {
        if self.0 { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
    }

    pub(crate) fn bold(self, text: &str) -> String {
        self.in_code("1", text)
    }

    pub(crate) fn dim(self, text: &str) -> String {
        self.in_code("2", text)
    }
}

/// Writes the demo's lines and status to standard output.
pub(crate) struct DemoTerminal {
    live: Option<ProgressBar>,
    pub(crate) paint: ColourPainter,
    begun: Instant,
    /// The time of the last status line, relative to `begun`.
    logged_at: std::cell::Cell<Duration>,
}

impl DemoTerminal {
    /// Creates the terminal, and starts the demo's clock.
    pub(crate) fn new() -> Self {
        let terminal = std::io::stdout().is_terminal();
        let live = terminal.then(|| {
            let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stdout());
            bar.set_style(
                ProgressStyle::with_template("{wide_msg}").unwrap_or_else(|_| ProgressStyle::default_spinner()),
            );
            bar
        });
        let colours = terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        Self { live, paint: ColourPainter(colours), begun: Instant::now(), logged_at: Duration::ZERO.into() }
    }

    /// Whether the output is a terminal.
    pub(crate) fn is_live(&self) -> bool {
        self.live.is_some()
    }

    /// Returns the demo's uptime.
    pub(crate) fn up(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Writes text that stays on the screen, unlike the status line.
    pub(crate) fn write(&self, text: &str) {
        // Ignore errors, since the reader may have closed the output.
        let write = || drop(std::io::stdout().lock().write_all(text.as_bytes()));
        match &self.live {
            Some(bar) if !bar.is_finished() => bar.suspend(write),
            _ => write(),
        }
    }

    /// Writes a line that narrates a scene, prefixed with the demo's uptime.
    pub(crate) fn tell(&self, line: &str) {
        self.write(&format!("  {} {line}\n", self.paint.dim(&status::clock_text(self.up()))));
    }

    /// Writes a line, unless the output is a terminal.
    pub(crate) fn log(&self, line: &str) {
        if !self.is_live() {
            self.write(&format!("{line}\n"));
        }
    }

    /// Updates the terminal's status, or writes a status line if one is due.
    pub(crate) fn show(&self, figures: &StatusFigures) {
        if let Some(bar) = &self.live {
            bar.set_message(self.paint.dim(&status::live_line(figures)));
        } else if figures.up.saturating_sub(self.logged_at.get()) >= LINE_EVERY {
            self.logged_at.set(figures.up);
            self.log(&status::line(figures));
        }
    }

    /// Removes the terminal's status.
    pub(crate) fn finish(&self) {
        if let Some(bar) = &self.live {
            bar.finish_and_clear();
            self.write("\n");
        }
    }
}
