//! Claims: the right of a site in a further cell to have a twin of an id. Ids are unique in the whole cluster.
//!
//! The first cell makes twins of all ids that no other has claimed. Before a further cell makes one, it claims the id for the twin's site from the
//! leader of the first cell: once for an id, whatever becomes of its twins. Reports, changes and deletes need no word to other cells. A claim
//! passes on to a site that wants the id when its holder has no such twin.
//!
//! **Invariant:** of an id that is being claimed, the first cell begins no twin between the look whether there is one and the commit of the claim.
//! The look is a command for the id's grain, behind all that were given before; what comes after finds the id among those being granted,
//! or the claim. All three are under one lead.
//!
//! **Invariant:** of an id that passes on, the cell that had it makes no twin by its old claim, though its copy of the registry may still have that.
//! Claims are numbered, and home slots keep up to which number they are void. A site that moves takes that along.
//!
//! **Invariant:** versions never go back. A claim carries the floor that the id has in the first cell, and the twin begins above it.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use tokio::sync::mpsc;
use twin_consensus::refusals::owner_changed;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::credentials::DeviceCredentials;
use twin_core::grain::{AnswerReceiver, ReplyHandle};
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::{CellId, Floor};
use twin_core::refusal::Refusal;
use twin_transports::server::Submission;

use super::cluster::Cluster;
use super::questions::{ClaimResults, MemberRequest};
use crate::FIRST_CELL;
use crate::directory::{ClaimRow, in_another_cell};
use crate::limits::{CLAIMS_AT_ONCE_MAX, CLAIMS_WAITING_MAX, RETRY_BUSY_MS};

/// Ids that are being granted to further cells, on the leader of the first one.
pub(crate) type IdsBeingGranted = RwLock<HashSet<TwinId>>;

/// A command on its way into the cell.
pub(super) struct SubmittedCommand {
    pub(super) command: TwinCommand,
    pub(super) bytes: usize,
    pub(super) reply: ReplyHandle,
    /// An alarm waits for the claim.
    pub(super) urgent: bool,
}

/// Commands of a further cell that wait for claims, those of a twin in their order.
#[derive(Default)]
pub(crate) struct ClaimQueue(Mutex<ClaimQueueState>);

#[derive(Default)]
struct ClaimQueueState {
    given: HashMap<TwinId, VecDeque<SubmittedCommand>>,
    count: usize,
    /// The claims that were not asked for yet.
    wanted: Vec<(TwinId, SiteId)>,
    is_asking: bool,
}

/// The site in which a command may make its twin; `None`: it makes none.
fn makes_in(command: &TwinCommand) -> Option<SiteId> {
    match command.bare() {
        TwinCommand::Put { site, .. } | TwinCommand::PutBriefly { site, .. } => {
            Some(site.clone().unwrap_or_else(SiteId::default_site))
        }
        TwinCommand::Attach { sender, may_create: true, .. } => Some(sender.gateway.site.clone()),
        TwinCommand::ChangeBoth { site, may_create: true, .. } => Some(site.clone()),
        TwinCommand::Once(once) => makes_in(&once.change),
        TwinCommand::InSite { site, command } => makes_in(command).filter(|named| named == site),
        _ => None,
    }
}

fn may_make(command: &TwinCommand) -> bool {
    match command.bare() {
        TwinCommand::Put { .. }
        | TwinCommand::PutBriefly { .. }
        | TwinCommand::Attach { may_create: true, .. }
        | TwinCommand::ChangeBoth { may_create: true, .. } => true,
        TwinCommand::Once(once) => may_make(&once.change),
        TwinCommand::InSite { site, command } => command.names_site() == Some(site) && may_make(command),
        _ => false,
    }
}

/// A PUT that names no site is for the one that has the id.
fn name_site(command: &mut TwinCommand, claimed_by: &SiteId) {
    match command.bare_mut() {
        TwinCommand::Put { site, .. } | TwinCommand::PutBriefly { site, .. } => {
            site.get_or_insert_with(|| claimed_by.clone());
        }
        TwinCommand::Once(once) => name_site(&mut once.change, claimed_by),
        _ => {}
    }
}

