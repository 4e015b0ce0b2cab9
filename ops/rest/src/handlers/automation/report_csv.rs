//! Writes a report as a single CSV table (RFC 4180).
//!
//! **Invariant:** a spreadsheet never interprets text from a device, site or person as a formula, whether it splits
//! fields at commas or at semicolons.

use std::fmt::Write as _;

use twin_table_file::csv_field;

use super::report::{AlarmBody, ClosureBody, ReportBody};

/// The header row. It starts with a byte order mark, which Excel needs to recognise UTF-8.
const HEAD: &str = "\u{feff}type,device,title,from,until,min,max,name,by,note\r\n";

/// The columns of a row that follow its type, device id and title.
#[derive(Default)]
struct Row<'a> {
    from: &'a str,
    until: &'a str,
    range: (Option<f64>, Option<f64>),
    name: &'a str,
    by: &'a str,
    note: &'a str,
}

struct Table<'a> {
    text: String,
    /// The id and title of the device whose rows are being written; empty for rows of the site itself.
    device: [&'a str; 2],
}

impl Table<'_> {
    fn add(&mut self, kind: &str, row: &Row<'_>) {
        let [id, title, name, by, note] = [self.device[0], self.device[1], row.name, row.by, row.note].map(csv_field);
        let range = [row.range.0, row.range.1].map(|bound| bound.map_or_default(|bound| bound.to_string())).join(",");
        // Writing to a string cannot fail.
        let _ = write!(self.text, "{kind},{id},{title},{},{},{range},{name},{by},{note}\r\n", row.from, row.until);
    }

    fn add_alarms(&mut self, alarms: &[AlarmBody<'_>], dropped: u64) {
        for AlarmBody { name, opened_at, acknowledged, cleared, ending, notes, .. } in alarms {
            let until = cleared.as_ref().map_or("", |stamp| &stamp.at);
            let by = acknowledged.iter().chain(cleared).find_map(|stamp| stamp.by.as_deref()).unwrap_or_default();
            self.add(
                "alarm",
                &Row { from: opened_at, until, name, by, note: ending.unwrap_or_default(), ..Row::default() },
            );
            for note in notes {
                self.add("action", &Row { from: &note.at, name, by: &note.by, note: &note.text, ..Row::default() });
            }
        }
        if dropped > 0 {
            self.add(
                "dropped",
                &Row { note: &format!("{dropped} older alarms and notes did not fit the record"), ..Row::default() },
            );
        }
    }
}

pub(super) fn csv(report: &ReportBody<'_>) -> String {
    let mut table = Table { text: HEAD.to_owned(), device: [""; 2] };

    for device in &report.devices {
        table.device = [device.device_id, device.title.unwrap_or_default()];
        for (day, range) in report.days.iter().zip(&device.days) {
            let note = if device.approximate.contains(&day.as_str()) { "approximate" } else { "" };
            // Omit empty days before the device was installed. `installed_at` begins with its local date, so it can be
            // compared with `day` as text.
            if range.is_some() || device.installed_at.as_ref().is_none_or(|at| at < day || at.starts_with(day)) {
                table.add("day", &Row { from: day, range: range.unzip(), note, ..Row::default() });
            }
        }

        if let Some(at) = &device.installed_at {
            table.add("installed", &Row { from: at, ..Row::default() });
        }
        if let Some(unit) = device.unit {
            table.add("unit", &Row { name: unit, ..Row::default() });
        }
        for (day, minutes) in report.days.iter().zip(&device.outside_minutes).filter(|(_, minutes)| **minutes > 0) {
            table.add("outside", &Row { from: day, name: "minutes", note: &minutes.to_string(), ..Row::default() });
        }
        for limit in &device.limits {
            table.add(
                "limit",
                &Row { from: &limit.from, until: &limit.until, range: (limit.min, limit.max), ..Row::default() },
            );
        }
        for former in &device.former_titles {
            table.add("renamed", &Row { from: &former.until, name: former.title, ..Row::default() });
        }
        table.add_alarms(&device.alarms, device.dropped);
        for gap in &device.gaps {
            table.add("gap", &Row { from: &gap.from, until: &gap.until, name: gap.cause, ..Row::default() });
        }
        for swap in &device.swaps {
            table.add("replaced", &Row { from: &swap.at, name: swap.device_id, ..Row::default() });
        }
        if let Some(at) = &device.left_at {
            table.add("left", &Row { from: at, ..Row::default() });
        }
    }

    table.device = [""; 2];
    let note = "Twinmesh is not a certified temperature recorder";
    table.add("interval", &Row { name: &report.step, note, ..Row::default() });
    table.add_alarms(&report.alarms, report.dropped);
    for lost in &report.restores {
        let note = "a backup was restored: readings, alarms and notes of this period may be missing";
        table.add("restore", &Row { from: &lost.from, until: &lost.until, note, ..Row::default() });
    }
    for ClosureBody { state, from, until, off, by } in &report.closures {
        table.add(state, &Row { from, until, by, note: off.unwrap_or_default(), ..Row::default() });
    }
    for mute in &report.mutes {
        table.device = [mute.device_id.as_deref().unwrap_or_default(), ""];
        table.add(
            "mute",
            &Row { from: &mute.from, until: &mute.until, by: &mute.by, note: &mute.reason, ..Row::default() },
        );
    }
    for (kind, notes) in [("removal", &report.removals), ("adjustment", &report.adjustments)] {
        for note in notes {
            table.device = [note.device_id, ""];
            table.add(kind, &Row { from: &note.at, by: note.by, note: note.text, ..Row::default() });
        }
    }

    table.text
}
