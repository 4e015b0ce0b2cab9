//! The `Notification` handle, its background jobs, and the editing of policies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use twin_automation::{DefinitionKind, Definitions, StoredDefinition, invalid};
use twin_automation_engine::Destination;
use twin_automation_engine::{Automation, AutomationSettings, PutOutcome};
use twin_cluster::feature::{Driver, Feature, FeatureContext, async_trait};
use twin_cluster::rows::{RowError, decode, encode};
use twin_cluster::run_blocking;
use twin_consensus::LeaderHandle;
use twin_core::ids::{DefinitionName, SiteId};
use twin_core::recovery::CounterRaise;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_people::People;
use twin_storage::families::RowType;

use crate::escalation::Escalation;
use crate::mail_queue::Owed;
use crate::mutes::Mute;
use crate::policy::Policy;
use crate::{follower, mailer};

/// Policies, escalations and mutes in one cell. Cheap to clone.
#[derive(Clone)]
pub struct Notification {
    pub(crate) cell: FeatureContext,
    pub(crate) automation: Automation,
    pub(crate) outbox: Arc<Outbox>,
}

/// The e-mails that are due in each site, each with its address. The `follower` module rebuilds the outbox from the
/// escalations' rows.
pub(crate) type Outbox = Mutex<BTreeMap<SiteId, Vec<(String, Owed)>>>;

impl Notification {
    /// Creates or replaces a policy, on the first cell's leader. Its roles and sinks must exist.
    pub async fn put_policy(
        &self,
        name: &DefinitionName,
        body: Value,
        destination: Destination<'_>,
    ) -> Result<PutOutcome, Refusal> {
        let policy = Policy::parse(&body)?;
        let stored = self.automation.definitions().await?;
        let set = if let Destination::Draft(draft) = &destination { draft } else { &stored };
        let has_role = |role: &DefinitionName| set.get(DefinitionKind::Role, role).is_some();
        if let Some(fault) = policy.fault(&Definitions::compile(set)?, has_role) {
            return Err(invalid(fault.pointer, format!("{}: create it first", fault.why)));
        }
        self.automation.put(DefinitionKind::Policy, name, body, destination).await
    }

    /// The addresses that the mail server has rejected, and not accepted since. After a failover, only rejected
    /// addresses with pending e-mails are known.
    pub fn rejected_addresses(&self) -> BTreeSet<String> {
        let known = self.cell.settings::<AutomationSettings>().mail_pace.rejected();
        let outbox = self.outbox.lock();
        let pending = outbox.values().flatten().filter(|(_, owed)| owed.is_rejected);
        pending.map(|(address, _)| address.clone()).chain(known).collect()
    }

    /// Returns warnings about the sites in which a policy reaches nobody.
    pub async fn warnings(&self, policy: &StoredDefinition) -> Result<Vec<String>, Refusal> {
        let (definitions, sites) = self.automation.definitions_in_use()?;
        let people = People::of(&self.cell);
        let book = run_blocking(move || people.address_book()).await?;
        Ok(Policy::of_stored(policy, &sites)?.warnings(&definitions, &book))
    }
}

#[async_trait]
impl Feature for Notification {
    const REQUEST_NAME: &'static str = "Notification";

    type State = Outbox;
    type Request = ();
    type Response = ();

    fn new(cell: FeatureContext, outbox: Arc<Outbox>) -> Self {
        Self { automation: cell.feature(), cell, outbox }
    }

    async fn lead(self, _: LeaderHandle) {
        self.outbox.lock().clear();
        self.cell.supervise(self.clone(), &Notify::new()).await;
    }

    async fn answer(self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }

    fn restore_row(row_type: &RowType, value: Bytes, raise: CounterRaise) -> Result<Bytes, RowError> {
        Ok(if *row_type == RowType::MUTE {
            encode(&decode::<Mute>(row_type.name, &value)?.restored(raise))
        } else if *row_type == RowType::ESCALATION {
            encode(&decode::<Escalation>(row_type.name, &value)?.restored())
        } else {
            value
        })
    }
}

#[async_trait]
impl Driver for Notification {
    type Job = &'static str;
    const KIND: &'static str = "notification";

    async fn pending(&self) -> Result<Vec<Self::Job>, Refusal> {
        Ok(vec!["follower", "mailer"])
    }

    async fn drive(&self, job: &Self::Job) {
        if *job == "follower" { follower::run(self).await } else { mailer::run(self).await }
    }
}
