//! Startup of a node's cluster layer.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use ring::rand::SecureRandom;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use twin_consensus::boxed_future;
use twin_consensus::limits::DISK_FULL_ANSWER_AFTER;
use twin_consensus::peers::PeerLinks;
use twin_consensus::{FOUNDING_REPLICA, is_sole_voter};
use twin_core::clock::Clock;
use twin_core::later_writes::OpenChanges;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_core::used_keys::UsedIdempotencyKeys;
use twin_storage::consensus::{Raft, ReplicaId};
use twin_storage::{Storage, StorageBudgets};

use super::handle::{NodeHandle, SharedNodeState};
use super::migration;
use super::options::{ClusterOptions, StartError};
use super::peer_requests::answer_peer;
use crate::FIRST_CELL;
use crate::cell::events::SecurityEvent;
use crate::cell::store::CellStore;
use crate::cell::{CellHandle, IdsBeingGranted, OpenedCell, ReplicaOptions};
use crate::limits::{GRAIN_TRIM_INTERVAL, SCANS_MAX};
use crate::node::membership::joining::JoinHandler;
use crate::node::membership::lineages::check_lineage;
use crate::node::membership::{LocalNodeInfo, Membership, NODE_NAME_DEFAULT};
use crate::node::routing::{LeaderRoute, NodeRole};
use crate::node::zones::{Zone, is_within};
use crate::registry::controller::{ControllerState, run_controller};
use crate::registry::directory::{CellDirectory, ClusterRow, MemberRoster};
use crate::registry::moves::{MoveSignals, drive_moves};

impl NodeHandle {
    /// Starts the first cell, which holds the registry, on the current tokio runtime. Founds a new cluster if the
    /// storage is empty and the node has not joined a cluster.
    #[boxed_future]
    pub async fn start(storage: Storage, options: ClusterOptions, clock: Arc<dyn Clock>) -> Result<Self, StartError> {
        let stored = OpenedCell::new(FIRST_CELL, &storage, &options, &clock, None)?;
        let registry = stored.directory().clone();
        let joined = options.peers.as_ref().and_then(|peers| peers.joined.clone());
        let number = joined.as_ref().map_or(FOUNDING_REPLICA, |joined| joined.replica);
        check_zone(&registry, number, options.zone.as_ref())?;
        let roster = Arc::new(MemberRoster::new(registry.clone(), joined));

        // 1. Bind the peer socket, and check this disk's lineage against those of the other nodes.
        let peers = bind_peers(&options, number, &roster)?;
        let replicas = peers.as_ref().map(|peers| peers.of_group(FIRST_CELL));
        let tasks = TaskTracker::new();
        let stop = CancellationToken::new();
        // Cancels the spawned tasks if the start fails.
        let unwind = stop.clone().drop_guard();
        let asked = match &peers {
            Some(peers) => start_peer_links(peers, &registry, &tasks, &stop).await?,
            None => false,
        };

        // 2. Start the first cell's replica, which replays its log.
        let founders = (number == FOUNDING_REPLICA).then(|| BTreeSet::from([number]));
        let replica = ReplicaOptions { number, founders, peers: replicas.clone() };
        let replicated = stored.start(replica, (storage.budgets(), &options), roster.clone()).await?;

        // 3. Build the state that all cells of the node share.
        let route = LeaderRoute::new(replicas, clock.clone());
        let own = LocalNodeInfo {
            given_name: options.node_name.clone(),
            http: options.http.clone(),
            quic: options.quic.clone(),
            reached_at: OnceLock::new(),
            replica: number,
            started_at: clock.wall(),
            options: options.peers.clone(),
            peers: peers.clone(),
        };
        let membership =
            Membership::new(own, registry.clone(), roster.clone(), route.clone(), clock.clone(), stop.clone());
        let mut failure = storage.failure();
        let node = Arc::new(SharedNodeState {
            controller: ControllerState::new(options.controller_speedup),
            options,
            clock,
            registry,
            membership,
            peers,
            budgets: storage.budgets(),
            storage: Mutex::new(Some(storage)),
            further_cells: Mutex::default(),
            leaders: Mutex::default(),
            missed_leader_checks: Mutex::default(),
            leads_further_cell: watch::Sender::new(false),
            redirects_gateways: watch::Sender::new(false),
            granting: IdsBeingGranted::default(),
            sites_by_cell: Mutex::default(),
            moves: MoveSignals::default(),
            scans: Arc::new(Semaphore::new(SCANS_MAX)),
            tasks,
            stop,
        });
        let node = Self { first: replicated.on(node, route) };

        // 4. Serve the first cell, immediately if this node is the only voter. A background task starts further cells.
        let first = node.first_cell();
        first.serve(roster)?;
        if is_sole_voter(&first.raft_at_start()?).await {
            // A node whose storage has failed never leads.
            let failed = async { failure.wait_for(Option::is_some).await.ok()?.clone() };
            tokio::select! {
                biased;
                started = node.start_as_sole_voter(asked) => started?,
                Some(failure) = failed => return Err(StartError::Storage(failure)),
            }
        } else if let Some(storage) = &*node.storage.lock() {
            migration::drop_old_directory(storage)?;
        }
        node.start_background_tasks(first.raft_at_start()?);
        unwind.disarm();
        Ok(node)
    }

