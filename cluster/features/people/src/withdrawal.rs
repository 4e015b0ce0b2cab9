//! Ensures that sessions stay invalid once the sign-in settings have stopped accepting them.
//!
//! The current settings decide at each request whether a session is valid. Only new settings could make a refused
//! session valid again.
//!
//! **Invariant:** refused sessions and codes are deleted before new settings are stored. People's claims are kept for
//! notifications.

use twin_cluster::rows::{encode, unreadable};
use twin_cluster::run_blocking;
use twin_consensus::WriteGuard;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::person::FAMILY;

use crate::directory::PeopleDirectory;
use crate::feature::People;
use crate::limits::REWRITTEN_PEOPLE_MAX;
use crate::person::Person;
use crate::sessions::parse;

impl Person {
    /// Deletes the sessions and codes that the current settings refuse. If `ends_trust` is set, also deletes them if
    /// the person signed in at a provider and the row does not record whether the sign-in relied on
    /// `trustAddresses`.
    pub(crate) fn drop_refused(&mut self, directory: &PeopleDirectory, ends_trust: bool) {
        let may_need_trust = self.identity.needs_trust.is_none() && !self.identity.issuer.is_empty();
        if !directory.accepts(&self.identity) || ends_trust && may_need_trust {
            self.sessions.clear();
            self.codes.clear();
        }
    }
}

impl People {
    /// Deletes all refused sessions before new settings are stored. `will_trust` says whether the new settings trust
    /// addresses. Must run on the first cell's leader.
    pub(crate) async fn drop_refused_sessions(&self, will_trust: bool) -> Result<(), Refusal> {
        let mut after: Option<bytes::Bytes> = None;
        loop {
            let writing = WriteGuard::new(self.cell.lead()?, self.state.writing.lock().await)?;
            writing.confirm().await?;
            let this = self.clone();

            let (rows, next) = run_blocking(move || {
                let directory = this.directory()?;
                let provider = directory.sign_in.as_ref().and_then(|settings| settings.provider.as_ref());
                let ends_trust = !will_trust && provider.is_some_and(|provider| provider.trusts_addresses);
                let page = this.cell.reader().scan(FAMILY, &[], after.as_deref(), REWRITTEN_PEOPLE_MAX);
                let page = page.map_err(|error| unreadable("people", error))?;
                let mut rows = Vec::new();
                for (key, row) in &page.rows {
                    let stored = parse(row)?;
                    let mut person = stored.clone();
                    person.drop_refused(&directory, ends_trust);
                    rows.extend((person != stored).then(|| RowChange::put(FAMILY, key.clone(), encode(&person))));
                }
                Ok::<_, Refusal>((rows, page.rows.last().filter(|_| page.more).map(|(key, _)| key.clone())))
            })
            .await?;

            if !rows.is_empty() {
                writing.commit(rows).await?;
            }
            after = next;
            if after.is_none() {
                return Ok(());
            }
        }
    }
}
