//! How far a bulk command is, on standard error: only where that is a terminal.

use std::cell::Cell;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// Rendering a message costs, and nobody reads so fast.
const ITEMS_A_MESSAGE: u64 = 64;

/// A line that is drawn over and over.
pub(super) struct BulkProgressBar {
    bar: ProgressBar,
    /// Items in the message.
    told: Cell<u64>,
}

impl BulkProgressBar {
    /// Of so many bytes, if that is known. Bytes are the position, items the message.
    pub(super) fn new(total_bytes: Option<u64>) -> Self {
        let template = match total_bytes {
            Some(_) => "{bar:30} {percent:>3}% {msg} {bytes_per_sec} {elapsed}, {eta} left",
            None => "{spinner} {msg} {bytes} {bytes_per_sec} {elapsed}",
        };
        // Not drawn at all where standard error is no terminal.
        let bar = ProgressBar::with_draw_target(total_bytes, ProgressDrawTarget::stderr());
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        Self { bar, told: Cell::new(0) }
    }

    /// The line itself, to be cleared by others.
    pub(super) fn bar(&self) -> ProgressBar {
        self.bar.clone()
    }

    /// So many items, and so many bytes of them, are done.
    pub(super) fn at(&self, items: u64, bytes: u64) {
        if items >= self.told.get() + ITEMS_A_MESSAGE && !self.bar.is_hidden() {
            self.bar.set_message(format!("{items} twins"));
            self.told.set(items);
        }
        self.bar.set_position(bytes);
    }

    /// Writes a line to standard error beside it.
    pub(super) fn say(&self, line: &str) {
        self.bar.suspend(|| eprintln!("{line}"));
    }
}

impl Drop for BulkProgressBar {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
