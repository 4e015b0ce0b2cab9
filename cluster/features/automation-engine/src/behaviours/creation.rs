//! Creates a missing twin on its first call or message, if a template with `create` allows it.
//!
//! **Invariant:** the twin is created by a put whose precondition is that the twin does not exist, so concurrent and
//! repeated attempts create it only once.

use std::collections::hash_map::Entry;

use foldhash::HashMap;
use parking_lot::Mutex;
use tokio::time::timeout;
use twin_automation::{Admission, BehaviourCause};
use twin_cluster::AdmissionTerms;
use twin_cluster::feature::Devices;
use twin_consensus::boxed_future;
use twin_core::command::{Precondition, TwinCommand};
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;

use super::inbox::Inbox;
use crate::feature::Automation;
use crate::jobs::Leader;
use crate::limits::{CREATION_TIMEOUT, RETRY_PAUSE};

/// The state of the twin creations that mailbox messages have triggered.
pub(super) type Creations = Mutex<HashMap<(SiteId, TwinId), Creation>>;

#[derive(PartialEq)]
pub(super) enum Creation {
    Running,
    /// The creation was refused. The next round returns the messages to their senders.
    Refused,
}

impl Automation {
    /// Returns the site in which a template may create `twin`, if this cell lacks the twin. Reads this node's replicas,
    /// and does not require leadership.
    pub fn site_to_create_in(&self, twin: &TwinId) -> Result<Option<SiteId>, Refusal> {
        for site in self.compiled_definitions()?.sites_to_create_in(twin) {
            if self.cell.cell_of_site(&site)?.is_some() {
                return Ok(self.cell.site_of_twin(twin)?.is_none().then_some(site));
            }
        }
        Ok(None)
    }

    /// Like [`Self::create_for`], for a message whose delivery can be retried. Returns `false` after a timeout or a
    /// retryable refusal.
    pub(super) async fn try_create_for(&self, twin: &TwinId, site: &SiteId, cause: &BehaviourCause) -> bool {
        let outcome = timeout(CREATION_TIMEOUT, self.create_for(twin, Some(site), cause)).await;
        outcome.is_ok_and(|outcome| outcome.err().is_none_or(|refusal| refusal.retry_after().is_none()))
    }

    /// Creates the twin if it is missing and a template allows creation for this cause. If `limit` is set, creates it
    /// only in that site.
    #[boxed_future]
    pub(super) async fn create_for(
        &self,
        twin: &TwinId,
        limit: Option<&SiteId>,
        cause: &BehaviourCause,
    ) -> Result<(), Refusal> {
        let Some(site) = self.site_to_create_in(twin)?.filter(|site| limit.is_none_or(|limit| limit == site)) else {
            return Ok(());
        };

        let runtime = self.leader()?.runtime;
        runtime.refresh()?;
        let Some(Admission { pattern, twins_max, rival_sites, .. }) =
            runtime.definitions().creation(twin, &site, cause)
        else {
            return Ok(());
        };

        if let Err(reason) =
            Devices(&self.cell).admit(twin, &site, AdmissionTerms { pattern, twins_max, rival_sites }).await?
        {
            // The admission limit may have been reached by a concurrent request that created this same twin.
            return match self.behaviour(twin, limit).await {
                Err(Refusal::NotFound { .. }) => {
                    Err(Refusal::NotFound { twin: format!("{twin} (not created: {reason})") })
                }
                found => found.map(drop),
            };
        }

        let put = TwinCommand::Put { site: Some(site), tags: None, desired: None, precondition: Precondition::Absent };
        match self.cell.call(twin, put, 0, limit).await {
            Ok(_) | Err(Refusal::PreconditionFailed { .. } | Refusal::OtherSite { .. }) => Ok(()),
            Err(refusal) => Err(refusal),
        }
    }
}

/// Starts creating an inbox's missing twin, for a message from the same site. Returns whether the inbox must wait; the
/// twin is rescheduled when the creation ends. The round itself does not wait, since a creation involves all cells.
pub(super) fn waits_for_twin(leader: &Leader, address: &(SiteId, TwinId), inbox: &Inbox) -> bool {
    let creations = &leader.runtime.behaviours.creations;
    if let Entry::Occupied(known) = creations.lock().entry(address.clone()) {
        if *known.get() == Creation::Running {
            return !inbox.twin.exists();
        }
        known.remove();
        return false;
    }
    if inbox.twin.exists() || inbox.epoch.is_none() {
        return false;
    }
    let (site, twin) = address;
    let first = inbox.items.iter().map(|mail| &mail.content).find(|item| item.incarnation.get() == 0);
    let Some(item) = first.filter(|item| leader.runtime.definitions().creation(twin, site, &item.cause).is_some())
    else {
        return false;
    };
    creations.lock().insert(address.clone(), Creation::Running);
    leader.cell.spawn(create_for_mail(leader.clone(), address.clone(), item.cause.clone()));
    true
}

async fn create_for_mail(Leader { cell, runtime }: Leader, address: (SiteId, TwinId), cause: BehaviourCause) {
    let (site, twin) = &address;
    let is_decided = cell.feature::<Automation>().try_create_for(twin, site, &cause).await;
    if !is_decided {
        cell.pause(RETRY_PAUSE).await;
    }
    if is_decided && cell.site_of_twin(twin) == Ok(None) {
        runtime.behaviours.creations.lock().insert(address.clone(), Creation::Refused);
    } else {
        runtime.behaviours.creations.lock().remove(&address);
    }
    runtime.behaviours.mailboxes.note(vec![address]);
}
