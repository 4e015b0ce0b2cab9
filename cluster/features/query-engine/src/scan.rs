//! Scans the twins in a query's scope, in the order of their ids.
//!
//! **Invariant:** a scan holds only a few pages of rows, however many twins there are, and holds no lock while it
//! evaluates them.
//!
//! A long scan has two threads: one reads pages, and one evaluates them. With more workers, floating-point sums and
//! tie-breaks would differ between runs. A scan always reads the head rows, which determine which twins exist, even
//! while a site is moving in.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread::Scope;

use bytes::Bytes;
use twin_cluster::limits::QUERY_PAGE_TWINS;
use twin_cluster::rows::unreadable;
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_core::section::SectionKind;
use twin_core::site::SiteGroup;
use twin_core::view::StoredTwin;
use twin_query::{ParsedQuery, ResultShape, ScanScope, TwinField};
use twin_storage::families::{Family, site_twin};
use twin_storage::{GroupReader, JoinedPage, ReadError, SameKeyRows};

use crate::limits::READ_AHEAD_PAGES;
use crate::limits::{GROUP_PAGE_TWINS, GROUP_TWINS_MAX};

/// The rows of a twin that a query reads. The head row is always read, since it says which twins exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct NeededRows {
    hot: bool,
    desired: bool,
}

impl NeededRows {
    pub(crate) fn of(query: &ParsedQuery) -> Self {
        if query.wants() == ResultShape::Twins { Self { hot: true, desired: true } } else { Self::of_condition(query) }
    }

    /// The rows needed to evaluate only the query's condition.
    pub(crate) fn of_condition(query: &ParsedQuery) -> Self {
        Self::of_fields(query.fields())
    }

    /// The rows that hold these fields.
    pub(crate) fn of_fields(fields: &[TwinField]) -> Self {
        let mut needs = Self::default();
        for field in fields {
            let (hot, desired) = match field {
                TwinField::Gateway
                | TwinField::ConnectionState
                | TwinField::LastActivityTime
                | TwinField::Section(SectionKind::Reported, _) => (true, false),
                TwinField::Section(SectionKind::Desired, _) => (false, true),
                TwinField::Held | TwinField::Version | TwinField::Etag | TwinField::Convergence(_) => (true, true),
                _ => (false, false),
            };
            needs = Self { hot: needs.hot || hot, desired: needs.desired || desired };
        }
        needs
    }

    pub(crate) fn families(self) -> Vec<Family> {
        let hot = self.hot.then_some(Family::TwinHot);
        let desired = self.desired.then_some(Family::TwinDesired);
        std::iter::once(Family::TwinHead).chain(hot).chain(desired).collect()
    }

    /// Extracts a twin's stored rows from the result of a join.
    pub(crate) fn stored(self, rows: &SameKeyRows) -> StoredTwin<'_> {
        let hot = if self.hot { rows.value(1) } else { None };
        let desired = if self.desired { rows.value(1 + usize::from(self.hot)) } else { None };
        StoredTwin { head: rows.value(0), hot, desired }
    }
}

/// A scan over the remaining twins.
pub(crate) struct TwinScan<'a> {
    reader: &'a GroupReader,
    families: Vec<Family>,
    way: ScanStrategy,
    /// The id of the last scanned twin.
    after: Option<Bytes>,
    is_over: bool,
}

enum ScanStrategy {
    /// Scans the twin tables for the ids with this prefix.
    Ids(String),
    /// Receives the pages of an `Ids` scan from a read-ahead thread.
    Ahead(Receiver<Result<JoinedPage, ReadError>>),
    /// Scans the index of a site's twins.
    Site(SiteId),
    /// Looks up each of these ids.
    Twins(BTreeSet<String>),
}

impl ScanStrategy {
    /// Chooses the strategy for a scope. Returns `None` if no twin can match.
    fn of(reach: ScanScope, site: Option<&SiteId>) -> Option<Self> {
        Some(match (reach, site) {
            (ScanScope::Twins(ids), _) => Self::Twins(ids),
            (_, Some(site)) => Self::Site(site.clone()),
            (ScanScope::Site(site), None) => Self::Site(SiteId::new(&site).ok()?),
            (ScanScope::Prefix(prefix), None) => Self::Ids(prefix),
            (ScanScope::All, None) => Self::Ids(String::new()),
        })
    }
}

/// Returns true if the scan covers all twins or an id prefix, and so may read a large part of the file.
pub(crate) fn is_wide(reach: &ScanScope, site: Option<&SiteId>) -> bool {
    site.is_none() && matches!(reach, ScanScope::All | ScanScope::Prefix(_))
}

impl<'a> TwinScan<'a> {
    /// Creates a scan of the twins after `after` in the query's scope, within `site` if one is given.
    pub(crate) fn new(
        reader: &'a GroupReader,
        query: &ParsedQuery,
        site: Option<&SiteId>,
        after: Option<&str>,
    ) -> Self {
        let way = ScanStrategy::of(query.reach(), site);
        let is_over = way.is_none();
        let way = way.unwrap_or_else(|| ScanStrategy::Twins(BTreeSet::new()));
        let after = after.map(|after| Bytes::copy_from_slice(after.as_bytes()));
        Self { reader, families: NeededRows::of(query).families(), way, after, is_over }
    }

