//! Claims, which keep twin ids unique across cells. A claim gives one site the right to create a twin with a given id.
//!
//! The first cell may create a twin with any unclaimed id. Before a further cell creates a twin, it asks the first
//! cell's leader for a claim on the id for the twin's site. This happens once per id, even if the twin is later deleted
//! and recreated. Reports, updates and deletions involve no other cell. If another site wants a claimed id, and the
//! claim's holder has no twin with that id, the claim is transferred. The rules are in [`claim_rules`].
//!
//! **Invariant:** while an id is being claimed, the first cell creates no twin with that id between the existence check
//! and the commit of the claim. The check is a command for the id's grain, so it runs after all earlier commands. Later
//! commands see either that the id is being granted, or the committed claim. All of this happens under one leadership.
//!
//! **Invariant:** once a claim is transferred, the previous holder's cell creates no twin under the old claim, even if
//! its registry replica still shows that claim. Claims are numbered, and each home slot (a hash bucket of twin ids)
//! stores the number up to which claims are void. These numbers move with a site to its new cell, and none of the
//! site's claims is transferred during the move.
//!
//! **Invariant:** a twin's versions never decrease. A claim carries the version floor that the id has in the first
//! cell, and the new twin's versions start above that floor.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use parking_lot::RecursiveRwLock;
use tokio::sync::mpsc;
use tokio::time::Instant;
use twin_consensus::LeaderEpoch;
use twin_consensus::boxed_future;
use twin_consensus::refusals::owner_changed;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::credentials::DeviceCredentials;
use twin_core::grain::{AnswerReceiver, ReplyHandle};
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::{CellId, Floor};
use twin_core::refusal::Refusal;
use twin_transports::server::SubmittedMessage;

use super::claim_queue::SubmittedCommand;
use super::handle::CellHandle;
use super::id_checks::{release_freed, take_unclaimable};
use crate::FIRST_CELL;
use crate::limits::{GRANTED_CLAIM_WAIT_MAX, RETRY_BUSY_MS};
use crate::node::{ClaimResults, member_request};
use crate::registry::directory::{ClaimRow, claim_rules, in_another_cell};

/// The twin ids for which the first cell's leader is currently granting claims.
pub(crate) type IdsBeingGranted = RecursiveRwLock<HashSet<TwinId>>;

/// The site in which a command may create its twin; `None` if it cannot create one.
pub(super) fn creation_site(command: &TwinCommand) -> Option<SiteId> {
    match command.bare() {
        TwinCommand::Put { site, .. } | TwinCommand::PutBriefly { site, .. } => {
            Some(site.clone().unwrap_or_else(SiteId::default_site))
        }
        TwinCommand::Attach { sender, may_create: true, .. } => Some(sender.gateway.site.clone()),
        TwinCommand::ChangeBoth { site, may_create: true, .. } => Some(site.clone()),
        TwinCommand::Once(once) => creation_site(&once.change),
        TwinCommand::InSite { site, command } => creation_site(command).filter(|named| named == site),
        _ => None,
    }
}

fn may_create_twin(command: &TwinCommand) -> bool {
    match command.bare() {
        TwinCommand::Put { .. }
        | TwinCommand::PutBriefly { .. }
        | TwinCommand::Attach { may_create: true, .. }
        | TwinCommand::ChangeBoth { may_create: true, .. } => true,
        TwinCommand::Once(once) => may_create_twin(&once.change),
        TwinCommand::InSite { site, command } => command.names_site() == Some(site) && may_create_twin(command),
        _ => false,
    }
}

/// Fills in the site that has claimed the id, if the command is a PUT that names no site.
fn name_site(command: &mut TwinCommand, claimed_by: &SiteId) {
    match command.bare_mut() {
        TwinCommand::Put { site, .. } | TwinCommand::PutBriefly { site, .. } => {
            site.get_or_insert_with(|| claimed_by.clone());
        }
        TwinCommand::Once(once) => name_site(&mut once.change, claimed_by),
        _ => {}
    }
}

