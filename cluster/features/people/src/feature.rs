//! The `People` handle, and this node's view of people's rights.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use twin_automation::DefinitionKind;
use twin_automation_engine::Destination;
use twin_automation_engine::{Automation, AutomationSettings, PutOutcome};
use twin_cluster::feature::{Feature, FeatureContext, async_trait};
use twin_cluster::rows::{RowError, decode, encode};
use twin_consensus::{LeaderEpoch, LeaderHandle};
use twin_core::ids::DefinitionName;
use twin_core::numbers::WallTime;
use twin_core::recovery::CounterRaise;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_storage::families::RowType;

use crate::cache::Cache;
use crate::limits::{EXPIRY_INTERVAL, FAILING_LINKS_MAX, SIGN_INS_MAX};
use crate::link::LinkRequests;
use crate::person::Person;
use crate::provider::CachedDiscovery;
use crate::role::{Role, write_claims_as_text};

/// People and their roles. Any node reads them; the first cell's leader changes them. Cheap to clone.
#[derive(Clone)]
pub struct People {
    /// The first cell.
    pub(crate) cell: FeatureContext,
    pub(crate) state: Arc<PeopleState>,
    pub(crate) automation: Automation,
}

/// The feature's in-memory state on one node.
pub struct PeopleState {
    pub(crate) cache: Cache,
    /// Held while a person's row is read and written.
    pub(crate) writing: tokio::sync::Mutex<()>,
    /// Held while the sign-in settings are replaced.
    pub(crate) putting_settings: tokio::sync::Mutex<()>,
    /// The expiry time of the first sign-in link issued in a leadership, with that leadership's epoch.
    pub(crate) first_link: Mutex<Option<(LeaderEpoch, WallTime)>>,
    /// The cached number of people, with the epoch of the leadership that counted them.
    pub(crate) count: Mutex<Option<(LeaderEpoch, usize)>>,
    pub(crate) discovery: tokio::sync::Mutex<Option<CachedDiscovery>>,
    pub(crate) link_requests: Mutex<LinkRequests>,
    pub(crate) links: Semaphore,
    /// Permits for sign-in links that are waiting to be sent to addresses with earlier delivery failures.
    pub(crate) failing_links: Semaphore,
    /// The error of the latest attempt to send a link, and its monotonic time.
    pub(crate) link_failure: Mutex<Option<(String, Duration)>>,
    pub(crate) sign_ins: Semaphore,
}

impl Default for PeopleState {
    fn default() -> Self {
        Self {
            cache: Cache::default(),
            writing: tokio::sync::Mutex::default(),
            putting_settings: tokio::sync::Mutex::default(),
            first_link: Mutex::default(),
            count: Mutex::default(),
            discovery: tokio::sync::Mutex::default(),
            link_requests: Mutex::default(),
            link_failure: Mutex::default(),
            links: Semaphore::new(SIGN_INS_MAX),
            failing_links: Semaphore::new(FAILING_LINKS_MAX),
            sign_ins: Semaphore::new(SIGN_INS_MAX),
        }
    }
}

impl People {
    /// Returns the handle, given any cell of the node.
    pub fn of(cell: &FeatureContext) -> Self {
        cell.first_cell().feature()
    }

    /// Creates or replaces a role, on the first cell's leader.
    pub async fn put_role(
        &self,
        name: &DefinitionName,
        mut body: Value,
        destination: Destination<'_>,
    ) -> Result<PutOutcome, Refusal> {
        write_claims_as_text(&mut body);
        Role::parse(name, &body, &[])?;
        self.automation.put(DefinitionKind::Role, name, body, destination).await
    }

    pub(crate) fn sink_hosts(&self) -> Arc<AutomationSettings> {
        self.cell.settings()
    }

    /// Returns 256 random bits as URL-safe base64.
    pub fn random_text(&self) -> Result<String, Refusal> {
        let mut bytes = [0; 32];
        self.cell.fill_random(&mut bytes)?;
        Ok(URL_SAFE_NO_PAD.encode(bytes))
    }
}

#[async_trait]
impl Feature for People {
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

    /// Drops sessions and codes on restore, since they may have been revoked after the backup.
    fn restore_row(row_type: &RowType, value: Bytes, _: CounterRaise) -> Result<Bytes, RowError> {
        if *row_type != RowType::PERSON {
            return Ok(value);
        }
        Ok(encode(&Person { sessions: Vec::new(), codes: Vec::new(), ..decode(row_type.name, &value)? }))
    }
}
