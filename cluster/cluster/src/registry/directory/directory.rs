//! The directory: nodes, cells and sites, and where each site lives. No twins.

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
use twin_storage::{FORMAT_READ, GroupReader, RowChange};

use super::aws_sessions::SessionBytes;
use super::cells::in_another_cell;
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

/// The directory on this node.
pub(crate) struct Directory {
    /// The cell whose sites these are.
    pub(super) id: CellId,
    /// The registry, where that is in another group: it says which sites there are here.
    pub(super) registry: Option<Arc<Self>>,
    /// Sites for which this cell answers nothing.
    pub(crate) sealed: Arc<SealedSites>,
    pub(super) has_further_cells: AtomicBool,
    /// Claims that this process has numbered.
    pub(super) claims_numbered: AtomicU64,
    reader: GroupReader,
    clock: Arc<dyn Clock>,
    lead: RwLock<Option<LeaderHandle>>,
    /// The cell's life, see [`crate::node::stored::recovery`]; 0: there are no rows yet. Only a restore changes it.
    lineage: AtomicU64,
    /// The time at which this node began to lead, by the clock.
    begun: RwLock<Duration>,
    ready: tokio::sync::watch::Sender<bool>,
    /// Read-modify-write of sites is done by one at a time.
    writing: tokio::sync::Mutex<()>,
    pub(super) site_count: SiteCount,
    pub(super) session_bytes: SessionBytes,
    pub(crate) tokens_read: TokenCache,
    pub(super) token_counts: CachedTokenCounts,
}

impl Directory {
    /// A directory without a leader yet.
    pub(crate) fn new(reader: GroupReader, clock: Arc<dyn Clock>) -> Arc<Self> {
        Self::of_cell(FIRST_CELL, reader, clock, None)
    }