impl CellHandle {
    /// Refuses a command for a twin that belongs to another cell. Allows a command that can create the twin in an
    /// explicitly named site, since that site may take over the id. If a site of this cell has claimed the id, fills
    /// that site into a PUT that names no site.
    pub(crate) fn check_claim(&self, twin: &TwinId, command: &mut TwinCommand) -> Result<(), Refusal> {
        let registry = &self.node.registry;
        // A caller who is limited to a site of this cell has no twins in other cells, and must not learn that such
        // twins exist.
        if !registry.has_further_cells() || matches!(command, TwinCommand::InSite { .. }) {
            return Ok(());
        }
        let Some(claim) = registry.claim(twin)? else { return Ok(()) };
        match registry.placed(&claim.site)? {
            // The claiming site was deleted, which freed the id. Only the first cell knows whether the id is still
            // free.
            None if self.id == FIRST_CELL => Ok(()),
            Some(row) if row.cell == self.id => {
                name_site(command, &claim.site);
                Ok(())
            }
            _ if may_create_twin(command) && command.names_site().is_some() => Ok(()),
            _ => Err(in_another_cell(format_args!("twin {twin}"))),
        }
    }

    /// Whether the first cell can run a twin-creating command right away. If not, it must first ask the cell whose site
    /// has claimed the id.
    fn may_create_without_claim(&self, twin: &TwinId, command: &TwinCommand) -> Result<bool, Refusal> {
        let registry = &self.node.registry;
        let Some(claim) = registry.claim(twin)? else { return Ok(true) };
        // The first cell's home slots do not record the versions that the id reached in other cells, so apply the
        // claim's version floor.
        self.store.raise_floor(twin, claim.floor);
        let holder = registry.placed(&claim.site)?;
        Ok(claim_rules::first_may_make(&claim, creation_site(command).as_ref(), holder.as_ref()))
    }

    /// Passes a command to its twin's grain. A command that may create the twin first waits for a claim, if it needs
    /// one.
    pub(crate) fn dispatch(&self, twin: &TwinId, submitted: SubmittedCommand) {
        if self.id != FIRST_CELL {
            return self.dispatch_in_further_cell(twin, submitted);
        }
        let registry = &self.node.registry;
        let submitted = if registry.has_further_cells() {
            let Some(submitted) = self.waiting_for_claims.queue_if_twin_waits(twin, submitted) else { return };
            submitted
        } else {
            submitted
        };

        if !may_create_twin(&submitted.command) {
            return self.submit_to_grain(twin, submitted);
        }

        // The lock is held until the grain has the command. It is taken recursively, because a reply may run inline and
        // submit another command.
        let granting = self.node.granting.read();
        let refusal = if granting.contains(twin) {
            is_being_granted(twin)
        } else if registry.has_further_cells() {
            match self.may_create_without_claim(twin, &submitted.command) {
                Ok(true) => return self.submit_to_grain(twin, submitted),
                Ok(false) => {
                    drop(granting);
                    return self.wait_for_claim(twin, submitted);
                }
                Err(refusal) => refusal,
            }
        } else {
            return self.submit_to_grain(twin, submitted);
        };

        drop(granting);
        submitted.reply.send(Err(refusal));
    }

    /// Passes a batch to the grains in one call if no claims are involved, and otherwise dispatches its commands one by
    /// one.
    pub(crate) fn dispatch_all(&self, batch: Vec<SubmittedMessage>) {
        if self.id == FIRST_CELL {
            let makes = batch.iter().any(|submission| may_create_twin(&submission.command));
            // As in `dispatch`, the lock keeps new grants from starting until the grains have the commands.
            let granting = makes.then(|| self.node.granting.read());
            if granting.as_ref().is_none_or(|granting| granting.is_empty()) && !self.node.registry.has_further_cells() {
                return self.store.submit_all(batch);
            }
        }
        for SubmittedMessage { twin, command, bytes, reply } in batch {
            self.dispatch(&twin, SubmittedCommand { command, bytes, reply, urgent: false });
        }
    }

