//! The handle to people, and this node's view of their rights.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use twin_automation::DefinitionKind;
use twin_automation_engine::Draft;
use twin_automation_engine::{Automation, AutomationSettings, PutOutcome};
use twin_cluster::feature::{Feature, FeatureContext, async_trait};
use twin_cluster::rows::{RowError, decode, encode};
use twin_cluster::{FeatureError, run_blocking};
use twin_consensus::{LeaderEpoch, LeaderHandle};
use twin_core::ids::DefinitionName;
use twin_core::recovery::CounterRaise;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_storage::ClusterFeature;
use twin_storage::families::RowType;

use crate::directory::Directory;
use crate::limits::{DIRECTORY_LIFE, EXPIRY_INTERVAL, SIGN_INS_MAX};
use crate::link::LinkRequests;
use crate::person::Person;
use crate::provider::CachedDiscovery;
use crate::role::Role;

/// People and their roles. Any node reads them; the first cell's leader changes them. Cheap to clone.
#[derive(Clone)]
pub struct People {
    /// The first cell.
    pub(crate) cell: FeatureContext,
    pub(crate) state: Arc<PeopleState>,
    automation: Automation,
}

/// The in-memory state of a node.
pub struct PeopleState {
    /// The directory, with the revision of its definitions and the monotonic time at which it was read.
    directory: Mutex<Option<(u64, Duration, Arc<Directory>)>>,
    /// Held while a person's row is read and written.
    pub(crate) writing: tokio::sync::Mutex<()>,
    /// The number of people, as counted under one leadership.
    pub(crate) count: Mutex<Option<(LeaderEpoch, usize)>>,
    pub(crate) discovery: tokio::sync::Mutex<Option<CachedDiscovery>>,
    pub(crate) link_requests: Mutex<LinkRequests>,
    pub(crate) links: Arc<Semaphore>,
    /// The error of the latest attempt to send a link, and its monotonic time.
    pub(crate) link_failure: Mutex<Option<(String, Duration)>>,
    pub(crate) sign_ins: Semaphore,
}

impl Default for PeopleState {
    fn default() -> Self {
        Self {
            directory: Mutex::default(),
            writing: tokio::sync::Mutex::default(),
            count: Mutex::default(),
            discovery: tokio::sync::Mutex::default(),
            link_requests: Mutex::default(),
            link_failure: Mutex::default(),
            links: Arc::new(Semaphore::new(SIGN_INS_MAX)),
            sign_ins: Semaphore::new(SIGN_INS_MAX),
        }
    }
}

impl People {
    /// The handle, from any cell of the node.
    pub fn of(cell: &FeatureContext) -> Self {
        cell.first_cell().feature()
    }

    /// The roles and sites in this node's copy of the registry. Blocks.
    pub fn directory(&self) -> Result<Arc<Directory>, Refusal> {
        // Read first: the definitions that follow are at least as new.
        let revision = self.automation.stored_revision()?;
        let now = self.cell.clock().monotonic();
        let mut cached = self.state.directory.lock();
        if let Some((_, _, directory)) =
            cached.as_ref().filter(|(own, at, _)| *own >= revision && now < *at + DIRECTORY_LIFE)
        {
            return Ok(directory.clone());
        }
        let directory =
            Arc::new(Directory::new(&self.automation.stored_definitions()?, self.cell.site_profiles().all()?)?);
        *cached = Some((revision, now, directory.clone()));
        Ok(directory)
    }

    /// Like [`Self::directory`], with the people who have a role by their claims.
    pub async fn directory_with_people(&self) -> Result<Arc<Directory>, Refusal> {
        let this = self.clone();
        run_blocking(move || {
            let directory = this.directory()?;
            if directory.signed_in.get().is_none() && directory.roles.iter().any(|role| role.claims().next().is_some())
            {
                let mut by_role = vec![Vec::new(); directory.roles.len()];
                this.each_person(|_, Person { identity, .. }| {
                    let Some(address) = identity.address.as_ref().filter(|_| directory.accepts(&identity)) else {
                        return;
                    };
                    for (role, people) in directory.roles.iter().zip(&mut by_role) {
                        people.extend(role.reach_of(&identity).map(|reach| (address.clone(), reach.clone())));
                    }
                })?;
                drop(directory.signed_in.set(by_role));
            }
            Ok(directory)
        })
        .await
    }

    /// Creates or replaces a role, on the first cell's leader.
    pub async fn put_role(
        &self,
        name: &DefinitionName,
        body: Value,
        draft: Draft<'_>,
    ) -> Result<PutOutcome, FeatureError> {
        Role::parse(name, &body, &[])?;
        let outcome = self.automation.put(DefinitionKind::Role, name, body, draft).await;
        // The role's warnings must know of a site that was created just now.
        self.forget_directory();
        outcome
    }

    /// Has the next call of [`Self::directory`] read the sites and people again.
    pub fn forget_directory(&self) {
        *self.state.directory.lock() = None;
    }

    pub(crate) fn sink_hosts(&self) -> Arc<AutomationSettings> {
        self.cell.settings()
    }

    /// 256 random bits.
    pub(crate) fn random_text(&self) -> Result<String, Refusal> {
        let mut bytes = [0; 32];
        self.cell.fill_random(&mut bytes)?;
        Ok(URL_SAFE_NO_PAD.encode(bytes))
    }
}

#[async_trait]
impl Feature for People {
    const CLUSTER_FEATURE: ClusterFeature = ClusterFeature::PEOPLE;
    const REQUEST_NAME: &'static str = "People";

    type State = PeopleState;
    type Request = ();
    type Response = ();

    fn new(cell: FeatureContext, state: Arc<PeopleState>) -> Self {
        Self { automation: cell.feature(), cell, state }
    }

    async fn lead(self, _: LeaderHandle) {
        while self.cell.id() == twin_cluster::FIRST_CELL {
            if let Err(refusal) = self.forget_absent_people().await {
                tracing::debug!(%refusal, "failed to delete people who no longer sign in; retrying later");
            }
            if !self.cell.pause(EXPIRY_INTERVAL).await {
                return;
            }
        }
    }

    async fn answer(self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }

    /// A session or code may have been ended since the backup.
    fn restore_row(row_type: &RowType, value: Bytes, _: CounterRaise) -> Result<Bytes, RowError> {
        Ok(encode(&Person { sessions: Vec::new(), codes: Vec::new(), ..decode(row_type.name, &value)? }))
    }
}