    /// Starts this node's replica of a further cell. If `founders` is given, this node initializes the Raft group with
    /// those replicas, unless it already has. `voters` are the nodes that replicate the cell.
    pub(crate) async fn start_cell(
        &self,
        id: CellId,
        founders: Option<BTreeSet<ReplicaId>>,
        voters: Vec<ReplicaId>,
    ) -> Result<CellHandle, StartError> {
        let node = &self.first.node;
        let fence = self.read_fence(id).map_err(|error| StartError::group("cell", error))?;
        let (stored, budgets) = {
            let storage = node.storage.lock();
            let storage = storage.as_ref().ok_or_else(|| StartError::group("storage", "the storage is shut down"))?;
            (OpenedCell::new(id, storage, &node.options, &node.clock, Some(node.registry.clone()))?, storage.budgets())
        };

        let peers = node.peers.as_ref().map(|peers| peers.of_group(id).with_fence(fence));
        let replica = ReplicaOptions { number: node.membership.own.replica, founders, peers: peers.clone() };
        let roster = node.membership.roster();
        let replicated = stored.start(replica, (budgets, &node.options), roster.clone()).await?;
        let cell = CellHandle::new(
            replicated.on(node.clone(), self.first.route.for_another_cell(peers.clone())),
            self.clone(),
        );

        let raft = cell.raft_at_start()?;
        match peers {
            Some(peers) => {
                let voting = node.membership.clone().enable_voting_in_further_cell(peers, raft.clone(), voters);
                cell.spawn_until_stopped(voting);
            }
            None => raft.runtime_config().elect(true),
        }

        cell.serve(roster)?;
        node.further_cells.lock().insert(id, cell.clone());

        cell.spawn_until_stopped(cell.clone().publish_leadership());
        cell.spawn_until_stopped(node.membership.clone().log_cell_leader_changes(id, cell.route.clone()));
        cell.spawn_until_stopped(node.membership.clone().enforce_drain(raft.clone(), cell.route.clone()));
        cell.start_leader_tasks(raft);
        Ok(cell)
    }

    /// Completes the startup of a node that leads as the only voter. `asked` is true if the lineage check against the
    /// other known nodes has already passed.
    #[boxed_future]
    async fn start_as_sole_voter(&self, asked: bool) -> Result<(), StartError> {
        self.first_cell().until_leading().await;

        let directory = &self.first.directory;
        let commits = &self.first.commits;
        let SharedNodeState { options, clock, budgets, .. } = &**self;

        let storage = self.storage.lock().take();
        if let Some(storage) = &storage {
            migration::migrate(storage, directory, clock.clone(), commits.clone()).await?;
            migration::drop_old_directory(storage)?;
        }
        *self.storage.lock() = storage;

        // If another node joined just before this node crashed, the join was recorded only in the log, which had not
        // been replayed yet. The earlier lineage check therefore skipped that node. No client has been served yet.
        if let Some(peers) = self.peers.as_ref().filter(|_| !asked)
            && directory.node_table().members().is_ok_and(|members| members.len() == 2)
        {
            check_lineage(peers, directory).await?;
        }

        let name = options.node_name.as_deref().unwrap_or(NODE_NAME_DEFAULT);
        let found = || directory.found(name, || new_cluster(&*options.random));
        retry_while_disk_is_full(budgets, found).await.map_err(StartError::Founding)?;

        let me = self.membership.own_member();
        let life = leading_bytes(&random_bytes(&*options.random));
        let settle = || async {
            directory.node_table().settle(&me, life, clock.wall()).await?;
            if self.other_nodes().is_empty() { self.raise_version().await } else { Ok(()) }
        };
        retry_while_disk_is_full(budgets, settle).await.map_err(StartError::Founding)?;

        // `wait_for` cannot fail, because this handle keeps the channel's sender alive.
        let _ = self.first_cell().roles().wait_for(NodeRole::is_active).await;
        Ok(())
    }