    fn submit_to_grain(&self, twin: &TwinId, SubmittedCommand { command, bytes, reply, urgent }: SubmittedCommand) {
        if urgent {
            self.store.submit_urgent(twin, command, bytes, reply);
        } else {
            self.store.submit(twin, command, bytes, reply);
        }
    }

    /// Submits a command in a further cell. It is queued behind any commands of the same twin that wait for a claim.
    fn dispatch_in_further_cell(&self, twin: &TwinId, submitted: SubmittedCommand) {
        let Some(submitted) = self.waiting_for_claims.queue_if_twin_waits(twin, submitted) else { return };
        let Some(site) = creation_site(&submitted.command) else { return self.submit_to_grain(twin, submitted) };
        let registry = &self.node.registry;
        let claim = registry.claim(twin).and_then(|claim| {
            let placed = registry.placed(&site)?;
            let own = self.directory.placed(&site)?;
            Ok(claim.filter(|claim| claim_rules::further_may_make(claim, &site, placed.as_ref(), own.as_ref())))
        });
        match claim {
            Ok(Some(claim)) => {
                self.store.raise_floor(twin, claim.floor);
                if let Some(submitted) = self.submit_under_claim(twin, &claim, submitted) {
                    self.wait_for_claim(twin, submitted);
                }
            }
            Ok(None) => self.wait_for_claim(twin, submitted),
            Err(refusal) => submitted.reply.send(Err(refusal)),
        }
    }

    /// Submits a twin-creating command under the claim that the twin's site holds. If the claim is void, returns the
    /// command to the caller instead.
    fn submit_under_claim(
        &self,
        twin: &TwinId,
        claim: &ClaimRow,
        submitted: SubmittedCommand,
    ) -> Option<SubmittedCommand> {
        let mut submitted = Some(submitted);
        self.store.by_claim(twin, claim.number, || {
            if let Some(submitted) = submitted.take() {
                self.submit_to_grain(twin, submitted);
            }
        });
        submitted
    }

    fn wait_for_claim(&self, twin: &TwinId, mut submitted: SubmittedCommand) {
        let Some(site) = creation_site(&submitted.command) else { return self.submit_to_grain(twin, submitted) };
        submitted.reply = submitted.reply.traced_under(&self.store.current_span());
        if self.waiting_for_claims.wait(twin, site, submitted) {
            let this = self.clone();
            let lead = self.lead_epoch();
            self.node.tasks.spawn(async move { this.request_pending_claims(lead).await });
        }
    }

    /// The epoch of this node's leadership of the cell; `None` if it does not lead.
    fn lead_epoch(&self) -> Option<LeaderEpoch> {
        self.store.lead().ok().map(|lead| lead.epoch)
    }

