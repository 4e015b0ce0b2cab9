//! Access to one cell's metadata rows. The first cell's `CellDirectory` is the registry.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use twin_consensus::boxed_future;
use twin_consensus::refusals::owner_changed;
use twin_consensus::{FOUNDING_REPLICA, LeaderEpoch, LeaderHandle, LeadershipHooks, WriteGuard};
use twin_core::clock::Clock;
use twin_core::event::TwinEvent;
use twin_core::ids::SiteId;
use twin_core::numbers::{CellId, OwnerClock, WallTime};
use twin_core::once::OwnerTime;
use twin_core::refusal::Refusal;
use twin_core::used_keys::KeyedChange;
use twin_storage::consensus::NodeId;
use twin_storage::families::RowType;
use twin_storage::families::{
    Family, cell as cell_family, cluster as cluster_family, node as node_family, site as site_family,
};
use twin_storage::{FORMAT_VERSION, GroupReader, RowChange};

use super::aws_sessions::SessionBytes;
use super::cells::in_another_cell;
use super::decode_cache::DecodeCache;
use super::rows::{CellRow, ClusterRow, NodeRow, SiteRow};
use super::sealed_sites::SealedSites;
use super::site_rows::SiteCount;
use super::site_tokens::CachedTokenCounts;
use super::sites::{EnrolmentPolicy, SiteChange, SiteChangeOutcome};
use super::token_cache::TokenCache;
use crate::FIRST_CELL;
use crate::limits::SITE_KEYS_MAX;
use crate::refusals::newest;
use crate::rows::{decode, encode};
use crate::thread_safe::thread_safe;

thread_safe! {
    /// Reads and commits one cell's metadata, such as its sites. In the first cell it also holds the registry's nodes,
    /// cells and tokens.
    pub(crate) struct CellDirectory {
        /// The cell that this directory belongs to.
        pub(super) id: CellId,
        /// In a further cell, the local registry, which says which sites belong here. `None` in the first cell.
        pub(super) registry: Option<Arc<Self>>,
        /// Sites that are sealed for a move, whose requests this cell refuses.
        pub(crate) sealed: Arc<SealedSites>,
        pub(super) has_further_cells: AtomicBool,
        /// The counter for the claim numbers that this process allocates.
        pub(super) claims_numbered: AtomicU64,
        reader: GroupReader,
        clock: Arc<dyn Clock>,
        lead: RwLock<Option<LeaderHandle>>,
        /// The cached lineage (see [`crate::node::stored::recovery`]); 0 until there are rows. Only a restore or
        /// recovery changes it.
        lineage: AtomicU64,
        /// The monotonic time at which this node began to lead.
        begun: RwLock<Duration>,
        ready: tokio::sync::watch::Sender<bool>,
        /// Serializes read-modify-write changes of the rows.
        writing: tokio::sync::Mutex<()>,
        cluster_row: DecodeCache<ClusterRow>,
        pub(super) node_rows: DecodeCache<Vec<(NodeId, NodeRow)>>,
        pub(super) site_count: SiteCount,
        pub(super) session_bytes: SessionBytes,
        pub(crate) token_cache: TokenCache,
        pub(super) token_counts: CachedTokenCounts,
    }
}

impl CellDirectory {
    /// Creates the first cell's directory, without a leader yet.
    pub(crate) fn new(reader: GroupReader, clock: Arc<dyn Clock>) -> Arc<Self> {
        Self::of_cell(FIRST_CELL, reader, clock, None)
    }

