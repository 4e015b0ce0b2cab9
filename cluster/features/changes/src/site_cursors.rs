//! The position of a pass over a change's twins in each site.
//!
//! A change's rows are stored by site, and the twins themselves by id. If the twin ids of different sites interleave,
//! as MAC addresses do, a pass that goes site by site rereads most pages of the state file for each site. A pass that
//! always continues with the site whose cursor has the lowest twin id works on only a few pages at a time.
//!
//! A change that may halt still goes site by site, so that a halt leaves only a few sites partly changed.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twin_core::ids::SiteId;
use twin_storage::families::cluster::change_twins_of;

/// The position of a pass in one site.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SiteCursor {
    pub(crate) site: SiteId,
    /// The key of the last row that the pass has visited; `None` at the start.
    pub(crate) after: Option<Bytes>,
}

/// The order in which a pass visits twins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PassOrder {
    /// One site is finished before the next begins.
    BySite,
    /// All sites advance together, roughly in the order of twin ids.
    ByTwinId,
}

/// The sites that a pass has not finished.
pub(crate) struct SiteCursors {
    change: u64,
    order: PassOrder,
    /// Each cursor, keyed by the id of the last twin that it has visited. The id is left empty for
    /// [`PassOrder::BySite`].
    open: BTreeSet<(Bytes, SiteCursor)>,
    /// Deferred sites, which are visited after all other sites.
    deferred: VecDeque<SiteCursor>,
}

impl SiteCursors {
    /// Starts a pass over these sites of the change with this number.
    pub(crate) fn new(change: u64, order: PassOrder, sites: impl IntoIterator<Item = SiteId>) -> Self {
        let open = sites.into_iter().map(|site| (Bytes::new(), SiteCursor { site, after: None })).collect();
        Self { change, order, open, deferred: VecDeque::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.deferred.is_empty()
    }

    /// Removes and returns the next cursor. Its site counts as finished unless the cursor is pushed back.
    pub(crate) fn pop(&mut self) -> Option<SiteCursor> {
        self.open.pop_first().map(|(_, cursor)| cursor).or_else(|| self.deferred.pop_front())
    }

    /// Puts back the cursor of a site that has more twins.
    pub(crate) fn push(&mut self, cursor: SiteCursor) {
        let prefix = change_twins_of(self.change, &cursor.site);
        let key = cursor.after.as_deref().filter(|_| self.order == PassOrder::ByTwinId);
        let twin = key.and_then(|key| key.strip_prefix(&prefix[..])).unwrap_or_default();
        self.open.insert((Bytes::copy_from_slice(twin), cursor));
    }

    /// Puts back the cursor of a site that cannot advance now. In a pass by twin id, the cursor goes to the end of the
    /// queue, so that the other sites are not left half done.
    pub(crate) fn defer(&mut self, cursor: SiteCursor) {
        match self.order {
            PassOrder::BySite => self.push(cursor),
            PassOrder::ByTwinId => self.deferred.push_back(cursor),
        }
    }
}

#[cfg(test)]
mod tests {
    use twin_core::ids::TwinId;
    use twin_storage::families::cluster::change_twin;

    use super::*;

    /// Visits the twins of two sites with interleaved ids, one twin at a time, and returns the order of the visits.
    fn visited(order: PassOrder) -> String {
        let mut cursors = SiteCursors::new(7, order, ["north", "south-east"].map(|site| SiteId::new(site).unwrap()));
        let mut visited = String::new();
        while let Some(SiteCursor { site, after }) = cursors.pop() {
            let twins = if site.as_str() == "north" { ["a", "e", "g", "h"] } else { ["b", "c", "d", "f"] };
            let keys = twins.map(|twin| (twin, Some(change_twin(7, &site, &TwinId::new(twin).unwrap()))));
            if let Some((twin, after)) = keys.into_iter().find(|(_, key)| *key > after) {
                visited.push_str(twin);
                cursors.push(SiteCursor { site, after });
            }
        }
        visited
    }

    #[test]
    fn a_deferred_site_holds_up_the_others_only_in_a_pass_by_site() {
        for (order, expected) in [(PassOrder::BySite, ["a", "b"]), (PassOrder::ByTwinId, ["b", "a"])] {
            let mut cursors = SiteCursors::new(7, order, ["a", "b"].map(|site| SiteId::new(site).unwrap()));
            let first = cursors.pop().unwrap();
            cursors.defer(first);
            for site in expected {
                assert!(!cursors.is_empty());
                assert_eq!(cursors.pop().unwrap().site.as_str(), site);
            }
        }
    }

    #[test]
    fn a_pass_by_site_finishes_one_site_first() {
        assert_eq!(visited(PassOrder::BySite), "aeghbcdf");
    }

    #[test]
    fn a_pass_by_twin_id_continues_the_site_that_is_furthest_behind() {
        assert_eq!(visited(PassOrder::ByTwinId), "abecdfgh");
    }
}
