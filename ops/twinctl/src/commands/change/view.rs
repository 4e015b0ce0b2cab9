//! Changes as the node shows them.

use std::fmt;

use chrono::{DateTime, Local, Utc};
use serde::Deserialize;

use crate::table::printable;

/// A change, with what people are shown of it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ChangeView {
    pub(super) id: String,
    pub(super) state: String,
    #[serde(default)]
    pub(super) why: Option<String>,
    pub(super) by: String,
    pub(super) made_at: Option<String>,
    pub(super) start_at: Option<String>,
    pub(super) next_wave: Option<NextWave>,
    pub(super) wave: u32,
    #[serde(default)]
    pub(super) waves: Vec<serde::de::IgnoredAny>,
    pub(super) twins: u64,
    #[serde(default)]
    pub(super) counts: Option<ChangeTwinCounts>,
    #[serde(default)]
    pub(super) sites: Vec<SiteProgressView>,
    #[serde(default)]
    pub(super) late: Vec<LateTwinView>,
    #[serde(default)]
    soaking: bool,
    #[serde(default)]
    awaiting_approval: bool,
    pub(super) prefetch: Option<String>,
    #[serde(default)]
    pub(super) prefetching: bool,
    #[serde(default)]
    pub(super) prefetched: Vec<PrefetchedView>,
    pub(super) without_previous: Option<u64>,
}

/// The progress of a prefetch in one site.
#[derive(Deserialize)]
pub(super) struct PrefetchedView {
    pub(super) site: String,
    pub(super) complete: u64,
    pub(super) gateways: u64,
}

/// The twins that a paused change would change next.
#[derive(Deserialize)]
pub(super) struct NextWave {
    pub(super) wave: u32,
    pub(super) twins: u64,
    pub(super) sites: u64,
}

/// Twins by how far they are.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(default)]
pub(super) struct ChangeTwinCounts {
    pub(super) waiting: u64,
    pub(super) pending: u64,
    pub(super) delivered: u64,
    pub(super) applied: u64,
    pub(super) rejected: u64,
    pub(super) superseded: u64,
    pub(super) gone: u64,
    pub(super) away: u64,
    /// Present only where the change calls a method.
    pub(super) failed: Option<u64>,
    pub(super) unknown: u64,
}

#[derive(Deserialize)]
pub(super) struct SiteProgressView {
    pub(super) site: String,
    pub(super) wave: u32,
    pub(super) counts: ChangeTwinCounts,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct LateTwinView {
    pub(super) device_id: String,
    pub(super) site: String,
    pub(super) gateway: Option<String>,
    pub(super) state: String,
    #[serde(default)]
    pub(super) reason: String,
}

impl ChangeTwinCounts {
    /// Heading and number of each column of a table.
    pub(super) fn columns(&self) -> Vec<(&'static str, u64)> {
        let Self { waiting, pending, delivered, applied, rejected, superseded, gone, away, failed, unknown } = *self;
        let mut columns = vec![("WAITING", waiting), ("PENDING", pending)];
        let answered = [("APPLIED", applied), ("REJECTED", rejected)];
        if let Some(failed) = failed {
            columns.extend(answered);
            columns.extend([("FAILED", failed), ("UNKNOWN", unknown), ("GONE", gone)]);
        } else {
            columns.push(("DELIVERED", delivered));
            columns.extend(answered);
            columns.extend([("SUPERSEDED", superseded), ("GONE", gone), ("AWAY", away)]);
        }
        columns
    }

    /// The cells of a table row, one for each column.
    pub(super) fn cells(&self) -> Vec<String> {
        self.columns().into_iter().map(|(_, count)| count.to_string()).collect()
    }

    /// Twins of which nothing more is expected.
    pub(super) fn settled(&self) -> u64 {
        self.applied + self.rejected + self.superseded + self.gone + self.failed.unwrap_or(0) + self.unknown
    }

    /// The counts in words. `rest` stands for the devices that have not answered a patch.
    pub(super) fn summary(&self, rest: &str) -> String {
        let Self { applied, rejected, unknown, superseded, .. } = self;
        match self.failed {
            Some(failed) => format!("{applied} applied, {rejected} rejected, {failed} failed, {unknown} unknown"),
            None if *superseded > 0 => {
                format!("{applied} applied, {rejected} rejected, {rest}, {superseded} superseded")
            }
            None => format!("{applied} applied, {rejected} rejected, {rest}"),
        }
    }
}

impl ChangeView {
    /// `7/10 gateways`, of one site or of all.
    pub(super) fn prefetched_in(&self, site: Option<&str>) -> String {
        let sites = self.prefetched.iter().filter(|one| site.is_none_or(|site| site == one.site));
        let sum = sites.map(|one| (one.complete, one.gateways)).reduce(|a, b| (a.0 + b.0, a.1 + b.1));
        sum.map_or_else(|| "-".to_owned(), |(complete, gateways)| format!("{complete}/{gateways} gateways"))
    }

    /// `2/3`, where there are waves.
    pub(super) fn progress_of_waves(&self) -> String {
        if self.waves.is_empty() { "-".to_owned() } else { format!("{}/{}", self.wave, self.waves.len()) }
    }
}

impl fmt::Display for ChangeView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "change {}: {}", printable(&self.id), printable(&self.state))?;
        if self.state == "listing" {
            let resume = if self.twins > 0 { ", or skip the invalid lines with `twinctl change resume`" } else { "" };
            return write!(
                f,
                ": waiting for a valid list. Send one with `twinctl change start {} --from FILE`{resume}",
                printable(&self.id)
            );
        }
        if let Some(Ok(at)) = self.start_at.as_deref().map(DateTime::parse_from_rfc3339) {
            let (utc, local) = (at.with_timezone(&Utc), at.with_timezone(&Local));
            write!(f, " (start time {} UTC, local time {})", utc.format("%F %T"), local.format("%F %T %:z"))?;
        }
        if self.prefetching {
            write!(f, " (prefetching)")?;
        }
        if self.soaking {
            write!(f, " (soaking)")?;
        }
        match &self.why {
            Some(why) if self.awaiting_approval => {
                write!(f, ": {} (`twinctl change approve {}`)", printable(why), printable(&self.id))
            }
            Some(why) => write!(f, ": {}", printable(why)),
            None => Ok(()),
        }
    }
}