impl Cluster {
    /// Refuses a command for a twin that belongs to another cell. One that makes it in a site of this cell may take the id over.
    pub(super) fn check_claim(&self, twin: &TwinId, command: &mut TwinCommand) -> Result<(), Refusal> {
        let registry = &self.inner.node.registry;
        // A caller who is limited to a site of this cell has no twin in another one, and does not learn of any.
        if !registry.has_further_cells() || matches!(command, TwinCommand::InSite { .. }) {
            return Ok(());
        }
        let Some(claim) = registry.claim(twin)? else { return Ok(()) };
        match registry.placed(&claim.site)? {
            // The site was deleted, and the id is free. Only the first cell knows whether it still is.
            None if self.inner.id == FIRST_CELL => Ok(()),
            Some(row) if row.cell == self.inner.id => {
                name_site(command, &claim.site);
                Ok(())
            }
            _ if may_make(command) && command.names_site().is_some() => Ok(()),
            _ => Err(in_another_cell(format_args!("twin {twin}"))),
        }
    }

    /// May the first cell carry out a command that may make a twin without a word with the cell of the site that has claimed the id?
    fn may_make_unasked(&self, twin: &TwinId, command: &TwinCommand) -> Result<bool, Refusal> {
        let registry = &self.inner.node.registry;
        let Some(claim) = registry.claim(twin)? else { return Ok(true) };
        // What other cells know of the id is not in this one's home slots.
        self.inner.cell.raise_floor(twin, claim.floor);
        let is_here = registry.placed(&claim.site)?.is_some_and(|row| row.cell == FIRST_CELL);
        Ok(is_here && makes_in(command).as_ref() == Some(&claim.site))
    }

    /// Gives a command to its twin, once the cell may make that, if it is to.
    pub(super) fn give(&self, twin: &TwinId, given: SubmittedCommand) {
        if self.inner.id != FIRST_CELL {
            return self.give_claimed(twin, given);
        }
        let registry = &self.inner.node.registry;
        let given = if registry.has_further_cells() {
            let Some(given) = self.inner.waiting_for_claims.behind_others(twin, given) else { return };
            given
        } else {
            given
        };
        if !may_make(&given.command) {
            return self.give_now(twin, given);
        }
        // Held until the grain has the command. Answers may come meanwhile, and lead to others.
        let granting = self.inner.node.granting.read_recursive();
        let refusal = if granting.contains(twin) {
            is_being_granted(twin)
        } else if registry.has_further_cells() {
            match self.may_make_unasked(twin, &given.command) {
                Ok(true) => return self.give_now(twin, given),
                Ok(false) => {
                    drop(granting);
                    return self.wait_for_claim(twin, given);
                }
                Err(refusal) => refusal,
            }
        } else {
            return self.give_now(twin, given);
        };
        drop(granting);
        given.reply.send(Err(refusal));
    }

    /// Gives a batch at once where none of it concerns claims.
    pub(super) fn give_all(&self, batch: Vec<Submission>) {
        if self.inner.id == FIRST_CELL {
            let makes = batch.iter().any(|submission| may_make(&submission.command));
            // As in `give`: looked at while nothing new is granted.
            let granting = makes.then(|| self.inner.node.granting.read_recursive());
            if granting.as_ref().is_none_or(|granting| granting.is_empty())
                && !self.inner.node.registry.has_further_cells()
            {
                return self.inner.cell.submit_all(batch);
            }
        }
        for Submission { twin, command, bytes, reply } in batch {
            self.give(&twin, SubmittedCommand { command, bytes, reply, urgent: false });
        }
    }

    fn give_now(&self, twin: &TwinId, SubmittedCommand { command, bytes, reply, urgent }: SubmittedCommand) {
        if urgent {
            self.inner.cell.submit_urgent(twin, command, bytes, reply);
        } else {
            self.inner.cell.submit(twin, command, bytes, reply);
        }
    }