    /// Creates a cell's directory; a further cell's is given the registry.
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
            site_count: SiteCount::default(),
            session_bytes: SessionBytes::default(),
            tokens_read: TokenCache::default(),
            token_counts: CachedTokenCounts::default(),
        })
    }

    /// Subscribes to a flag that is true while this node leads.
    pub(crate) fn readiness(&self) -> tokio::sync::watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Is there a cluster already?
    pub(crate) fn is_founded(&self) -> Result<bool, Refusal> {
        Ok(self.get::<ClusterRow>(Family::Cluster, &cluster_family::key(), "cluster")?.is_some())
    }

    /// The rows that a new cluster begins with; does nothing to an old one.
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
            state_format: FORMAT_READ,
            zone: String::new(),
            features: Vec::new(),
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
        self.learn_lineage();
        Ok(())
    }

    pub(crate) fn cluster_change(cluster: &ClusterRow) -> RowChange {
        RowChange::put(Family::Cluster, cluster_family::key(), encode(cluster))
    }

    /// The cluster's own row.
    pub(crate) fn cluster(&self) -> Result<ClusterRow, Refusal> {
        self.get(Family::Cluster, &cluster_family::key(), "cluster")?.ok_or_else(owner_changed)
    }

    /// The first cell's own row.
    pub(crate) fn cell(&self) -> Result<CellRow, Refusal> {
        self.get(Family::Cell, &cell_family::key(FIRST_CELL), "cell")?.ok_or_else(owner_changed)
    }

    /// Was the cluster just restored or recovered? Its first leader gives it a new life.
    pub(crate) fn is_new_lineage(&self) -> bool {
        matches!((self.cluster(), self.cell()), (Ok(cluster), Ok(cell)) if cluster.life_lineage != cell.lineage)
    }

    /// The life of the cell's data: one more with each restore.
    pub(crate) fn lineage(&self) -> u64 {
        if self.lineage.load(Ordering::Relaxed) == 0 {
            self.learn_lineage();
        }
        self.lineage.load(Ordering::Relaxed)
    }

    /// Reads the lineage once there are rows.
    pub(crate) fn learn_lineage(&self) {
        if let Ok(cell) = self.cell() {
            self.lineage.store(cell.lineage, Ordering::Relaxed);
        }
    }

    /// A site of this cell, as committed and applied here. Refused for a while where another cell has it.
    pub(crate) fn site(&self, site: &SiteId) -> Result<Option<SiteRow>, Refusal> {
        // A move commits the row together with its mark. If that happens between the reads below, the old row would pass the check.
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

    /// A site as it is made, where the registry has placed it if that is in another group.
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

    /// Creates a site or changes it. With a key it does so once: a repeat must not undo what others changed meanwhile.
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

    /// Computes the site's row after the change; `None`: the row is so already, or the change was made before.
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
            self.has_room_for_a_site(lead)?;
        }
        let mut row = match known.clone() {
            Some(row) => row,
            None => self.new_site(site)?,
        };
        row.enrolment = change.enrolment.unwrap_or(row.enrolment);
        row.conflict = change.conflict.unwrap_or(row.conflict);
        row.has_system_alarms = change.has_system_alarms.unwrap_or(row.has_system_alarms);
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

    /// A site in which something new may begin.
    pub(crate) fn open_site(&self, site: &SiteId) -> Result<SiteRow, Refusal> {
        let row = self.site(site)?.ok_or_else(|| Refusal::SiteNotFound { site: site.clone() })?;
        self.sealed.check(site)?;
        if row.deleting { Err(Refusal::SiteDeleting { site: site.clone() }) } else { Ok(row) }
    }

    /// Marks a site as being deleted. Nothing takes that back.
    pub(crate) async fn mark_deleting(&self, lead: &LeaderHandle, site: &SiteId) -> Result<(), Refusal> {
        let writing = self.writing_under(lead).await?;
        self.check_stays(site)?;
        let row = SiteRow { deleting: true, ..newest(&writing, self.open_site(site)).await? };
        writing.commit(vec![RowChange::put(Family::Site, site_family::key(site), encode(&row))]).await
    }

    /// Deletes the first cell's row of a site which has nothing hanging on it any more, in whichever cell. Done twice it changes nothing.
    #[boxed_future]
    pub(crate) async fn erase_site(&self, lead: &LeaderHandle, site: &SiteId) -> Result<(), Refusal> {
        // Nobody registers another one: the site's gate is closed, or it is marked as being deleted.
        self.aws_clients().revoke_aws_certificates(lead, site).await?;
        let writing = self.writing_under(lead).await?;
        let Some(row) = self.placed(site)? else { return writing.confirm().await };
        self.sealed.check(site)?;
        self.check_stays(site)?;
        let cluster = self.cluster()?;
        let cluster = ClusterRow { site_epoch_floor: cluster.site_epoch_floor.max(row.epoch), ..cluster };
        let counted = self.site_count.take(lead);
        let mut rows = vec![
            RowChange::delete(Family::Site, site_family::key(site)),
            RowChange::put(Family::Cluster, cluster_family::key(), encode(&cluster)),
        ];
        rows.extend(self.token_store().site_tokens_removal(site)?);
        if self.may_write(&RowType::SITE_PROFILE) {
            rows.push(RowChange::delete(Family::Automation, RowType::SITE_PROFILE.site_prefix(None, site)));
        }
        if self.has_further_cells() {
            rows.push(RowChange::delete(Family::Cluster, cluster_family::site_move(site)));
        }
        writing.commit(rows).await?;
        if let Some(sites) = counted {
            self.site_count.keep(lead, sites - 1);
        }
        Ok(())
    }

    /// Resolves when everything given before the call is applied; refused while that waits for room on the disk.
    pub(crate) async fn confirm(&self) -> Result<(), Refusal> {
        self.lead()?.confirmed().await
    }

    /// Resolves when everything committed before the call can be read here.
    pub(crate) async fn confirm_committed(&self) -> Result<(), Refusal> {
        self.lead()?.confirmed_committed().await
    }

    /// Held while rows are read, changed and written.
    pub(crate) async fn writing(&self) -> Result<WriteGuard<'_>, Refusal> {
        let lock = self.writing.lock().await;
        WriteGuard::new(self.lead()?, lock)
    }

    /// Takes the write lock for changes based on rows read under `lead`: nothing is committed once that lead has ended.
    pub(crate) async fn writing_under(&self, lead: &LeaderHandle) -> Result<WriteGuard<'_>, Refusal> {
        WriteGuard::new(lead.clone(), self.writing.lock().await)
    }

    /// Runs `find` on the rows applied here. **Invariant:** a refusal leaves only once it is proven that they were the newest: a leader
    /// that is cut off would refuse by what others have changed since.
    pub(crate) async fn proven<T>(&self, find: impl FnOnce() -> Result<T, Refusal>) -> Result<T, Refusal> {
        let lead = self.lead()?;
        let found = find();
        if found.is_err() {
            lead.proven().await?;
        }
        found
    }

    /// Resolves when this lead is over.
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

    /// The wall time, for showing to people.
    pub(super) fn wall(&self) -> WallTime {
        self.clock.wall()
    }

    /// Time by the clock of the lead.
    pub(crate) fn time(&self) -> Result<OwnerTime, Refusal> {
        let owner = OwnerClock { cell: self.reader.cell(), lineage: self.lineage(), term: self.lead()?.term };
        Ok(OwnerTime { owner, begun: *self.begun.read(), now: self.clock.monotonic() })
    }

    pub(crate) fn lead(&self) -> Result<LeaderHandle, Refusal> {
        self.lead.read().clone().ok_or_else(owner_changed)
    }

    /// Commits rows that rest on none that were read.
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

impl LeadershipHooks for Directory {
    fn begin(&self, lead: LeaderHandle) {
        self.learn_lineage();
        self.look_for_cells();
        *self.begun.write() = self.clock.monotonic();
        *self.lead.write() = Some(lead);
        self.ready.send_replace(true);
    }

    fn end(&self, _: LeaderEpoch) {
        *self.lead.write() = None;
        // Who hears of it finds no lead any more.
        self.ready.send_replace(false);
    }

    fn committed(&self, _: Vec<TwinEvent>) {}
}
