//! Caches the expanded roles until a role, a site or a person changes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use twin_cluster::rows::unreadable;
use twin_core::refusal::Refusal;
use twin_storage::KeyWatch;
use twin_storage::families::{Family, person, site};

use crate::address_book::AddressBook;
use crate::directory::PeopleDirectory;
use crate::feature::People;
use crate::limits::{SITES_LAG_MAX, WATCHED_KEYS_MAX};

#[derive(Default)]
pub(crate) struct Cache {
    directory: Mutex<Option<CachedDirectory>>,
    /// The address book, with a watch of the people's rows.
    addresses: Mutex<Option<(Arc<AddressBook>, KeyWatch)>>,
}

struct CachedDirectory {
    directory: Arc<PeopleDirectory>,
    /// The revision of the definitions, which an edit of a site's tags also raises.
    revision: u64,
    /// The monotonic time at which the directory was built.
    built_at: Duration,
    sites: KeyWatch,
    /// Whether a site has been created or deleted, or its profile has changed, since the directory was built.
    is_outdated: bool,
}

impl People {
    /// Returns the roles and sites from this node's copy of the registry. While sites are being created or deleted, the
    /// result may lag by up to three seconds, to avoid expanding the roles for every request. Does blocking I/O.
    pub fn directory(&self) -> Result<Arc<PeopleDirectory>, Refusal> {
        self.directory_within(SITES_LAG_MAX)
    }

    /// Like [`Self::directory`], without any lag. For decisions with lasting effects.
    pub fn current_directory(&self) -> Result<Arc<PeopleDirectory>, Refusal> {
        self.directory_within(Duration::ZERO)
    }

    /// Returns the address book for the current directory and people. Does blocking I/O.
    pub fn address_book(&self) -> Result<Arc<AddressBook>, Refusal> {
        let mut cached = self.state.cache.addresses.lock();
        let directory = self.current_directory()?;
        let is_current = |(book, people): &(Arc<AddressBook>, KeyWatch)| {
            let has_same_people = people.drain().is_some_and(|changed| changed.is_empty());
            Arc::ptr_eq(&book.directory, &directory) && (has_same_people || !directory.reads_claims())
        };
        let (book, people) = if let Some(current) = cached.take().filter(is_current) {
            current
        } else {
            let people = self.watch(person::FAMILY);
            (Arc::new(AddressBook::read(self, directory)?), people)
        };
        *cached = Some((book.clone(), people));
        Ok(book)
    }

    fn directory_within(&self, lag: Duration) -> Result<Arc<PeopleDirectory>, Refusal> {
        let mut cached = self.state.cache.directory.lock();
        // Read the revision first, so that the definitions read afterwards are at least as new.
        let revision = self.automation.stored_revision()?;
        if let Some(own) = cached.as_mut().filter(|own| own.revision == revision) {
            let is_same = |key: &Bytes| self.has_same_site(&own.directory, key).unwrap_or(false);
            own.is_outdated = own.is_outdated || !own.sites.drain().is_some_and(|changed| changed.iter().all(is_same));
            if !own.is_outdated || self.cell.clock().monotonic() < own.built_at + lag {
                return Ok(own.directory.clone());
            }
        }
        let sites = self.watch(Family::Site);
        let directory =
            Arc::new(PeopleDirectory::new(&self.automation.stored_definitions()?, self.cell.site_profiles().all()?)?);
        let built_at = self.cell.clock().monotonic();
        *cached = Some(CachedDirectory { directory: directory.clone(), revision, built_at, sites, is_outdated: false });
        Ok(directory)
    }

    /// Returns true if a site whose row has changed still matches the directory. Most changes, such as a move, do not
    /// affect roles.
    fn has_same_site(&self, directory: &PeopleDirectory, key: &Bytes) -> Result<bool, Refusal> {
        let id = site::decode(key).map_err(|error| unreadable("sites", error))?;
        let exists = self.cell.reader().get(Family::Site, key).map_err(|error| unreadable("sites", error))?.is_some();
        let profile = exists.then(|| self.cell.site_profiles().of(&id)).transpose()?;
        let known = directory.sites().binary_search_by(|(site, _)| site.cmp(&id));
        Ok(known.ok().map(|at| &directory.sites()[at].1) == profile.as_ref())
    }

    /// Starts a watch. Call it before the rows are read, so that no change is missed.
    fn watch(&self, family: Family) -> KeyWatch {
        self.cell.reader().watch(vec![family], Bytes::new(), WATCHED_KEYS_MAX)
    }
}