    /// Submits a command in a further cell, behind the twin's others that wait for its claim.
    fn give_claimed(&self, twin: &TwinId, given: SubmittedCommand) {
        let Some(given) = self.inner.waiting_for_claims.behind_others(twin, given) else { return };
        let Some(site) = makes_in(&given.command) else { return self.give_now(twin, given) };
        let registry = &self.inner.node.registry;
        let claim = registry.claim(twin).and_then(|claim| {
            // One of an earlier site of this id is void.
            let from = registry.placed(&site)?.map_or(0, |row| row.claims_from);
            Ok(claim.filter(|claim| claim.site == site && claim.number >= from))
        });
        match claim {
            Ok(Some(claim)) => {
                self.inner.cell.raise_floor(twin, claim.floor);
                if let Some(given) = self.give_by(twin, &claim, given) {
                    self.wait_for_claim(twin, given);
                }
            }
            Ok(None) => self.wait_for_claim(twin, given),
            Err(refusal) => given.reply.send(Err(refusal)),
        }
    }

    /// Gives a command that may make a twin by a claim of its site. Gives it back where the claim is void.
    fn give_by(&self, twin: &TwinId, claim: &ClaimRow, given: SubmittedCommand) -> Option<SubmittedCommand> {
        let mut given = Some(given);
        self.inner.cell.by_claim(twin, claim.number, || {
            if let Some(given) = given.take() {
                self.give_now(twin, given);
            }
        });
        given
    }

    fn wait_for_claim(&self, twin: &TwinId, given: SubmittedCommand) {
        let Some(site) = makes_in(&given.command) else { return self.give_now(twin, given) };
        if self.inner.waiting_for_claims.wait(twin, site, given) {
            let cluster = self.clone();
            self.inner.node.tasks.spawn(async move { cluster.claim_what_is_wanted().await });
        }
    }

    async fn claim_what_is_wanted(&self) {
        let waiting = &self.inner.waiting_for_claims;
        while let Some(wanted) = waiting.next_wanted() {
            let question = MemberRequest::Claims(self.inner.id, wanted.clone());
            let first = self.part_of(FIRST_CELL).filter(|first| first.role().is_active());
            let answered: Result<ClaimResults, Refusal> = match first {
                Some(first) => first.grant_claims(self.inner.id, wanted.clone()).await,
                None => self.ask_leader(FIRST_CELL, &question).await,
            };
            let answered = match answered {
                Ok(claimed) if claimed.len() == wanted.len() => claimed,
                Ok(_) => vec![Err(owner_changed()); wanted.len()],
                Err(refusal) => vec![Err(refusal); wanted.len()],
            };
            for ((twin, _), claimed) in wanted.iter().zip(answered) {
                while let Some(given) = waiting.take(twin) {
                    match &claimed {
                        _ if !may_make(&given.command) => self.give_now(twin, given),
                        Err(refusal) => given.reply.send(Err(refusal.clone())),
                        Ok(claim) => self.give_granted(twin, claim, given),
                    }
                }
            }
        }
    }

    /// Gives a command for which a claim was granted, unless that has passed on since, or is not for the command's site.
    fn give_granted(&self, twin: &TwinId, claim: &ClaimRow, given: SubmittedCommand) {
        self.inner.cell.raise_floor(twin, claim.floor);
        let is_for_it = makes_in(&given.command).as_ref() == Some(&claim.site);
        let given = if !is_for_it {
            Some(given)
        } else if self.inner.id == FIRST_CELL {
            let granting = self.inner.node.granting.read_recursive();
            let holds = self.inner.node.registry.claim(twin).is_ok_and(|now| now.as_ref() == Some(claim));
            if holds && !granting.contains(twin) {
                return self.give_now(twin, given);
            }
            Some(given)
        } else {
            self.give_by(twin, claim, given)
        };
        if let Some(given) = given {
            given.reply.send(Err(is_being_granted(twin)));
        }
    }