    /// Creates a cell's directory. `registry` is required for a further cell, and `None` for the first cell.
    pub(crate) fn of_cell(
        id: CellId,
        reader: GroupReader,
        clock: Arc<dyn Clock>,
        registry: Option<Arc<Self>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            id,
            registry,
            sealed: Arc::default(),
            has_further_cells: AtomicBool::new(false),
            claims_numbered: AtomicU64::new(1),
            reader,
            clock,
            lead: RwLock::new(None),
            lineage: AtomicU64::default(),
            begun: RwLock::default(),
            ready: tokio::sync::watch::Sender::new(false),
            writing: tokio::sync::Mutex::new(()),
            cluster_row: DecodeCache::new(),
            node_rows: DecodeCache::new(),
            site_count: SiteCount::default(),
            session_bytes: SessionBytes::default(),
            token_cache: TokenCache::default(),
            token_counts: CachedTokenCounts::default(),
        })
    }

    /// Subscribes to a flag that is true while this node leads.
    pub(crate) fn readiness(&self) -> tokio::sync::watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Whether the cluster has been founded, that is, whether its cluster row exists.
    pub(crate) fn is_founded(&self) -> Result<bool, Refusal> {
        Ok(self.get::<ClusterRow>(Family::Cluster, &cluster_family::key(), "cluster")?.is_some())
    }

    /// Commits the initial rows of a new cluster. Does nothing if the cluster already exists.
    pub(crate) async fn found(&self, node_name: &str, new_cluster: impl FnOnce() -> ClusterRow) -> Result<(), Refusal> {
        let _writing = self.writing.lock().await;
        if self.is_founded()? {
            return Ok(());
        }

        let node = NodeRow {
            name: node_name.to_owned(),
            role: "core".into(),
            replica: FOUNDING_REPLICA,
            key: [0; 32],
            peer: String::new(),
            http: String::new(),
            quic: String::new(),
            replaces: None,
            state_format: FORMAT_VERSION,
            zone: String::new(),
            features: crate::announced_features(),
            is_leaving: false,
        };
        let cell = CellRow::first(1);
        let site = SiteRow::new(EnrolmentPolicy::Registered, 0);

        self.commit(vec![
            RowChange::put(Family::Cluster, cluster_family::key(), encode(&new_cluster())),
            RowChange::put(Family::Node, node_family::key(NodeId::new(1)), encode(&node)),
            RowChange::put(Family::Cell, cell_family::key(FIRST_CELL), encode(&cell)),
            RowChange::put(Family::Site, site_family::key(&SiteId::default_site()), encode(&site)),
        ])
        .await?;
        self.cache_lineage();
        Ok(())
    }

    pub(crate) fn cluster_change(cluster: &ClusterRow) -> RowChange {
        RowChange::put(Family::Cluster, cluster_family::key(), encode(cluster))
    }

    /// The cluster's own row.
    pub(crate) fn cluster(&self) -> Result<ClusterRow, Refusal> {
        let row = self.reader.get(Family::Cluster, &cluster_family::key()).map_err(unreadable)?;
        let row = row.ok_or_else(owner_changed)?;
        self.cluster_row.get(&[&row], || decode("cluster", &row).map_err(unreadable))
    }

    /// The first cell's own row.
    pub(crate) fn cell(&self) -> Result<CellRow, Refusal> {
        self.get(Family::Cell, &cell_family::key(FIRST_CELL), "cell")?.ok_or_else(owner_changed)
    }

    /// Whether the cluster was just restored or recovered, so that its first leader has yet to generate a new cluster
    /// incarnation.
    pub(crate) fn is_new_lineage(&self) -> bool {
        matches!((self.cluster(), self.cell()), (Ok(cluster), Ok(cell)) if cluster.life_lineage != cell.lineage)
    }

    /// The cluster's lineage, which increases with each restore or recovery.
    pub(crate) fn lineage(&self) -> u64 {
        if self.lineage.load(Ordering::Relaxed) == 0 {
            self.cache_lineage();
        }
        self.lineage.load(Ordering::Relaxed)
    }

    /// Caches the lineage, if the first cell's row exists.
    pub(crate) fn cache_lineage(&self) {
        if let Ok(cell) = self.cell() {
            self.lineage.store(cell.lineage, Ordering::Relaxed);
        }
    }

    /// Reads the row of a site of this cell, as applied locally. Returns a retryable refusal if the site is in another
    /// cell.
    pub(crate) fn site(&self, site: &SiteId) -> Result<Option<SiteRow>, Refusal> {
        // A site move commits the site's row together with this cell's `MarkRow` for the move. If that commit lands
        // between the reads below, the old row would pass `check_here`, so retry if the mark has changed.
        let mark = || if self.registry().has_further_cells() { self.mark(site) } else { Ok(None) };
        loop {
            let before = mark()?;
            let row = self.placed(site)?;
            self.check_here(site, row.as_ref())?;
            if mark()? == before {
                return Ok(row);
            }
        }
    }

    /// Builds the row of a new site. A further cell requires that the registry has placed the site in it.
    fn new_site(&self, site: &SiteId) -> Result<SiteRow, Refusal> {
        let Some(registry) = &self.registry else {
            return Ok(SiteRow::new(EnrolmentPolicy::default(), self.cluster()?.site_epoch_floor));
        };
        let placed = registry.placed(site)?.filter(|placed| placed.cell == self.id);
        let placed = placed.ok_or_else(|| in_another_cell(format_args!("site {site}")))?;
        Ok(SiteRow {
            cell: placed.cell,
            epoch: placed.epoch,
            ..SiteRow::new(EnrolmentPolicy::default(), placed.incarnation)
        })
    }

    /// Creates or changes a site. With an idempotency key in `once`, a retry has no effect, and so cannot undo other
    /// callers' later changes.
    pub(crate) async fn put_site(
        &self,
        site: &SiteId,
        change: SiteChange,
        once: Option<KeyedChange>,
    ) -> Result<SiteChangeOutcome, Refusal> {
        let writing = self.writing().await?;
        let (row, made) = newest(&writing, self.changed_site(writing.lead(), site, change, once)).await?;
        let Some(row) = row else {
            writing.confirm().await?;
            return Ok(made);
        };
        let counted = if made.created { self.site_count.take(writing.lead()) } else { None };
        writing.commit(vec![RowChange::put(Family::Site, site_family::key(site), encode(&row))]).await?;
        if let Some(sites) = counted {
            self.site_count.keep(writing.lead(), sites + 1);
        }
        Ok(made)
    }

    /// Computes the site's row after the change; `None` if the row is unchanged, or the change is a replay.
    fn changed_site(
        &self,
        lead: &LeaderHandle,
        site: &SiteId,
        change: SiteChange,
        once: Option<KeyedChange>,
    ) -> Result<(Option<SiteRow>, SiteChangeOutcome), Refusal> {
        let known = self.site(site)?;
        let created = known.is_none();
        let time = self.time()?;

        if known.as_ref().is_some_and(|row| row.deleting) {
            return Err(Refusal::SiteDeleting { site: site.clone() });
        }
        self.sealed.check(site)?;
        if let (Some(once), Some(row)) = (&once, &known)
            && let Some(used) = row.keys.find(once, time, SITE_KEYS_MAX, &format_args!("changes of site {site}"))?
        {
            return Ok((None, SiteChangeOutcome { created: used.created, replayed: true }));
        }

        if created {
            self.check_site_limit(lead)?;
        }
        let mut row = match known.clone() {
            Some(row) => row,
            None => self.new_site(site)?,
        };
        row.enrolment = change.enrolment.unwrap_or(row.enrolment);
        row.conflict = change.conflict.unwrap_or(row.conflict);
        row.has_system_alarms = change.has_system_alarms.unwrap_or(row.has_system_alarms);
        row.is_emptied &= !change.is_loss_reported;
        if let Some(one) = change.one_uplink {
            row.uplink.set_one(one, self.wall());
        }
        if let Some(title) = change.title {
            row.title = title;
        }
        if let Some(pinned) = change.pinned {
            row.uplink.pinned = pinned;
        }

        let made = SiteChangeOutcome { created, replayed: false };
        if once.is_none() && known.is_some_and(|known| known == row) {
            return Ok((None, made));
        }
        if let Some(once) = once {
            row.keys.remember(once, created, time, SITE_KEYS_MAX);
        }
        Ok((Some(row), made))
    }

    /// The row of a site that accepts new work. Fails if the site is missing, sealed, or being deleted.
    pub(crate) fn open_site(&self, site: &SiteId) -> Result<SiteRow, Refusal> {
        let row = self.site(site)?.ok_or_else(|| Refusal::SiteNotFound { site: site.clone() })?;
        self.sealed.check(site)?;
        if row.deleting { Err(Refusal::SiteDeleting { site: site.clone() }) } else { Ok(row) }
    }

    /// Marks a site as being deleted. This cannot be undone.
    pub(crate) async fn mark_deleting(&self, lead: &LeaderHandle, site: &SiteId) -> Result<(), Refusal> {
        let writing = self.writing_under(lead).await?;
        self.check_not_moving(site)?;
        let row = SiteRow { deleting: true, ..newest(&writing, self.open_site(site)).await? };
        writing.commit(vec![RowChange::put(Family::Site, site_family::key(site), encode(&row))]).await
    }

    /// Deletes a site's row in the first cell, after the cell that owned the site has deleted its other rows.
    /// Idempotent.
    #[boxed_future]
    pub(crate) async fn erase_site(&self, lead: &LeaderHandle, site: &SiteId) -> Result<(), Refusal> {
        // No certificate can be registered concurrently: the site's gate is closed, or the site is marked as being
        // deleted.
        self.aws_clients().revoke_aws_certificates(lead, site).await?;

        let writing = self.writing_under(lead).await?;
        let Some(row) = self.placed(site)? else { return writing.confirm().await };
        self.sealed.check(site)?;
        self.check_not_moving(site)?;

        let cluster = self.cluster()?;
        let cluster = ClusterRow { site_epoch_floor: cluster.site_epoch_floor.max(row.epoch), ..cluster };
        let counted = self.site_count.take(lead);
        let mut rows = vec![
            RowChange::delete(Family::Site, site_family::key(site)),
            RowChange::put(Family::Cluster, cluster_family::key(), encode(&cluster)),
        ];
        rows.extend(self.token_store().site_tokens_removal(site)?);
        rows.push(RowChange::delete(Family::Automation, RowType::SITE_PROFILE.site_prefix(None, site)));
        if self.has_further_cells() {
            rows.push(RowChange::delete(Family::Cluster, cluster_family::site_move(site)));
        }

        writing.commit(rows).await?;
        if let Some(sites) = counted {
            self.site_count.keep(lead, sites - 1);
        }
        Ok(())
    }

    /// Resolves when everything submitted before the call is applied, and this node is confirmed as the leader. Fails
    /// while those writes wait for disk space.
    pub(crate) async fn confirm(&self) -> Result<(), Refusal> {
        self.lead()?.confirmed().await
    }

    /// Resolves when everything committed before the call can be read on this node.
    pub(crate) async fn confirm_committed(&self) -> Result<(), Refusal> {
        self.lead()?.confirmed_committed().await
    }

    /// Takes the write lock, which must be held while rows are read, changed and committed. Fails unless this node
    /// leads.
    pub(crate) async fn writing(&self) -> Result<WriteGuard<'_>, Refusal> {
        let lock = self.writing.lock().await;
        WriteGuard::new(self.lead()?, lock)
    }

    /// Takes the write lock for changes that are based on rows read under the leadership `lead`. The guard commits
    /// nothing once that leadership has ended.
    pub(crate) async fn writing_under(&self, lead: &LeaderHandle) -> Result<WriteGuard<'_>, Refusal> {
        WriteGuard::new(lead.clone(), self.writing.lock().await)
    }

    /// Runs `find` on the locally applied rows.
    ///
    /// **Invariant:** a refusal is returned only after leadership is confirmed. A partitioned leader could otherwise
    /// refuse on the basis of stale rows.
    pub(crate) async fn proven<T>(&self, find: impl FnOnce() -> Result<T, Refusal>) -> Result<T, Refusal> {
        let lead = self.lead()?;
        let found = find();
        if found.is_err() {
            lead.proven().await?;
        }
        found
    }

    /// Resolves when the leadership `lead` has ended.
    pub(crate) async fn is_over(&self, lead: &LeaderHandle) {
        let mut ready = self.readiness();
        while self.lead().is_ok_and(|now| now.epoch == lead.epoch) {
            if ready.changed().await.is_err() {
                return;
            }
        }
    }

    pub(crate) fn reader(&self) -> &GroupReader {
        &self.reader
    }

    /// The wall-clock time.
    pub(super) fn wall(&self) -> WallTime {
        self.clock.wall()
    }

    /// The current time on this leadership's monotonic clock.
    pub(crate) fn time(&self) -> Result<OwnerTime, Refusal> {
        let owner = OwnerClock { cell: self.reader.cell(), lineage: self.lineage(), term: self.lead()?.term };
        Ok(OwnerTime { owner, begun: *self.begun.read(), now: self.clock.monotonic() })
    }

    pub(crate) fn lead(&self) -> Result<LeaderHandle, Refusal> {
        self.lead.read().clone().ok_or_else(owner_changed)
    }

    /// Commits rows without the write lock. Only for rows that do not depend on a previous read.
    pub(crate) async fn commit(&self, rows: Vec<RowChange>) -> Result<(), Refusal> {
        self.lead()?.commit_rows(rows).await
    }

    pub(crate) fn get<T: serde::de::DeserializeOwned>(
        &self,
        family: Family,
        key: &[u8],
        what: &'static str,
    ) -> Result<Option<T>, Refusal> {
        let row = self.reader.get(family, key).map_err(unreadable)?;
        row.map(|row| decode(what, &row)).transpose().map_err(unreadable)
    }
}

pub(crate) fn unreadable(error: impl std::fmt::Display) -> Refusal {
    tracing::error!(%error, "failed to read a row of cluster metadata");
    Refusal::Unavailable { message: format!("failed to read cluster metadata: {error}"), retry_after_ms: 10_000 }
}

impl LeadershipHooks for CellDirectory {
    fn begin(&self, lead: LeaderHandle) {
        self.cache_lineage();
        self.refresh_has_further_cells();
        *self.begun.write() = self.clock.monotonic();
        *self.lead.write() = Some(lead);
        self.ready.send_replace(true);
    }

    fn end(&self, _: LeaderEpoch) {
        *self.lead.write() = None;
        // Notify after clearing `lead`, so that a woken task finds the leadership gone.
        self.ready.send_replace(false);
    }

    fn committed(&self, _: Vec<TwinEvent>) {}
}