    /// Installs the handlers for requests from other nodes, if peers are configured, and spawns the background tasks of
    /// the node and the first cell.
    fn start_background_tasks(&self, raft: Raft) {
        let SharedNodeState { tasks, membership, options, peers, budgets, .. } = &**self;

        if let (Some(peers), Some(how)) = (peers, &options.peers) {
            let joining = Arc::new(JoinHandler {
                membership: Arc::downgrade(membership),
                files: how.files.clone(),
                raft: raft.clone(),
                seals: how.seals,
                encrypts: how.encrypts,
                on_security_event: options.on_security_event.clone(),
            });
            peers.on_join(Arc::new(move |asks, send, recv| {
                let joining = Arc::clone(&joining);
                Box::pin(async move { joining.answer(asks, send, recv).await })
            }));
            if let Some(notify) = options.on_security_event.clone() {
                peers.on_refused(Arc::new(move |from, how| {
                    notify(SecurityEvent::NodeRefused { name: String::new(), peer: from.ip().to_string(), how });
                }));
            }

            let asked = Arc::downgrade(&self.first);
            peers.on_peer_request(Arc::new(move |question| Box::pin(answer_peer(asked.clone(), question))));

            let first = self.first_cell();
            tasks.spawn(membership.clone().keep(raft.clone(), move || first.is_ready()));
            tasks.spawn(membership.clone().enforce_drain(raft.clone(), self.first.route.clone()));
            tasks.spawn(membership.clone().report_disk_condition());
            tasks.spawn(membership.clone().log_cluster_changes());

            if let Some(stats) = self.storage.lock().as_ref().map(Storage::stats) {
                let budgets = budgets.clone();
                let runtime = tokio::runtime::Handle::current();
                let node = Arc::downgrade(&self.first.node);
                let further_cells = Arc::new(move || {
                    let parts = node.upgrade().map_or_default(|node| node.further_cells.lock().clone());
                    parts
                        .into_iter()
                        .filter_map(|(cell, part)| Some((cell, part.raft().ok()?, part.directory.clone())))
                        .collect()
                });
                let watch = membership.clone().watch_disk(raft.clone(), budgets, stats, runtime, further_cells);
                let peers = peers.clone();
                tasks.spawn(async move { peers.on_threads(watch).await });
            }
        }

        tasks.spawn(membership.clone().enable_voting(raft.clone()));
        self.first_cell().spawn_until_stopped(self.clone().announce_zone());
        self.first_cell().spawn_until_stopped(self.clone().follow_version());
        tasks.spawn(self.clone().reconcile_cells());
        self.first_cell().spawn_until_stopped(self.first_cell().while_leading(drive_moves));
        self.first_cell().spawn_until_stopped(self.first_cell().while_leading(run_controller));
        tasks.spawn(self.clone().watch_presence());
        for hooks in options.features.iter() {
            self.first_cell().spawn_until_stopped((hooks.run_on_node)(self.first_cell().feature_context()));
        }
        self.first_cell().start_leader_tasks(raft);
    }
}

/// Fails if this node replicates a cell that is confined to a zone, but the node is located outside that zone.
fn check_zone(registry: &CellDirectory, replica: ReplicaId, zone: Option<&Zone>) -> Result<(), StartError> {
    let zone = zone.map_or("", Zone::as_str);
    let cells = registry.cells().map_err(|error| StartError::group("registry", error))?;
    let left = cells.into_iter().find(|row| row.voters.contains(&replica) && !is_within(zone, &row.within));
    left.map_or(Ok(()), |row| Err(StartError::OutsideZone { cell: row.name, within: row.within }))
}

/// Binds the peer socket, unless the node is standalone.
fn bind_peers(
    options: &ClusterOptions,
    number: ReplicaId,
    roster: &Arc<MemberRoster>,
) -> Result<Option<PeerLinks>, StartError> {
    let bound = options.peers.as_ref().map(|peers| {
        PeerLinks::bind(peers.addr, &peers.tls, peers.data_dir.clone(), FIRST_CELL, number, roster.clone())
    });
    bound.transpose().map_err(|error| StartError::group("peers", error))
}