    /// Lets sites of a cell have twins of these ids; runs on the leader of the first cell. Refused one by one where another site has
    /// one.
    ///
    /// An id that another site has claimed passes on if there is no twin of it. The holder's cell says so, and makes none by that claim any more.
    pub(super) async fn grant_claims(
        &self,
        cell: CellId,
        wanted: Vec<(TwinId, SiteId)>,
    ) -> Result<ClaimResults, Refusal> {
        let registry = &self.inner.node.registry;
        let lead = registry.lead()?;
        // From here on commands that may make a twin look for claims.
        registry.look_for_cells();
        let granted = IdGrantGuard::begin(&self.inner.node.granting, &wanted);
        let mut claimed: Vec<Result<ClaimRow, Refusal>> = Vec::with_capacity(wanted.len());
        let mut held: BTreeMap<CellId, Vec<(usize, Option<u64>)>> = BTreeMap::new();
        for (at, (twin, site)) in wanted.iter().enumerate() {
            let before = registry.claim(twin)?;
            // Of a site that was deleted the twins were in this cell last.
            let floor = before.as_ref().map_or(Floor::default(), |claim| claim.floor).max(self.inner.cell.floor(twin));
            let is_placed = registry.placed(site)?.is_some_and(|row| row.cell == cell && !row.deleting);
            claimed.push(if !is_placed {
                Err(Refusal::SiteNotFound { site: site.clone() })
            } else if !granted.ids.contains(twin) {
                Err(is_being_granted(twin))
            } else {
                let holder = before.as_ref().map(|claim| registry.placed(&claim.site)).transpose()?.flatten();
                // The ids of an earlier site of the holder's id have passed to the first cell.
                let holder = holder.filter(|row| before.as_ref().is_some_and(|claim| claim.number >= row.claims_from));
                if holder.is_none() || before.as_ref().is_some_and(|claim| claim.site != *site) {
                    let holder = holder.map_or(FIRST_CELL, |row| row.cell);
                    held.entry(holder).or_default().push((at, before.map(|claim| claim.number)));
                }
                Ok(ClaimRow { site: site.clone(), floor, number: registry.next_claim(&lead) })
            });
        }
        let further: Vec<CellId> = held.keys().copied().filter(|holder| *holder != FIRST_CELL).collect();
        for (holder, ids) in held {
            let asked: Vec<_> = ids.iter().map(|(at, number)| (wanted[*at].0.clone(), *number)).collect();
            let freed = match self.part_of(holder).filter(|part| part.role().is_active()) {
                Some(part) => part.free_ids(asked).await,
                None => self.ask_leader(holder, &MemberRequest::Free(holder, asked)).await,
            };
            let freed: FreedIdFloors = freed.unwrap_or_else(|refusal| vec![Err(refusal); ids.len()]);
            let unanswered = std::iter::repeat_with(|| Err(owner_changed()));
            for ((at, _), floor) in ids.iter().zip(freed.into_iter().chain(unanswered)) {
                claimed[*at] = match (floor, claimed[*at].clone()) {
                    (Ok(floor), Ok(claim)) => Ok(ClaimRow { floor: claim.floor.max(floor), ..claim }),
                    (Err(refusal), _) | (_, Err(refusal)) => Err(refusal),
                };
            }
        }
        let new = wanted.iter().zip(&claimed);
        let new: Vec<(TwinId, ClaimRow)> =
            new.filter_map(|((twin, _), claim)| Some((twin.clone(), claim.clone().ok()?))).collect();
        if new.is_empty() {
            lead.proven().await?;
        } else {
            // A cell that is recovered may have a twin again of an id that it has freed.
            let _no_recovery_begins =
                if further.is_empty() { None } else { Some(registry.writing_under(&lead).await?) };
            further.iter().try_for_each(|holder| registry.check_takes_sites(*holder).map_err(|_| owner_changed()))?;
            registry.commit_claims(&lead, &new).await?;
        }
        Ok(claimed)
    }