    /// Restricts the rest of the scan to the twins in `ids`.
    pub(crate) fn narrow(&mut self, ids: BTreeSet<String>) {
        self.way = ScanStrategy::Twins(ids);
    }

    /// Starts a second thread that reads the remaining pages, until the scan is dropped or narrowed. Reading a page
    /// costs about as much as evaluating it. The twins keep their order, on which sums and tie-breaks depend.
    pub(crate) fn read_ahead<'scope>(&mut self, scope: &'scope Scope<'scope, '_>)
    where
        'a: 'scope,
    {
        let ScanStrategy::Ids(prefix) = &self.way else { return };
        let prefix = prefix.clone();
        let families = self.families.clone();
        let reader = self.reader;
        let mut after = self.after.clone();
        let (sender, pages) = sync_channel(READ_AHEAD_PAGES);
        let read = move || {
            loop {
                let page = reader.join(&families, prefix.as_bytes(), after.as_deref(), QUERY_PAGE_TWINS);
                after = page.as_ref().ok().and_then(|page| page.next.clone());
                if sender.send(page).is_err() || after.is_none() {
                    return;
                }
            }
        };
        if std::thread::Builder::new().name("twin-scan".to_owned()).spawn_scoped(scope, read).is_ok() {
            self.way = ScanStrategy::Ahead(pages);
        }
    }

    /// Returns true if the scan has reached its end.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over
    }

    /// Id of the last scanned twin.
    pub(crate) fn passed(&self) -> Option<&Bytes> {
        self.after.as_ref()
    }

    /// Reads the next page of twins. Each twin's rows are a consistent snapshot. The page may be empty although more
    /// pages follow. Does blocking I/O.
    pub(crate) fn next_page(&mut self) -> Result<Vec<SameKeyRows>, Refusal> {
        let failed = |error| unreadable("twins", error);
        let (keys, next) = match &self.way {
            ScanStrategy::Ids(prefix) => {
                let page = self.reader.join(&self.families, prefix.as_bytes(), self.after.as_deref(), QUERY_PAGE_TWINS);
                return Ok(self.pass(page.map_err(failed)?));
            }
            ScanStrategy::Ahead(pages) => {
                let page = pages.recv().map_err(|error| unreadable("twins", error))?;
                return Ok(self.pass(page.map_err(failed)?));
            }
            ScanStrategy::Site(site) => {
                let prefix = site_twin::prefix(site);
                let after = self.after.as_ref().map(|after| Bytes::from([&prefix[..], &after[..]].concat()));
                let listed = self.reader.scan(Family::SiteTwin, &prefix, after.as_deref(), QUERY_PAGE_TWINS);
                let listed = listed.map_err(failed)?;
                let keys: Vec<Bytes> = listed.rows.iter().map(|(key, _)| key.slice(prefix.len()..)).collect();
                let next = keys.last().filter(|_| listed.more).cloned();
                (keys, next)
            }
            ScanStrategy::Twins(ids) => {
                let after = self.after.as_deref().map(String::from_utf8_lossy);
                let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
                let mut left = ids.range::<str, _>((from, Bound::Unbounded));
                let keys: Vec<Bytes> =
                    left.by_ref().take(QUERY_PAGE_TWINS).map(|id| Bytes::copy_from_slice(id.as_bytes())).collect();
                let next = keys.last().filter(|_| left.next().is_some()).cloned();
                (keys, next)
            }
        };

        let mut rows = self.reader.join_keys(&self.families, &keys).map_err(failed)?;
        // Skip twins that were deleted since they were listed, or never existed.
        rows.retain(|rows| rows.value(0).is_some());
        Ok(self.pass(JoinedPage { rows, next }))
    }

    fn pass(&mut self, page: JoinedPage) -> Vec<SameKeyRows> {
        self.is_over = page.next.is_none();
        self.after = page.next;
        page.rows
    }
}

/// Returns the ids of a group's twins, or `None` if there are so many that scanning all twins is better. Does blocking
/// I/O.
pub(crate) fn twins_of_group(reader: &GroupReader, group: &SiteGroup) -> Result<Option<BTreeSet<String>>, Refusal> {
    let mut ids = BTreeSet::new();
    let mut after = None;
    while ids.len() <= GROUP_TWINS_MAX {
        let scanned = site_twin::scan_group(reader, (group, ""), after.as_deref(), GROUP_PAGE_TWINS);
        let (keys, has_more) = scanned.map_err(|error| unreadable("twins", error))?;
        for key in keys {
            ids.insert(site_twin::decode(&key).map_err(|error| unreadable("twins", error))?.1.to_string());
            after = Some(key);
        }
        if !has_more {
            return Ok(Some(ids));
        }
    }
    Ok(None)
}
