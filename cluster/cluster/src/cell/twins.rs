//! Submits commands to twins, and lists twins in pages.

use std::collections::BTreeMap;

use twin_consensus::CommitCallback;
use twin_consensus::refusals::owner_changed;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::grain::{ReplyHandle, TransactionRefusal, TransactionResult};
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::site::SiteGroup;
use twin_transports::server::SubmittedMessage;

use super::claim_queue::SubmittedCommand;
use super::handle::CellHandle;
use super::id_checks::check_lists;
use super::listing;
use super::listing::{TwinPage, TwinQuery};
use crate::feature::Nodes;
use crate::run_blocking;

impl CellHandle {
    /// Runs a command on a twin. The answer reflects a committed write or a linearizable read. `bytes` is the command's
    /// encoded size, for admission control.
    pub async fn call(&self, twin: &TwinId, command: TwinCommand, bytes: usize) -> Result<CommandAnswer, Refusal> {
        if let TwinCommand::InSite { site, command } = &command
            && command.names_site() == Some(site)
        {
            Box::pin(check_lists(self, twin, site)).await?;
        }

        let (sender, receiver) = tokio::sync::oneshot::channel();
        let reply = ReplyHandle::once(move |answer| {
            // The caller may have been cancelled. The command runs regardless.
            let _ = sender.send(answer);
        });
        self.submit(twin, command, bytes, reply);
        receiver.await.unwrap_or_else(|_| Err(owner_changed()))
    }

    /// Refuses if the id of a twin that this cell lacks has passed to another cell, where the twin may exist.
    ///
    /// A cell voids its claim before the id passes on, so only a void claim needs a current registry.
    ///
    /// **Invariant:** a caller that is not limited to a site gets [`Refusal::NotFound`] only after this check.
    pub(super) async fn confirm_missing(&self, twin: &TwinId) -> Result<(), Refusal> {
        let Some(claim) = self.node.registry.claim(twin)? else { return Ok(()) };
        if self.store.by_claim(twin, claim.number, || ()).is_none() {
            Box::pin(Nodes(&self.feature_context()).catch_up_registry()).await?;
        }
        self.check_claim(twin, &mut TwinCommand::Read)
    }

    /// Wraps the reply to a command, so that it passes [`Refusal::NotFound`] through [`Self::confirm_missing`].
    fn confirming_missing(&self, twin: &TwinId, command: &TwinCommand, reply: ReplyHandle) -> ReplyHandle {
        if !self.registry().has_further_cells() || matches!(command, TwinCommand::InSite { .. }) {
            return reply;
        }
        let this = self.clone();
        let twin = twin.clone();
        ReplyHandle::once(move |answer| {
            if !matches!(answer, Err(Refusal::NotFound { .. })) {
                return reply.send(answer);
            }
            let runtime = this.store.runtime.clone();
            runtime.spawn(async move { reply.send(this.confirm_missing(&twin).await.and(answer)) });
        })
    }

    /// Runs commands on an existing twin in order, and returns their answers. Each command comes with its encoded size.
    /// The commands are admitted as a whole, and share their commits. If `limit` names a site, twins of other sites are
    /// treated as missing.
    ///
    /// # Errors
    /// Fails without running any command if the twin or the site is not in this cell, or if the twin belongs to a box
    /// and the caller may not change it.
    pub(crate) async fn call_in_order(
        &self,
        twin: &TwinId,
        commands: Vec<(TwinCommand, usize)>,
        limit: Option<&SiteId>,
    ) -> Result<Vec<Result<CommandAnswer, Refusal>>, Refusal> {
        let mut batch = Vec::with_capacity(commands.len());
        let mut receivers = Vec::with_capacity(commands.len());
        for (command, bytes) in commands {
            let mut command = self.confine(command, limit)?;
            self.check_box_twin(twin, &command)?;
            self.check_claim(twin, &mut command)?;

            let (sender, receiver) = tokio::sync::oneshot::channel();
            let reply = ReplyHandle::once(move |answer| drop(sender.send(answer)));
            let reply = self.confirming_missing(twin, &command, reply);
            batch.push(SubmittedMessage { twin: twin.clone(), command, bytes, reply });
            receivers.push(receiver);
        }
        self.store.submit_all(batch);

        let mut answers = Vec::with_capacity(receivers.len());
        for receiver in receivers {
            answers.push(receiver.await.unwrap_or_else(|_| Err(owner_changed())));
        }
        Ok(answers)
    }