    /// Says of which ids this cell has no twin, and makes none by their claims up to these numbers. Gives what later numbers start above.
    ///
    /// **Invariant:** the looks are commands for the grains, behind all that were given by a claim that is void now.
    pub(super) async fn free_ids(&self, ids: Vec<(TwinId, Option<u64>)>) -> Result<FreedIdFloors, Refusal> {
        let lead = self.inner.cell.lead()?;
        let claims: Vec<(TwinId, u64)> =
            ids.iter().filter_map(|(twin, number)| Some((twin.clone(), (*number)?))).collect();
        if !claims.is_empty() {
            self.inner.cell.void_claims(&lead, &claims).await?;
        }
        let (answer, mut answers) = mpsc::unbounded_channel();
        let answer: Arc<dyn AnswerReceiver> = Arc::new(IndexedAnswerSender(answer));
        let look = |(at, (twin, _)): (usize, &(TwinId, Option<u64>))| {
            let reply = ReplyHandle::shared(Arc::clone(&answer), at as u32);
            Submission { twin: twin.clone(), command: TwinCommand::Read, bytes: 0, reply }
        };
        self.inner.cell.submit_all_under(&lead, ids.iter().enumerate().map(look).collect());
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
        Ok(freed)
    }
}

impl Cluster {
    /// Floor for later numbers of an id that this cell has no twin of.
    ///
    /// **Invariant:** who was locked out stays out. How a device signs in, and whether it may, outlives its twin and stays in the cell.
    fn may_free(&self, twin: &TwinId) -> Result<Floor, Refusal> {
        if self.inner.directory.device_credentials(twin)? != DeviceCredentials::default() {
            let message = format!(
                "device {twin} has credentials of its own, or is locked out, at a site of another cell: make its twin there, enable it or give it \
                 its derived key, and delete it again"
            );
            return Err(Refusal::Invalid { message });
        }
        Ok(self.inner.cell.floor(twin))
    }
}

/// For each id, the floor that later numbers start above, or the reason why the id is not free.
pub(super) type FreedIdFloors = Vec<Result<Floor, Refusal>>;

fn is_being_granted(twin: &TwinId) -> Refusal {
    Refusal::Busy { what: format!("the id {twin}, which another site claims,"), retry_after_ms: RETRY_BUSY_MS }
}

/// Ids that are being granted, until this is dropped.
struct IdGrantGuard<'a> {
    granting: &'a IdsBeingGranted,
    ids: HashSet<TwinId>,
}

impl<'a> IdGrantGuard<'a> {
    /// Begins to grant the ids that nobody else grants now.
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
        // The asker waits for all of them.
        let _ = self.0.send((number, answer));
    }
}

impl ClaimQueue {
    /// Has a command wait if others of its twin do; gives it back if not.
    fn behind_others(&self, twin: &TwinId, given: SubmittedCommand) -> Option<SubmittedCommand> {
        let mut state = self.0.lock();
        if state.count == 0 {
            return Some(given);
        }
        let Some(others) = state.given.get_mut(twin) else { return Some(given) };
        others.push_back(given);
        state.count += 1;
        None
    }

    /// Makes a command wait for the claim of this site. `true`: nobody asks for claims at the moment.
    fn wait(&self, twin: &TwinId, site: SiteId, given: SubmittedCommand) -> bool {
        let mut state = self.0.lock();
        if state.count >= CLAIMS_WAITING_MAX {
            drop(state);
            let what = "the number of commands that wait for claims of ids".to_owned();
            given.reply.send(Err(Refusal::Busy { what, retry_after_ms: RETRY_BUSY_MS }));
            return false;
        }
        state.count += 1;
        let others = state.given.entry(twin.clone()).or_default();
        others.push_back(given);
        if others.len() == 1 {
            state.wanted.push((twin.clone(), site));
        }
        !std::mem::replace(&mut state.is_asking, true)
    }

    /// Next ids to ask for; `None`: there are none, and the asker ends.
    fn next_wanted(&self) -> Option<Vec<(TwinId, SiteId)>> {
        let mut state = self.0.lock();
        let count = state.wanted.len().min(CLAIMS_AT_ONCE_MAX);
        state.is_asking = count > 0;
        (count > 0).then(|| state.wanted.drain(..count).collect())
    }

    /// The next command of a twin whose claim is settled; `None`: there are no more, and later ones do not wait.
    fn take(&self, twin: &TwinId) -> Option<SubmittedCommand> {
        let mut state = self.0.lock();
        let given = state.given.get_mut(twin)?.pop_front();
        if given.is_some() {
            state.count -= 1;
        } else {
            state.given.remove(twin);
        }
        given
    }
}
