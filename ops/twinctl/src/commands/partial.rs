//! `--partial`: lets list commands omit unavailable cells.

use std::collections::BTreeSet;

use serde::Deserialize;
use twin_api::MissingCell;
use twin_client::ApiPath;

use crate::client::SuccessResponse;
use crate::table::printable;

#[derive(Deserialize)]
struct PartialPage {
    #[serde(rename = "missingCells")]
    missing: Vec<MissingCell>,
}

/// Tracks whether a list may be partial, and which missing cells have already been reported.
pub(super) struct PartialList {
    is_allowed: bool,
    reported: BTreeSet<String>,
}

impl PartialList {
    pub(super) fn new(is_allowed: bool) -> Self {
        Self { is_allowed, reported: BTreeSet::new() }
    }

    /// Adds `partial=true` to the path's query, if the list may be partial.
    pub(super) fn path(&self, path: ApiPath) -> ApiPath {
        path.query_if("partial", self.is_allowed.then_some("true"))
    }

    /// Reports the cells missing from a page on standard error, once per cell.
    pub(super) fn report(&mut self, page: &SuccessResponse) {
        let Some(Ok(PartialPage { missing })) = self.is_allowed.then(|| page.read::<PartialPage>()) else { return };
        for MissingCell { name, sites, .. } in missing {
            if self.reported.insert(name.clone()) {
                eprintln!("twinctl: partial result: cell {}, with {sites} site(s), is unavailable", printable(&name));
            }
        }
    }
}

/// Describes a cell that is unavailable, and names its sites.
pub(super) fn describe(MissingCell { name, sites, site_ids }: &MissingCell) -> String {
    let more = if site_ids.len() < *sites { ", ..." } else { "" };
    printable(&format!("cell {name} is unavailable, with {sites} site(s): {}{more}", site_ids.join(", ")))
}
