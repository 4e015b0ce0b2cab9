//! Sites that are sealed in this cell: on their way to another one, or gone there with their rows not yet deleted.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;

use crate::limits::RETRY_MOVE_MS;

/// Known to the leader. Looked at in each turn of a grain, which costs one read of memory where there is none.
#[derive(Debug, Default)]
pub(crate) struct SealedSites {
    is_any: AtomicBool,
    sites: RwLock<HashSet<SiteId>>,
}

impl SealedSites {
    /// Takes over what is committed.
    pub(super) fn load(&self, sealed: HashSet<SiteId>) {
        let mut sites = self.sites.write();
        self.is_any.store(!sealed.is_empty(), Ordering::SeqCst);
        *sites = sealed;
    }

    /// Seals a site: nothing begins in it from now on.
    pub(crate) fn insert(&self, site: &SiteId) {
        let mut sites = self.sites.write();
        sites.insert(site.clone());
        self.is_any.store(true, Ordering::SeqCst);
    }

    pub(crate) fn remove(&self, site: &SiteId) {
        let mut sites = self.sites.write();
        sites.remove(site);
        self.is_any.store(!sites.is_empty(), Ordering::SeqCst);
    }

    pub(crate) fn holds(&self, site: &SiteId) -> bool {
        self.is_any.load(Ordering::SeqCst) && self.sites.read().contains(site)
    }

    /// Refuses for a moment what concerns a sealed site.
    pub(crate) fn check(&self, site: &SiteId) -> Result<(), Refusal> {
        if self.holds(site) { Err(moves(site)) } else { Ok(()) }
    }
}

/// The answer while a site is between two cells. Gateways of all releases wait and send again.
pub(crate) fn moves(site: &SiteId) -> Refusal {
    Refusal::Busy {
        what: format!("the room for requests to site {site}, while it moves to another cell,"),
        retry_after_ms: RETRY_MOVE_MS,
    }
}

/// Takes the name of a twin's site out of a temporary refusal. Any site's gateway or token may have asked for the twin.
pub(super) fn without_site_name(mut refusal: Refusal, site: &SiteId) -> Refusal {
    if let Refusal::Busy { what: text, .. } | Refusal::Unavailable { message: text, .. } = &mut refusal {
        *text = text.replace(&format!("site {site}"), "the twin's site");
    }
    refusal
}
