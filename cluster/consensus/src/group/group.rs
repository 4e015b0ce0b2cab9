//! A Raft group on this node: its replica, its committer, and the purging of its log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use openraft::Config;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use twin_storage::consensus::{Peer, Raft, ReplicaId, Vote};
use twin_storage::{GroupStores as GroupFiles, LogBudget, StorageBudgets};

use super::log_keeper::LogPurger;
use super::ticks::pause_ticks_while_core_is_blocked;
use crate::boxed_future;
use crate::commit::{Committer, LeadershipHooks, PlantedBug};
use crate::counters::CommitCounters;
use crate::limits::{ELECTION_MAX_MS, ELECTION_MIN_MS, HEARTBEAT_MS};
use crate::peers::{GroupPeers, ReplicaClientFactory};

/// The id of the replica that founds a group. Replicas that join later pick random ids.
pub const FOUNDING_REPLICA: ReplicaId = 1;

/// Why a Raft group failed to start.
#[derive(Debug, thiserror::Error)]
#[error("failed to start Raft group {group}: {cause}")]
pub struct GroupError {
    /// The group's name.
    pub group: String,
    /// Description of the error.
    pub cause: String,
}

/// The options for starting a group's replica.
pub struct GroupOptions<H> {
    /// The group's log and state.
    pub files: GroupFiles,
    /// The storage budgets that changes must fit into.
    pub budgets: Arc<StorageBudgets>,
    /// The group's name, for display.
    pub name: String,
    /// The application's hooks, which are notified of this replica's leadership.
    pub host: Arc<H>,
    /// The counters that the committer updates.
    pub counters: Arc<CommitCounters>,
    /// A deliberate bug to enable, in order to check that the load tests' audit detects it.
    pub planted: Option<PlantedBug>,
    /// This replica's id.
    pub replica: ReplicaId,
    /// The initial members, if this replica is to found the group. Ignored if the storage already holds the group.
    /// `None` if another replica founds it.
    ///
    /// **Invariant:** only one replica founds a group, so two replicas never start with different members.
    pub founders: Option<BTreeSet<ReplicaId>>,
    /// The links to the other replicas; `None` if there are none.
    pub peers: Option<GroupPeers>,
}

/// [`GroupOptions`] without the generic type parameter for the hooks.
struct ReplicaOptions {
    files: GroupFiles,
    budgets: Arc<StorageBudgets>,
    name: String,
    replica: ReplicaId,
    founders: Option<BTreeSet<ReplicaId>>,
    peers: Option<GroupPeers>,
    start_committer: StartCommitter,
}

type StartCommitter =
    Box<dyn FnOnce(Raft, (Arc<StorageBudgets>, Arc<LogBudget>), CancellationToken) -> JoinHandle<()> + Send>;

/// A running group.
pub struct RaftGroup {
    raft: Raft,
    name: String,
    committer: JoinHandle<()>,
    log_keeper: JoinHandle<()>,
    ticks: JoinHandle<()>,
    stop: CancellationToken,
}

impl RaftGroup {
    /// Starts the replica and its committer.
    pub async fn start<H: LeadershipHooks>(options: GroupOptions<H>) -> Result<Self, GroupError> {
        let GroupOptions { files, budgets, name, host, counters, planted, replica, founders, peers } = options;
        let committer = move |raft, budgets, stop| Committer::start(raft, host, budgets, counters, planted, stop);
        let start_committer = Box::new(committer);
        Self::start_boxed(ReplicaOptions { files, budgets, name, replica, founders, peers, start_committer }).await
    }