/// Starts serving other nodes. If this node could become leader without their votes, also checks its lineage against
/// theirs. Returns whether that check ran.
async fn start_peer_links(
    peers: &PeerLinks,
    registry: &CellDirectory,
    tasks: &TaskTracker,
    stop: &CancellationToken,
) -> Result<bool, StartError> {
    let serving = (peers.clone(), peers.clone().run(stop.clone()));
    tasks.spawn(async move { serving.0.on_threads(serving.1).await });
    // A just-recovered node has no other members, and a two-node cluster has only one voter. In both cases, a node can
    // become leader immediately, without another node's vote.
    let must_ask = registry.is_new_lineage() || registry.node_table().members().is_ok_and(|members| members.len() == 2);
    if must_ask {
        check_lineage(peers, registry).await?;
    }
    Ok(must_ask)
}

/// Runs an essential startup step, and retries it while the disk is full: only an operator can free space, so failing
/// the start would not help. `work` must be idempotent.
pub(crate) async fn retry_while_disk_is_full<W>(budgets: &StorageBudgets, work: impl Fn() -> W) -> Result<(), Refusal>
where
    W: Future<Output = Result<(), Refusal>>,
{
    let mut again = tokio::time::interval(DISK_FULL_ANSWER_AFTER);
    loop {
        again.tick().await;
        match work().await {
            Err(refusal) if refusal.retry_after().is_some() && budgets.disk_pressure().is_some() => {
                tracing::debug!(%refusal, "startup is waiting for disk space");
            }
            done => return done,
        }
    }
}

/// Generates random bytes for ids. Not for secrets: the bytes may be zeros if the generator fails.
pub(crate) fn random_bytes(random: &dyn SecureRandom) -> [u8; 24] {
    let mut bytes = [0; 24];
    if random.fill(&mut bytes).is_err() {
        tracing::warn!("the system random number generator failed while generating ids");
    }
    bytes
}

fn new_cluster(random: &dyn SecureRandom) -> ClusterRow {
    let bytes = random_bytes(random);
    let cluster_id = u128::from_be_bytes(leading_bytes(&bytes));
    let product_key = u64::from_be_bytes(leading_bytes(&bytes[16..]));

    ClusterRow {
        cluster_id: format!("{cluster_id:032x}"),
        product_key: format!("pk-{product_key:016x}"),
        handed_over: None,
        site_epoch_floor: 0,
        token_keys: UsedIdempotencyKeys::default(),
        life: [0; 16],
        life_lineage: 0,
        last_node: 1,
        invitations: Vec::new(),
        device_master_key: None,
        former_device_key: None,
        last_move: 0,
        sites_given: 0,
        sites_arrived: 0,
        last_cell: 0,
        highest_span: 0,
        open_changes: OpenChanges::NONE,
        unused_1: true,
        backups: crate::BackupHistory::default(),
        balances: false,
        preferred: None,
        unused_2: true,
    }
}

pub(crate) fn leading_bytes<const N: usize>(bytes: &[u8]) -> [u8; N] {
    std::array::from_fn(|at| bytes.get(at).copied().unwrap_or_default())
}

async fn trim_grains(cell: Arc<CellStore>, stop: CancellationToken) {
    let mut ticks = tokio::time::interval(GRAIN_TRIM_INTERVAL);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = ticks.tick() => cell.trim_grains().await,
        }
    }
}

impl CellHandle {
    /// Spawns a task that is cancelled when this replica or the whole node stops.
    fn spawn_until_stopped(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.node.tasks.spawn(self.stop.clone().run_until_cancelled_owned(task));
    }

    fn raft_at_start(&self) -> Result<Raft, StartError> {
        self.raft().map_err(|refusal| StartError::group("cell", refusal))
    }

    /// Spawns the tasks that trim the cell's grains, expire old gateway keys, and track the node's role.
    fn serve(&self, roster: Arc<MemberRoster>) -> Result<(), StartError> {
        let tasks = &self.node.tasks;
        let stop = &self.stop;
        tasks.spawn(trim_grains(self.store.clone(), stop.clone()));
        self.spawn_until_stopped(self.sites().end_old_keys());
        tasks.spawn(self.route.track_role(self.raft_at_start()?, roster, self.hosts.serves(), stop.clone()));
        Ok(())
    }

    /// Spawns the tasks that run on each new leader of the cell, and the task that tracks the local replica's
    /// staleness.
    fn start_leader_tasks(&self, raft: Raft) {
        let tasks = &self.node.tasks;
        let stop = &self.stop;
        tasks.spawn(self.sites().clone().resume_deletions_when_leading());
        for hooks in self.node.options.features.iter() {
            let run = hooks.lead;
            self.spawn_until_stopped(self.clone().while_leading(move |cell, lead| run(cell.feature_context(), lead)));
        }
        self.spawn_until_stopped(self.auto_placement().clone().run());
        tasks.spawn(self.route.clone().track_staleness(raft, stop.clone()));
    }
}