    /// Like [`CellHandle::call`], for callers with many commands in flight. `reply` is called exactly once, on any
    /// thread, possibly before this returns. Commands for one twin run in submission order.
    ///
    /// [`Refusal::Busy`] means that nothing was done. An exhausted budget is reported before this returns, unless the
    /// command first waits for a claim on its twin's id.
    pub fn submit(&self, twin: &TwinId, mut command: TwinCommand, bytes: usize, reply: ReplyHandle) {
        if let Err(refusal) = self.check_box_twin(twin, &command).and_then(|()| self.check_claim(twin, &mut command)) {
            return reply.send(Err(refusal));
        }
        if let Some(reply) = self.enter_site_gate(&command, self.confirming_missing(twin, &command, reply)) {
            self.dispatch(twin, SubmittedCommand { command, bytes, reply, urgent: false });
        }
    }

    /// Changes `tags` and `desired` of existing twins of one site atomically; see [`twin_core::grain::transact`]. If
    /// `limit` names a site, twins of other sites are treated as missing.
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
        // Check only the first twin's claim: all twins of a transaction must be in that twin's site, and so in its
        // cell.
        if let Some((twin, command)) = confined.first_mut() {
            self.check_claim(twin, command)?;
        }
        let read = self.confine(TwinCommand::ReadAlarms, limit)?;
        let first = confined.first().filter(|_| limit.is_none()).map(|(twin, _)| twin.clone());

        let result = self.store.transact(confined, &read, bytes).await;
        if let Err(TransactionRefusal { twin: Some(twin), refusal: Refusal::NotFound { .. } }) = &result
            && first.as_ref() == Some(twin)
        {
            self.confirm_missing(twin).await?;
        }
        result
    }

    /// Restricts a command to `site`, if one is given, so that twins of other sites are treated as missing. The twin's
    /// grain checks the restriction in the same turn that runs the command.
    ///
    /// # Errors
    /// The site is not in this cell now, so the cell cannot tell which twins the site has.
    pub fn confine(&self, command: TwinCommand, site: Option<&SiteId>) -> Result<TwinCommand, Refusal> {
        let Some(site) = site else { return Ok(command) };
        self.check_site(Some(site))?;
        Ok(TwinCommand::InSite { site: site.clone(), command: Box::new(command) })
    }

    /// Submits a batch of commands in order, more cheaply than calling [`CellHandle::submit`] for each. In a cluster of
    /// one cell, the batch is usually admitted as a whole, and `check_box_twin` is not applied.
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

    /// If the command names the site in which to create its twin, holds that site's gate until the command is answered,
    /// so that a deletion or move of the site waits for the command. Returns `None` if the site accepts no new twins;
    /// the refusal is then sent through `reply`.
    fn enter_site_gate(&self, command: &TwinCommand, reply: ReplyHandle) -> Option<ReplyHandle> {
        let Some(site) = command.names_site() else { return Some(reply) };
        let entered = self.gates.enter(site).and_then(|inside| Ok((inside, self.directory.lead()?)));
        match entered.map(|(inside, lead)| (inside, lead, self.directory.open_site(site))) {
            Ok((inside, _, Ok(_))) => return Some(inside.until_answered(reply)),
            // Confirm the leadership before refusing, since a partitioned leader's row of the site may be stale.
            Ok((_, lead, Err(refusal))) => {
                lead.prove(CommitCallback::call(move |led| reply.send(Err(led.err().unwrap_or(refusal)))));
            }
            Err(refusal) => reply.send(Err(refusal)),
        }
        None
    }

    /// Resolves once all twin changes submitted before the call are committed. The duration of the call equals the
    /// commit latency that a new change would see.
    pub async fn committed(&self) -> Result<(), Refusal> {
        self.store.confirm().await
    }

    /// A read barrier: resolves once everything committed before the call can be read here. Refused if another node
    /// leads.
    pub async fn committed_before(&self) -> Result<(), Refusal> {
        self.store.confirm_committed().await
    }

    /// Lists a page of twins, ordered by site and id.
    pub async fn list_twins(&self, query: TwinQuery) -> Result<TwinPage, Refusal> {
        self.list_twins_of(query, None).await
    }

    /// Like [`Self::list_twins`]. With a `group`, only twins of its sites are listed.
    pub async fn list_twins_of(&self, query: TwinQuery, group: Option<SiteGroup>) -> Result<TwinPage, Refusal> {
        self.store.confirm_committed().await?;
        self.check_site(query.site.as_ref())?;
        let cell = self.store.clone();
        run_blocking(move || listing::page(&cell, &query, group.as_ref())).await
    }

    /// Refuses if the site is not in this cell, or is sealed for a move.
    pub(crate) fn check_site(&self, site: Option<&SiteId>) -> Result<(), Refusal> {
        let Some(site) = site else { return Ok(()) };
        // Check the seal only on the leader, since other replicas do not learn when a site is unsealed.
        if self.role().is_active() {
            self.directory.sealed.check(site)?;
        }
        let found = self.directory.site(site)?;
        found.map(drop).ok_or_else(|| Refusal::SiteNotFound { site: site.clone() })
    }
}
