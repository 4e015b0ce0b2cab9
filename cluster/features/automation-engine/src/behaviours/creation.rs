//! Creates a twin for its first call or message, by a template with `create`.
//!
//! **Invariant:** the twin is created by a put that requires its absence, so concurrent and repeated attempts create it once.

use foldhash::HashSet;
use parking_lot::Mutex;
use twin_automation::{Admission, BehaviourCause};
use twin_cluster::AdmissionTerms;
use twin_cluster::feature::Devices;
use twin_consensus::boxed_future;
use twin_core::command::{Precondition, TwinCommand};
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::value::Value;

use super::inbox::Inbox;
use super::round::briefly;
use super::schedule::Next;
use crate::feature::Automation;
use crate::jobs::Leader;
use crate::limits::RETRY_PAUSE;

/// The twins that could not be created for their messages, which the next round returns to their senders.
pub(super) type RefusedCreations = Mutex<HashSet<(SiteId, TwinId)>>;

impl Automation {
    /// The site in which a template may create a twin that this cell lacks, by this node's copies. Needs no leadership.
    pub fn site_to_create_in(&self, twin: &TwinId) -> Result<Option<SiteId>, Refusal> {
        for site in self.compiled_definitions()?.sites_to_create_in(twin) {
            if self.cell.cell_of_site(&site)?.is_some() {
                return Ok(self.cell.site_of_twin(twin)?.is_none().then_some(site));
            }
        }
        Ok(None)
    }

    /// Creates the twin if it is missing, and if a template allows that for this cause. With a `limit`, only in that site.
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
            // Another request may have taken the last admission for this very twin.
            return match self.behaviour(twin, limit).await {
                Err(Refusal::NotFound { .. }) => {
                    Err(Refusal::NotFound { twin: format!("{twin} (not created: {reason})") })
                }
                found => found.map(drop),
            };
        }
        let put = TwinCommand::Put {
            site: Some(site),
            tags: Value::empty_object(),
            desired: Value::empty_object(),
            precondition: Precondition::Absent,
        };
        match self.cell.call(twin, put, 0, limit).await {
            Ok(_) | Err(Refusal::PreconditionFailed { .. } | Refusal::OtherSite { .. }) => Ok(()),
            Err(refusal) => Err(refusal),
        }
    }
}

/// Creates the missing twin of an inbox for a message from its own site. Fails with the twin's next service if the inbox must be read again.
pub(super) async fn create_for_mail(leader: &Leader, address: &(SiteId, TwinId), inbox: Inbox) -> Result<Inbox, Next> {
    let was_refused = leader.runtime.behaviours.refused_creations.lock().remove(address);
    if was_refused || inbox.twin.exists() || inbox.epoch.is_none() {
        return Ok(inbox);
    }
    let (site, twin) = address.clone();
    let definitions = leader.runtime.definitions();
    let first = inbox.items.iter().map(|mail| &mail.content).find(|item| item.incarnation.get() == 0);
    let Some(item) = first.filter(|item| definitions.creation(&twin, &site, &item.cause).is_some()) else {
        return Ok(inbox);
    };
    let cause = item.cause.clone();
    let Leader { cell, runtime } = leader.clone();
    let create = async move {
        match cell.feature::<Automation>().create_for(&twin, Some(&site), &cause).await {
            Err(refusal) if refusal.retry_after().is_some() => return Next::After(RETRY_PAUSE),
            _ if cell.site_of_twin(&twin) == Ok(None) => {
                runtime.behaviours.refused_creations.lock().insert((site, twin));
            }
            _ => {}
        }
        Next::Again
    };
    Err(briefly(leader, create).await.unwrap_or(Next::After(RETRY_PAUSE)))
}
