//! Commands for twins, and pages of twins.

use twin_consensus::CommitCallback;
use twin_consensus::refusals::owner_changed;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::grain::ReplyHandle;
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_transports::server::SubmittedMessage;

use super::claim_queue::SubmittedCommand;
use super::cluster::Cluster;
use super::export::{self, ExportPage, ExportQuery};
use super::id_checks;
use super::listing::{self, TwinPage, TwinQuery};
use super::query::TwinRecordContext;

impl Cluster {
    /// Carries out a command on a twin. The answer is committed, or a linearizable read. `bytes` is what the command weighs
    /// for admission: its encoded size.
    pub async fn call(&self, twin: &TwinId, command: TwinCommand, bytes: usize) -> Result<CommandAnswer, Refusal> {
        if let Some(site) = self.site_limit().filter(|site| command.names_site() == Some(site)) {
            Box::pin(id_checks::check_lists(self, twin, site)).await?;
        }
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let reply = ReplyHandle::once(move |answer| {
            // The caller may have gone; the command is carried out all the same.
            let _ = sender.send(answer);
        });
        self.submit(twin, command, bytes, reply);
        receiver.await.unwrap_or_else(|_| Err(owner_changed()))
    }

    /// Submits a command like [`Cluster::call`], for callers with many commands under way: `reply` is called once with the
    /// answer, maybe before this returns, on whichever thread has it. Commands for one twin are carried out in the order of the
    /// calls.
    ///
    /// [`Refusal::Busy`] comes before this returns, and then nothing was done.
    pub fn submit(&self, twin: &TwinId, command: TwinCommand, bytes: usize, reply: ReplyHandle) {
        let mut command = match self.within_limit(command) {
            Ok(command) => command,
            Err(refusal) => return reply.send(Err(refusal)),
        };
        if let Err(refusal) = self.check_claim(twin, &mut command) {
            return reply.send(Err(refusal));
        }
        if let Some(reply) = self.inside_its_site(&command, reply) {
            self.give(twin, SubmittedCommand { command, bytes, reply, urgent: false });
        }
    }

    /// Gives many commands to their twins at once, in their order, at less cost: as [`Cluster::submit`] for each.
    pub fn submit_all(&self, mut batch: Vec<SubmittedMessage>) {
        if self.has_further_cells() || self.site_limit.is_some() {
            for SubmittedMessage { twin, command, bytes, reply } in batch {
                self.submit(&twin, command, bytes, reply);
            }
            return;
        }
        if batch.iter().any(|submission| submission.command.names_site().is_some()) {
            let inside = |submission: SubmittedMessage| {
                let SubmittedMessage { twin, command, bytes, reply } = submission;
                let reply = self.inside_its_site(&command, reply)?;
                Some(SubmittedMessage { twin, command, bytes, reply })
            };
            batch = batch.into_iter().filter_map(inside).collect();
        }
        self.give_all(batch);
    }

    /// A command that puts a twin into a site stays inside the site's gate until it is answered. `None`: it may not go in, and its
    /// answer was sent.
    fn inside_its_site(&self, command: &TwinCommand, reply: ReplyHandle) -> Option<ReplyHandle> {
        let Some(site) = command.names_site() else { return Some(reply) };
        let entered = self.inner.gates.enter(site).and_then(|inside| Ok((inside, self.inner.directory.lead()?)));
        match entered.map(|(inside, lead)| (inside, lead, self.inner.directory.open_site(site))) {
            Ok((inside, _, Ok(_))) => return Some(inside.until_answered(reply)),
            // As with [`Directory::proven`](crate::directory::Directory::proven).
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
        self.inner.cell.confirm().await
    }

    /// Resolves once everything can be read here that was committed before the call. Refused where another node leads.
    pub async fn committed_before(&self) -> Result<(), Refusal> {
        self.inner.cell.confirm_committed().await
    }

    /// Twins by site and id, page by page.
    pub async fn list_twins(&self, query: TwinQuery) -> Result<TwinPage, Refusal> {
        self.inner.cell.confirm_committed().await?;
        self.has_site(query.site.as_ref())?;
        let cell = self.inner.cell.clone();
        tokio::task::spawn_blocking(move || listing::page(&cell, &query)).await.unwrap_or_else(|_| Err(owner_changed()))
    }

    /// Refuses to list twins of a site that is not here, or is leaving.
    pub(super) fn has_site(&self, site: Option<&SiteId>) -> Result<(), Refusal> {
        let Some(site) = site else { return Ok(()) };
        // Only the leader learns when a site is sealed no more.
        if self.role().is_active() {
            self.inner.directory.sealed.check(site)?;
        }
        let found = self.inner.directory.site(site)?;
        found.map(drop).ok_or_else(|| Refusal::SiteNotFound { site: site.clone() })
    }

    /// The first page of an export: twins by site and id, as the back office is shown them. A linearizable reading.
    pub async fn export(&self, query: ExportQuery) -> Result<ExportPage, Refusal> {
        self.inner.cell.confirm_committed().await?;
        self.export_on(query).await
    }

    /// A further page, or one of this node's own copy. It needs no reading of who leads: what is applied here never goes back behind the first
    /// page, so what is read now was committed when that was asked for, or later.
    pub async fn export_on(&self, query: ExportQuery) -> Result<ExportPage, Refusal> {
        let (cluster, is_active) = (self.clone(), self.role().is_active());
        let site = query.site.clone().filter(|_| is_active && self.has_further_cells());
        let page =
            move || export::page(TwinRecordContext { cluster: &cluster, is_active, are_versions_short: false }, &query);
        let page = tokio::task::spawn_blocking(page).await.unwrap_or_else(|_| Err(owner_changed()))?;
        // One that went meanwhile has left an empty page, which is no end.
        self.has_site(site.as_ref())?;
        Ok(page)
    }
}