    /// Starts the replica. This function is neither generic nor `async`, so that openraft's core is compiled once, in
    /// this crate, instead of in every crate that starts a group.
    #[inline(never)]
    fn start_boxed(options: ReplicaOptions) -> BoxFuture<'static, Result<Self, GroupError>> {
        Box::pin(Self::start_replica(options))
    }

    #[boxed_future]
    async fn start_replica(options: ReplicaOptions) -> Result<Self, GroupError> {
        let ReplicaOptions { files, budgets, name, replica, founders, peers, start_committer } = options;
        let failed = |error: &dyn std::fmt::Display| GroupError { group: name.clone(), cause: error.to_string() };

        let config = Arc::new(config(&name, peers.is_some()).validate().map_err(|error| failed(&error))?);
        let log = files.log.clone();
        let log_budget = files.log.budget();
        let store = log.clone();
        let raft = Raft::new(replica, config, ReplicaClientFactory(peers.clone()), files.log, files.state_machine);
        let raft = match &peers {
            // openraft spawns its tasks on the runtime on which the replica is created.
            Some(peers) => peers.links().on_threads(raft).await.map_err(|error| failed(&error))?,
            None => raft.await,
        };
        let raft = raft.map_err(|error| failed(&error))?;

        let stop = CancellationToken::new();
        // Start this task early: openraft's core can block on the disk as soon as it saves its first vote.
        let ticks = tokio::spawn(pause_ticks_while_core_is_blocked(raft.clone(), log, stop.clone()));

        if let Some(founders) = founders
            && !raft.is_initialized().await.map_err(|error| failed(&error))?
        {
            let members: BTreeMap<ReplicaId, Peer> =
                founders.into_iter().map(|replica| (replica, Peer::default())).collect();
            raft.initialize(members).await.map_err(|error| failed(&error))?;
        }

        // A sole voter starts an election at once. Any other replica must not, since its election could depose the
        // current leader. A replica with a fence (see `GroupPeers::with_fence`) must not either: it may be replaying an
        // old membership in which it was the sole voter.
        if peers.as_ref().and_then(GroupPeers::fence).is_none() && is_sole_voter(&raft).await {
            raft.runtime_config().elect(true);
            raft.trigger().elect(false).await.map_err(|error| failed(&error))?;
        }

        let of_group = (Arc::clone(&budgets), Arc::clone(&log_budget));
        let committer = start_committer(raft.clone(), of_group, stop.clone());
        let log_keeper = LogPurger { raft: raft.clone(), budgets, log: log_budget, store, peers };
        let log_keeper = tokio::spawn(log_keeper.run(files.durable, stop.clone()));

        Ok(Self { raft, name, committer, log_keeper, ticks, stop })
    }

    /// Returns a handle to the Raft replica.
    pub fn raft(&self) -> Raft {
        self.raft.clone()
    }

    /// Briefly deposes this leader with a heartbeat from a fictitious leader of a higher term. For tests only.
    #[doc(hidden)]
    pub async fn usurp(raft: &Raft) {
        let term = raft.metrics().borrow_watched().current_term;
        let heartbeat = AppendEntriesRequest {
            vote: Vote::new_committed(term + 1, FOUNDING_REPLICA + 1),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        // Both calls fail only when the group is stopping.
        let _ = raft.append_entries(heartbeat).await;
        let _ = raft.trigger().elect(false).await;
    }

    /// Lets entries in flight finish, then stops the replica.
    pub async fn shutdown(self) {
        self.stop.cancel();
        for (what, task) in [("committer", self.committer), ("log keeper", self.log_keeper), ("ticks", self.ticks)] {
            if let Err(error) = task.await {
                tracing::error!(group = %self.name, what, %error, "background task of Raft group failed");
            }
        }
        if let Err(error) = self.raft.shutdown().await {
            tracing::error!(group = %self.name, %error, "failed to shut down Raft replica");
        }
    }
}

/// Whether this replica is the only voter in the newest membership in its log, committed or not. Asks openraft's core,
/// because the metrics lag.
#[boxed_future]
pub async fn is_sole_voter(raft: &Raft) -> bool {
    let me = *raft.node_id();
    let alone = raft.with_raft_state(move |state| {
        let mut voters = state.membership_state.effective().voter_ids();
        voters.next() == Some(me) && voters.next().is_none()
    });
    // A stopped group has no sole voter.
    alone.await.unwrap_or(false)
}

fn config(name: &str, has_peers: bool) -> Config {
    // Without peers, neither elections nor heartbeats are urgent.
    let (heartbeat_interval, election_timeout_min, election_timeout_max) =
        if has_peers { (HEARTBEAT_MS, ELECTION_MIN_MS, ELECTION_MAX_MS) } else { (500, 2500, 5000) };

    Config {
        cluster_name: name.to_owned(),
        heartbeat_interval,
        // Elections are enabled later, once this node has checked that the cluster was not restored or recovered to a
        // newer lineage.
        enable_elect: false,
        election_timeout_min,
        election_timeout_max,
        // A leader without a quorum stops its heartbeats, so that the followers that it still reaches can elect another
        // leader.
        quorum_loss_probe_interval: has_peers.then_some(2 * election_timeout_max),
        // openraft's snapshots are the storage's durable checkpoints. `LogPurger` triggers the snapshots and, if there
        // are peers, also decides how far to purge.
        snapshot_policy: openraft::SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: if has_peers { u64::MAX } else { 0 },
        replication_lag_threshold: u64::MAX,
        // The committer has only a few writes in flight, so queues far shorter than the default of 65,536 suffice.
        // Their size does not affect an idle node's memory.
        api_channel_size: Some(256),
        api_batch_capacity: Some(64),
        notification_channel_size: Some(1024),
        state_machine_channel_size: Some(256),
        enable_leader_restore: Some(false),
        enable_pre_vote: Some(true),
        ..Config::default()
    }
}