    /// Requests claims until no command is waiting for a claim. `lead` is the leader epoch in which the first command
    /// was queued.
    ///
    /// **Invariant:** a command may create a twin only in the leader epoch in which it passed its site's gate. In a
    /// later epoch, another leader may have moved or deleted the site.
    #[boxed_future]
    async fn request_pending_claims(&self, lead: Option<LeaderEpoch>) {
        let waiting = &self.waiting_for_claims;
        let still_leads = || lead.is_some() && self.lead_epoch() == lead;
        while let Some(mut wanted) = waiting.next_wanted() {
            for (twin, why) in take_unclaimable(self, &mut wanted).await {
                while let Some(submitted) = waiting.take(&twin, true) {
                    if may_create_twin(&submitted.command) {
                        submitted.reply.send(Err(why.refusal(&twin, &submitted.command)));
                    } else {
                        self.submit_to_grain(&twin, submitted);
                    }
                }
            }

            if wanted.is_empty() {
                continue;
            }

            let first = self.node().cell(FIRST_CELL).filter(|first| first.role().is_active());
            let answered: Result<ClaimResults, Refusal> = match first {
                _ if !still_leads() => Err(owner_changed()),
                Some(first) => first.grant_claims(self.id, wanted.clone()).await,
                None => {
                    self.node()
                        .ask_leader(FIRST_CELL, member_request::Claims { cell: self.id, wanted: wanted.clone() })
                        .await
                }
            };

            // Wait for the claims to reach the local registry replica: a grain creates no twin while that replica
            // assigns the id to another cell.
            let deadline = Instant::now() + GRANTED_CLAIM_WAIT_MAX;
            for ((twin, _), claim) in wanted.iter().zip(answered.iter().flatten()) {
                let Ok(claim) = claim else { continue };
                self.registry().wait_for_granted_claim(twin, claim, deadline).await;
            }

            let answered = match answered {
                Ok(_) if !still_leads() => vec![Err(owner_changed()); wanted.len()],
                Ok(claimed) if claimed.len() == wanted.len() => claimed,
                Ok(_) => vec![Err(owner_changed()); wanted.len()],
                Err(refusal) => vec![Err(refusal); wanted.len()],
            };
            for ((twin, _), claimed) in wanted.iter().zip(answered) {
                while let Some(submitted) = waiting.take(twin, claimed.is_err()) {
                    match &claimed {
                        _ if !may_create_twin(&submitted.command) => self.submit_to_grain(twin, submitted),
                        Err(refusal) => submitted.reply.send(Err(refusal.clone())),
                        Ok(claim) => self.submit_granted(twin, claim, submitted),
                    }
                }
            }
        }
    }

    /// Submits a command whose claim was granted. Refuses it as busy if the claim has since been transferred, or is for
    /// another site.
    fn submit_granted(&self, twin: &TwinId, claim: &ClaimRow, submitted: SubmittedCommand) {
        self.store.raise_floor(twin, claim.floor);
        let is_for_it = creation_site(&submitted.command).as_ref() == Some(&claim.site);
        let submitted = if !is_for_it {
            Some(submitted)
        } else if self.id == FIRST_CELL {
            let granting = self.node.granting.read();
            let current = self.node.registry.claim(twin).ok().flatten();
            if claim_rules::first_may_use_grant(claim, current.as_ref(), granting.contains(twin)) {
                return self.submit_to_grain(twin, submitted);
            }
            Some(submitted)
        } else {
            self.submit_under_claim(twin, claim, submitted)
        };
        if let Some(submitted) = submitted {
            submitted.reply.send(Err(is_being_granted(twin)));
        }
    }

