//! Finds the contents that the cells' rows name.
//!
//! The scan searches stored bytes instead of decoding them, and reads every row type that is not excluded here. So the
//! contents that a new row type names are retained without any change to this file.
//!
//! A false match only causes a file to be retained for longer.

use std::collections::BTreeSet;

use bytes::Bytes;
use twin_cluster::FIRST_CELL;
use twin_cluster::feature::Placement;
use twin_cluster::rows::unreadable;
use twin_core::content::{ContentId, names_in_bytes};
use twin_storage::families::{Family, RowOwner, RowType};

use crate::error::{ContentError, unavailable};
use crate::feature::Contents;
use crate::limits::SCAN_PAGE_BYTES;
use crate::requests::{ContentResponse, content_request};

/// Whether rows of this type are scanned for content names. Excludes historical records, and large tables that hold no
/// values of twins.
fn can_name_content(row_type: &RowType) -> bool {
    let excluded = [
        RowType::HISTORY,
        RowType::SERIES,
        RowType::SERIES_BLOCK,
        RowType::HOME,
        RowType::TWIN_MARKS,
        RowType::CLUSTER,
        RowType::CONTENT,
    ];
    !matches!(row_type.owner, RowOwner::Cell | RowOwner::Placement | RowOwner::SiteIndex)
        && !excluded.contains(row_type)
}

impl Contents {
    /// Returns the existing contents that the rows of any cell name. Fails unless the scan is complete: every cell
    /// answered, and no site moved meanwhile.
    pub(crate) async fn named(&self) -> Result<BTreeSet<ContentId>, ContentError> {
        self.catch_up().await?;
        let hold = Placement(&self.cell).hold_sites().await?;
        let cells = self.cell.cell_ids()?;

        let mut named = BTreeSet::new();
        // Read twins last, since content names are copied from changes and rules into twins.
        let mut row_types: Vec<&RowType> = RowType::ALL.iter().filter(|row_type| can_name_content(row_type)).collect();
        row_types.sort_by_key(|row_type| matches!(row_type.owner, RowOwner::Twin));
        for row_type in row_types {
            for cell in &cells {
                let mut after = None;
                loop {
                    let request = content_request::Names {
                        family: row_type.family,
                        prefix: Bytes::from_static(row_type.prefix),
                        after,
                    };
                    let (names, next) = self.ask_leader(*cell, request).await?;
                    // Keep only existing contents, since twins can name any number of unknown contents.
                    for id in names {
                        if !named.contains(&id) && self.info(id)?.is_some() {
                            named.insert(id);
                        }
                    }
                    after = next;
                    if after.is_none() {
                        break;
                    }
                }
            }
        }

        self.catch_up().await?;
        hold.check().await?;
        let is_complete = self.cell.cell_ids()? == cells && cells.contains(&FIRST_CELL);
        if is_complete {
            Ok(named)
        } else {
            Err(unavailable("a cell was added or removed during the search for contents in use; retry").into())
        }
    }

    /// Searches one page of rows for content names. Runs on the leader of the rows' cell.
    pub(crate) async fn names_in_page(
        &self,
        family: Family,
        prefix: Bytes,
        after: Option<Bytes>,
    ) -> Result<ContentResponse, ContentError> {
        self.own_cell.confirm_committed().await?;
        self.blocking(move |contents| {
            let page = contents.own_cell.reader().scan_within(
                family,
                &prefix,
                after.as_deref(),
                (usize::MAX, SCAN_PAGE_BYTES),
            );
            let page = page.map_err(|error| unreadable(family, error))?;
            let names: BTreeSet<ContentId> = page.rows.iter().flat_map(|(_, row)| names_in_bytes(row)).collect();
            let next = page.rows.last().filter(|_| page.more).map(|(key, _)| key.clone());
            Ok(ContentResponse::Names { names: names.into_iter().collect(), next })
        })
        .await
    }
}
