//! The node's verdict on the health of sites, for `twinctl site` and `twinctl doctor`.

use serde::Deserialize;
use twin_api::sites::SiteProblem;
use twin_client::ApiPath;

use crate::client::Client;
use crate::table::printable;

/// A site's entry in the summary.
#[derive(Deserialize)]
pub(super) struct SiteHealth {
    pub(super) id: String,
    /// The site's twin counts. Null while the node is still counting.
    twins: Option<serde::de::IgnoredAny>,
    pub(super) problems: Vec<SiteProblem>,
}

#[derive(Deserialize)]
struct Summary {
    sites: Vec<SiteHealth>,
}

/// Reads the health of one site, or of all sites in available cells. Returns `None` if the request fails or its
/// response cannot be parsed.
pub(super) fn read(client: &Client, site: Option<&str>) -> Option<Vec<SiteHealth>> {
    let path = ApiPath::new("sites:summary");
    let path = if let Some(site) = site { path.query("site", site) } else { path.query("partial", "true") };
    let response = client.inspect(path).ok().filter(|response| response.status.is_success())?;
    serde_json::from_str::<Summary>(&response.body).ok().map(|summary| summary.sites)
}

impl SiteHealth {
    pub(super) fn is_counted(&self) -> bool {
        self.twins.is_some()
    }

    /// Lists the kinds of the site's problems, for a table cell.
    pub(super) fn in_brief(&self) -> String {
        let mut kinds: Vec<&str> = self.problems.iter().map(|problem| problem.kind.as_str()).collect();
        kinds.dedup();
        match kinds[..] {
            [] if self.is_counted() => "healthy".to_owned(),
            [] => "unknown".to_owned(),
            _ => kinds.join(","),
        }
    }

    /// Formats the site's problems, one per line.
    pub(super) fn in_lines(&self) -> String {
        let mut lines: Vec<String> =
            self.problems.iter().map(|problem| format!("problem: {}\n", printable(&problem.message))).collect();
        if !self.is_counted() {
            lines.push("the devices are still being counted; try again shortly\n".to_owned());
        }
        if lines.is_empty() { "no problems\n".to_owned() } else { lines.concat() }
    }
}