    /// Grants claims on the `wanted` ids to sites of `cell`. Runs on the first cell's leader. If another site has a
    /// twin with one of the ids, only that id is refused.
    ///
    /// Another site's claim is transferred if that site has no such twin. The holder's cell confirms this, and from
    /// then on creates no twin under the old claim.
    #[boxed_future]
    pub(crate) async fn grant_claims(
        &self,
        cell: CellId,
        wanted: Vec<(TwinId, SiteId)>,
    ) -> Result<ClaimResults, Refusal> {
        let registry = &self.node.registry;
        let lead = registry.lead()?;

        let _no_backup_fixes_its_point = self.transfer_locks.claims.read().await;
        // From here on, commands that may create a twin check for claims.
        registry.refresh_has_further_cells();
        let granted = IdGrantGuard::begin(&self.node.granting, &wanted);

        let mut claimed: Vec<Result<ClaimRow, Refusal>> = Vec::with_capacity(wanted.len());
        let mut held: BTreeMap<CellId, Vec<(usize, Option<u64>)>> = BTreeMap::new();
        // Requested ids that are already claimed by a site in a further cell. Each entry holds the id's index in
        // `wanted`, that site, and the site's epoch (`None` if the site is moving).
        let mut passing: Vec<(usize, SiteId, Option<u64>)> = Vec::new();

        for (at, (twin, site)) in wanted.iter().enumerate() {
            let before = registry.claim(twin)?;
            let floor = claim_rules::floor_of_new_claim(before.as_ref(), self.store.floor(twin));
            claimed.push(
                if let Err(refusal) = claim_rules::check_may_ask(cell, site, registry.placed(site)?.as_ref()) {
                    Err(refusal)
                } else if !granted.ids.contains(twin) {
                    Err(is_being_granted(twin))
                } else {
                    let holder = before.as_ref().map(|claim| registry.placed(&claim.site)).transpose()?.flatten();
                    if let Some(freeing) = claim_rules::cell_that_must_free(site, before.as_ref(), holder.as_ref()) {
                        held.entry(freeing.cell).or_default().push((at, freeing.void_up_to));
                        if let Some(before) = before.filter(|_| freeing.cell != FIRST_CELL) {
                            let latest_move = registry.latest_move(&before.site)?;
                            let epoch = claim_rules::settled_epoch(holder.as_ref(), latest_move.as_ref());
                            passing.push((at, before.site, epoch));
                        }
                    }
                    Ok(ClaimRow { site: site.clone(), floor, number: registry.next_claim(&lead) })
                },
            );
        }

        let further: Vec<CellId> = held.keys().copied().filter(|holder| *holder != FIRST_CELL).collect();
        for (holder, ids) in held {
            let asked: Vec<_> = ids.iter().map(|(at, number)| (wanted[*at].0.clone(), *number)).collect();
            let freed = match self.node().cell(holder).filter(|part| part.role().is_active()) {
                Some(part) => part.free_ids(asked).await,
                None => self.node().ask_leader(holder, member_request::Free { cell: holder, ids: asked }).await,
            };
            let freed: FreedIdFloors = freed.unwrap_or_else(|refusal| vec![Err(refusal); ids.len()]);
            let unanswered = std::iter::repeat_with(|| Err(owner_changed()));
            for ((at, _), floor) in ids.iter().zip(freed.into_iter().chain(unanswered)) {
                claimed[*at] = match (floor, claimed[*at].clone()) {
                    (Ok(floor), Ok(claim)) => Ok(claim_rules::freed(claim, floor)),
                    (Err(refusal), _) | (_, Err(refusal)) => Err(refusal),
                };
            }
        }

        passing.retain(|(at, ..)| claimed[*at].is_ok());
        let _no_move_or_recovery_begins =
            if passing.is_empty() { None } else { Some(registry.writing_under(&lead).await?) };
        if !passing.is_empty() {
            // Refuse while a cell that freed an id is being recovered: the recovery may bring back a twin with that id.
            further.iter().try_for_each(|holder| registry.check_takes_sites(*holder).map_err(|_| owner_changed()))?;
        }
        for (at, holder, asked_at) in passing {
            let placed = registry.placed(&holder)?;
            let latest_move = registry.latest_move(&holder)?;
            if !claim_rules::may_pass_on(asked_at, claim_rules::settled_epoch(placed.as_ref(), latest_move.as_ref())) {
                claimed[at] = Err(is_being_granted(&wanted[at].0));
            }
        }

        let new = wanted.iter().zip(&claimed);
        let new: Vec<(TwinId, ClaimRow)> =
            new.filter_map(|((twin, _), claim)| Some((twin.clone(), claim.clone().ok()?))).collect();
        if new.is_empty() {
            lead.proven().await?;
        } else {
            registry.commit_claims(&lead, &new).await?;
        }
        Ok(claimed)
    }

