//! The progress bar of a bulk command, drawn on standard error if that is a terminal.

use std::cell::Cell;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// The number of items between updates of the bar's message, which is costly to render.
const ITEMS_A_MESSAGE: u64 = 64;

/// A progress bar that is cleared on drop.
pub(super) struct BulkProgressBar {
    bar: ProgressBar,
    /// The item count that the message shows.
    told: Cell<u64>,
}

impl BulkProgressBar {
    /// Creates a bar, or a spinner if the size is unknown. The position counts bytes, and the message counts items.
    pub(super) fn new(total_bytes: Option<u64>) -> Self {
        let template = match total_bytes {
            Some(_) => "{bar:30} {percent:>3}% {msg} {bytes_per_sec} {elapsed}, {eta} left",
            None => "{spinner} {msg} {bytes} {bytes_per_sec} {elapsed}",
        };
        // Hidden if standard error is not a terminal.
        let bar = ProgressBar::with_draw_target(total_bytes, ProgressDrawTarget::stderr());
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        Self { bar, told: Cell::new(0) }
    }

    /// A handle with which another thread can clear the bar.
    pub(super) fn bar(&self) -> ProgressBar {
        self.bar.clone()
    }

    /// Sets the number of finished items and bytes.
    pub(super) fn at(&self, items: u64, bytes: u64) {
        if items >= self.told.get() + ITEMS_A_MESSAGE && !self.bar.is_hidden() {
            self.bar.set_message(format!("{items} twins"));
            self.told.set(items);
        }
        self.bar.set_position(bytes);
    }

    /// Prints a line to standard error without garbling the bar.
    pub(super) fn say(&self, line: &str) {
        self.bar.suspend(|| eprintln!("{line}"));
    }
}

impl Drop for BulkProgressBar {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
