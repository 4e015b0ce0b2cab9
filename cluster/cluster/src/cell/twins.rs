//! Commands for twins, and pages of twins.

use std::collections::BTreeMap;

use twin_consensus::CommitCallback;
use twin_consensus::refusals::owner_changed;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::grain::{ReplyHandle, TransactionResult};
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::site::SiteGroup;
use twin_transports::server::SubmittedMessage;

use super::claim_queue::SubmittedCommand;
use super::handle::CellHandle;
use super::id_checks::check_lists;
use super::listing;
use super::listing::{TwinPage, TwinQuery};
use crate::run_blocking;

impl CellHandle {
    /// Carries out a command on a twin. The answer is committed, or a linearizable read. `bytes` is what the command weighs
    /// for admission: its encoded size.
    pub async fn call(&self, twin: &TwinId, command: TwinCommand, bytes: usize) -> Result<CommandAnswer, Refusal> {
        if let TwinCommand::InSite { site, command } = &command
            && command.names_site() == Some(site)
        {
            Box::pin(check_lists(self, twin, site)).await?;
        }
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let reply = ReplyHandle::once(move |answer| {
            // The caller may have gone; the command is carried out all the same.
            let _ = sender.send(answer);
        });
        self.submit(twin, command, bytes, reply);
        receiver.await.unwrap_or_else(|_| Err(owner_changed()))
    }

    /// Submits a command like [`CellHandle::call`], for callers with many commands under way: `reply` is called once with the
    /// answer, maybe before this returns, on whichever thread has it. Commands for one twin are carried out in the order of the
    /// calls.
    ///
    /// [`Refusal::Busy`] comes before this returns, and then nothing was done.
    pub fn submit(&self, twin: &TwinId, mut command: TwinCommand, bytes: usize, reply: ReplyHandle) {
        if let Err(refusal) = self.check_box_twin(twin, &command).and_then(|()| self.check_claim(twin, &mut command)) {
            return reply.send(Err(refusal));
        }
        if let Some(reply) = self.enter_site_gate(&command, reply) {
            self.dispatch(twin, SubmittedCommand { command, bytes, reply, urgent: false });
        }
    }

    /// Changes `tags` and `desired` of existing twins of one site atomically; see [`twin_core::grain::transact`]. With a `limit`, twins of
    /// other sites do not exist.
    pub async fn transact(
        &self,
        commands: BTreeMap<TwinId, TwinCommand>,
        bytes: usize,
        limit: Option<&SiteId>,
    ) -> TransactionResult {
        let mut confined = Vec::with_capacity(commands.len());
        for (twin, command) in commands {
            let command = self.confine(command, limit)?;
            self.check_box_twin(&twin, &command)?;
            confined.push((twin, command));
        }
        // The first twin decides the site, and so the cell.
        if let Some((twin, command)) = confined.first_mut() {
            self.check_claim(twin, command)?;
        }
        let read = self.confine(TwinCommand::ReadAlarms, limit)?;
        self.store.transact(confined, &read, bytes).await
    }

    /// Limits a command to the twins of a site, if one is given: for it, twins of other sites do not exist. The twin checks the limit in the
    /// command's own turn.
    ///
    /// # Errors
    /// The site is not in this cell now, so the cell cannot tell which twins the site has.
    pub fn confine(&self, command: TwinCommand, site: Option<&SiteId>) -> Result<TwinCommand, Refusal> {
        let Some(site) = site else { return Ok(command) };
        self.check_site(Some(site))?;
        Ok(TwinCommand::InSite { site: site.clone(), command: Box::new(command) })
    }

    /// Gives many commands to their twins at once, in their order, at less cost: as [`CellHandle::submit`] for each.
    pub fn submit_all(&self, mut batch: Vec<SubmittedMessage>) {
        if self.registry().has_further_cells() {
            for SubmittedMessage { twin, command, bytes, reply } in batch {
                self.submit(&twin, command, bytes, reply);
            }
            return;
        }
        if batch.iter().any(|submission| submission.command.names_site().is_some()) {
            let inside = |submission: SubmittedMessage| {
                let SubmittedMessage { twin, command, bytes, reply } = submission;
                let reply = self.enter_site_gate(&command, reply)?;
                Some(SubmittedMessage { twin, command, bytes, reply })
            };
            batch = batch.into_iter().filter_map(inside).collect();
        }
        self.dispatch_all(batch);
    }

    /// A command that puts a twin into a site stays inside the site's gate until it is answered. `None`: it may not go in, and its
    /// answer was sent.
    fn enter_site_gate(&self, command: &TwinCommand, reply: ReplyHandle) -> Option<ReplyHandle> {
        let Some(site) = command.names_site() else { return Some(reply) };
        let entered = self.gates.enter(site).and_then(|inside| Ok((inside, self.directory.lead()?)));
        match entered.map(|(inside, lead)| (inside, lead, self.directory.open_site(site))) {
            Ok((inside, _, Ok(_))) => return Some(inside.until_answered(reply)),
            // As with [`Directory::proven`](crate::registry::directory::Directory::proven).
            Ok((_, lead, Err(refusal))) => {
                lead.prove(CommitCallback::call(move |led| reply.send(Err(led.err().unwrap_or(refusal)))));
            }
            Err(refusal) => reply.send(Err(refusal)),
        }
        None
    }

    /// Resolves once all changes of twins that were given before the call are committed: how long that takes is what another change
    /// would wait for.
    pub async fn committed(&self) -> Result<(), Refusal> {
        self.store.confirm().await
    }

    /// Resolves once everything can be read here that was committed before the call. Refused where another node leads.
    pub async fn committed_before(&self) -> Result<(), Refusal> {
        self.store.confirm_committed().await
    }

    /// Twins by site and id, page by page.
    pub async fn list_twins(&self, query: TwinQuery) -> Result<TwinPage, Refusal> {
        self.list_twins_of(query, None).await
    }

    /// Like [`Self::list_twins`]. With a `group`, twins of other sites do not exist.
    pub async fn list_twins_of(&self, query: TwinQuery, group: Option<SiteGroup>) -> Result<TwinPage, Refusal> {
        self.store.confirm_committed().await?;
        self.check_site(query.site.as_ref())?;
        let cell = self.store.clone();
        run_blocking(move || listing::page(&cell, &query, group.as_ref())).await
    }

    /// Refuses to list twins of a site that is not here, or is leaving.
    pub(crate) fn check_site(&self, site: Option<&SiteId>) -> Result<(), Refusal> {
        let Some(site) = site else { return Ok(()) };
        // Only the leader learns when a site is sealed no more.
        if self.role().is_active() {
            self.directory.sealed.check(site)?;
        }
        let found = self.directory.site(site)?;
        found.map(drop).ok_or_else(|| Refusal::SiteNotFound { site: site.clone() })
    }
}