    /// Voids this cell's claims on `ids` up to the given claim numbers, and checks that the cell has no twins with
    /// these ids. Returns the version floor of each free id.
    ///
    /// **Invariant:** each existence check is a command for the id's grain, so it runs after every command that was
    /// submitted under a claim that is now void.
    #[boxed_future]
    pub(crate) async fn free_ids(&self, ids: Vec<(TwinId, Option<u64>)>) -> Result<FreedIdFloors, Refusal> {
        let lead = self.store.lead()?;

        let claims: Vec<(TwinId, u64)> =
            ids.iter().filter_map(|(twin, number)| Some((twin.clone(), (*number)?))).collect();
        if !claims.is_empty() {
            self.store.void_claims(&lead, &claims).await?;
        }

        let (answer, mut answers) = mpsc::unbounded_channel();
        let answer: Arc<dyn AnswerReceiver> = Arc::new(IndexedAnswerSender(answer));
        let read_command = |(at, (twin, _)): (usize, &(TwinId, Option<u64>))| {
            let reply = ReplyHandle::shared(Arc::clone(&answer), at as u32);
            SubmittedMessage { twin: twin.clone(), command: TwinCommand::Read, bytes: 0, reply }
        };
        self.store.submit_all_under(&lead, ids.iter().enumerate().map(read_command).collect());
        drop(answer);

        let mut freed: FreedIdFloors = vec![Err(owner_changed()); ids.len()];
        while let Some((at, found)) = answers.recv().await {
            freed[at as usize] = match found {
                Err(Refusal::NotFound { .. }) => self.may_free(&ids[at as usize].0),
                Ok(CommandAnswer::Document { document, .. }) => Err(Refusal::OtherSite { site: document.site }),
                Ok(_) => Err(owner_changed()),
                Err(refusal) => Err(refusal),
            };
        }

        release_freed(self, &lead, &ids, &freed).await?;
        Ok(freed)
    }

    /// Checks that an id without a twin in this cell may be freed, and returns its version floor.
    ///
    /// **Invariant:** a disabled device stays disabled. A device's credentials and disabled state outlive its twin and
    /// stay in this cell, so the id is not freed if the device is disabled or has its own credentials.
    fn may_free(&self, twin: &TwinId) -> Result<Floor, Refusal> {
        if self.directory.device_credentials(twin)? != DeviceCredentials::default() {
            let message = format!(
                "device id {twin} is still reserved by another site, where the device is disabled or has its own \
                 credentials. To release the id, create the twin in that site, enable the device or reset it to \
                 its derived key, and delete the twin again"
            );
            return Err(Refusal::Invalid { message });
        }
        Ok(self.store.floor(twin))
    }
}

/// For each id, its version floor, or the reason why the id is not free.
pub(crate) type FreedIdFloors = Vec<Result<Floor, Refusal>>;

pub(crate) fn is_being_granted(twin: &TwinId) -> Refusal {
    Refusal::Busy { what: format!("another site is registering twin id {twin}"), retry_after_ms: RETRY_BUSY_MS }
}

/// Guard that marks ids as being granted until the guard is dropped.
struct IdGrantGuard<'a> {
    granting: &'a IdsBeingGranted,
    ids: HashSet<TwinId>,
}

impl<'a> IdGrantGuard<'a> {
    /// Marks the `wanted` ids as being granted, except ids that another request is already granting.
    fn begin(granting: &'a IdsBeingGranted, wanted: &[(TwinId, SiteId)]) -> Self {
        let mut all = granting.write();
        let ids = wanted.iter().map(|(twin, _)| twin.clone()).filter(|twin| all.insert(twin.clone())).collect();
        Self { granting, ids }
    }
}

impl Drop for IdGrantGuard<'_> {
    fn drop(&mut self) {
        let mut all = self.granting.write();
        for twin in &self.ids {
            all.remove(twin);
        }
    }
}

struct IndexedAnswerSender(mpsc::UnboundedSender<(u32, Result<CommandAnswer, Refusal>)>);

impl AnswerReceiver for IndexedAnswerSender {
    fn answer(&self, number: u32, answer: Result<CommandAnswer, Refusal>) {
        // The send fails only if the caller was cancelled.
        let _ = self.0.send((number, answer));
    }
}
