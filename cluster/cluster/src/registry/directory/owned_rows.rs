//! Finds the rows of a twin or a site, using the owner that each [`RowType`] declares.

use bytes::Bytes;
use twin_core::ids::{SiteId, TwinId};
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_storage::families::{RowOwner, RowType, SiteLocator, site_twin};
use twin_storage::{GroupReader, RowChange};

use super::directory::{CellDirectory, unreadable};
use crate::rows::{RowError, decode};
use crate::run_blocking;

record! {
    /// The leading field of a row with [`SiteLocator::Value`].
    struct RowWithSite {
        site: SiteId,
    }
}

/// Decodes the site of a row with [`SiteLocator::Value`].
pub(crate) fn site_in_value(row_type: &RowType, value: &[u8]) -> Result<SiteId, RowError> {
    Ok(decode::<RowWithSite>(row_type.name, value)?.site)
}

/// The row types that a site's move copies, in order. A twin's rows are copied with its entry in the site's index.
pub(crate) fn site_row_types() -> impl Iterator<Item = &'static RowType> {
    let is_of_site = |owner| matches!(owner, RowOwner::Site(_) | RowOwner::SiteIndex | RowOwner::Device);
    RowType::ALL.iter().filter(move |row_type| is_of_site(row_type.owner))
}

/// The types of rows that move with a twin, apart from its entry in the site's index.
pub(crate) fn twin_row_types() -> impl Iterator<Item = &'static RowType> {
    RowType::ALL.iter().filter(|row_type| matches!(row_type.owner, RowOwner::Twin | RowOwner::Device))
}

/// The twins whose grains depend on any of `rows`. All of `rows` belong to a site.
pub(crate) fn twins_of_rows(rows: &[RowChange]) -> Result<Vec<TwinId>, Refusal> {
    let mut twins = Vec::new();
    for row in rows {
        let row_type = RowType::of(row.family, &row.key).map_err(unreadable)?;
        match row_type.owner {
            RowOwner::SiteIndex => twins.push(site_twin::decode(&row.key).map_err(unreadable)?.1),
            RowOwner::Device => twins.push(row_type.twin_of(&row.key).map_err(unreadable)?),
            _ => {}
        }
    }
    Ok(twins)
}

/// The lowest number, at least `from`, that occurs in the key of a row of this type. The type must use
/// [`SiteLocator::NumberedKey`]. Does blocking I/O.
pub fn next_row_number(reader: &GroupReader, row_type: &RowType, from: u64) -> Result<Option<u64>, Refusal> {
    let scan =
        reader.scan(row_type.family, row_type.prefix, Some(&row_type.number_prefix(from)), 1).map_err(unreadable)?;
    scan.rows.first().map(|(key, _)| row_type.number_of(key).map_err(unreadable)).transpose()
}

/// Decides by key and value whether a row belongs to a site.
type RowFilter<'a> = &'a dyn Fn(&[u8], &[u8]) -> Result<bool, Refusal>;

/// A page of a site's rows of one type.
#[derive(Default)]
pub(crate) struct SiteRowsPage {
    /// The rows' keys and values. May be empty even if more pages follow.
    pub(crate) rows: Vec<(Bytes, Bytes)>,
    /// The key after which the next page begins; `None` on the last page.
    pub(crate) next: Option<Bytes>,
}

impl CellDirectory {
    /// Reads a page of a site's rows of one of the [`site_row_types`], scanning at most `limit` rows. Returns a
    /// device's rows only if the device has no twin. Does blocking I/O.
    pub(crate) fn site_rows(
        &self,
        row_type: &RowType,
        site: &SiteId,
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<SiteRowsPage, Refusal> {
        let scan = |prefix: &[u8], after| {
            let scan = self.reader().scan(row_type.family, prefix, after, limit).map_err(unreadable)?;
            let next = scan.rows.last().filter(|_| scan.more).map(|(key, _)| key.clone());
            Ok::<_, Refusal>(SiteRowsPage { rows: scan.rows, next })
        };

        let scan_all = |is_of_site: RowFilter<'_>| {
            let all = scan(row_type.prefix, after)?;
            let mut rows = Vec::new();
            for (key, value) in all.rows {
                if is_of_site(&key, &value)? {
                    rows.push((key, value));
                }
            }
            Ok(SiteRowsPage { rows, next: all.next })
        };

        match row_type.owner {
            RowOwner::Site(SiteLocator::Key) | RowOwner::SiteIndex => scan(&row_type.site_prefix(None, site), after),
            RowOwner::Site(SiteLocator::NumberedKey(_)) => {
                let mut from = after.map_or(Ok(0), |key| row_type.number_of(key)).map_err(unreadable)?;
                while let Some(number) = next_row_number(self.reader(), row_type, from)? {
                    let prefix = row_type.site_prefix(Some(number), site);
                    let page = scan(&prefix, after.filter(|key| key.starts_with(&prefix)))?;
                    if let Some((last, _)) = page.rows.last() {
                        return Ok(SiteRowsPage { next: Some(last.clone()), ..page });
                    }
                    from = number + 1;
                }
                Ok(SiteRowsPage::default())
            }
            RowOwner::Site(SiteLocator::Value) => {
                scan_all(&|_, value| Ok(site_in_value(row_type, value).map_err(unreadable)? == *site))
            }
            RowOwner::Device => {
                scan_all(&|key, _| self.is_claimed_without_twin(site, &row_type.twin_of(key).map_err(unreadable)?))
            }
            RowOwner::Twin | RowOwner::Cell | RowOwner::Registry | RowOwner::Placement => Ok(SiteRowsPage::default()),
        }
    }

    /// Runs [`Self::site_rows`] on the blocking thread pool.
    pub(crate) async fn read_site_rows(
        self: &std::sync::Arc<Self>,
        row_type: &'static RowType,
        site: &SiteId,
        after: Option<Bytes>,
        limit: usize,
    ) -> Result<SiteRowsPage, Refusal> {
        let directory = self.clone();
        let site = site.clone();
        run_blocking(move || directory.site_rows(row_type, &site, after.as_deref(), limit)).await
    }
}
