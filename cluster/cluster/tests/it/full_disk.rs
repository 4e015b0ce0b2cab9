//! Tests that a full disk delays the chain of log entries until space is freed, without causing any entry to be
//! abandoned.

use std::future::Future;
use std::io;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use twin_cluster::{ClusterOptions, ConflictPolicy, EnrolmentPolicy, NodeHandle, SiteChange, TwinQuery};
use twin_cluster_harness::world::{World, reported, sender};
use twin_consensus::limits::COMMIT_DEADLINE;
use twin_core::clock::SystemClock;
use twin_core::command::CommandAnswer;
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_storage::redb::{BackendError, StorageBackend};
use twin_storage::{DataFileKind, DirectoryDisk, Disk, Storage, StorageOptions};

/// Simulates a disk's free space, which other programs can use up.
#[derive(Debug)]
struct Room {
    full: AtomicBool,
    /// The number of writes until the disk is full.
    writes_left: AtomicU64,
}

impl Default for Room {
    fn default() -> Self {
        Self { full: AtomicBool::new(false), writes_left: AtomicU64::new(u64::MAX) }
    }
}

impl Room {
    fn store(&self, full: bool) {
        self.writes_left.store(u64::MAX, Ordering::SeqCst);
        self.full.store(full, Ordering::SeqCst);
    }

    fn take(&self) -> io::Result<()> {
        if self.writes_left.fetch_sub(1, Ordering::SeqCst) == 0 {
            self.store(true);
        }
        if self.full.load(Ordering::SeqCst) { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }
}

/// A disk that other programs fill up temporarily.
#[derive(Debug)]
struct SharedDisk {
    inner: DirectoryDisk,
    room: Arc<Room>,
}

impl Disk for SharedDisk {
    fn open(&self, file: DataFileKind) -> io::Result<Box<dyn StorageBackend>> {
        let inner = self.inner.open(file)?;
        Ok(Box::new(File { inner, room: Arc::clone(&self.room) }))
    }

    fn put_in_place(&self, file: DataFileKind) -> io::Result<()> {
        self.inner.put_in_place(file)
    }

    fn path(&self, file: DataFileKind) -> PathBuf {
        self.inner.path(file)
    }
}

#[derive(Debug)]
struct File {
    inner: Box<dyn StorageBackend>,
    room: Arc<Room>,
}

impl StorageBackend for File {
    fn len(&self) -> Result<u64, BackendError> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.inner.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.room.take()?;
        self.inner.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.inner.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.room.take()?;
        self.inner.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.inner.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.inner.try_lock_range(start, end)
    }
}

/// Starts a cluster in a temporary directory, and returns it with the `Room` that controls whether its disk is full.
async fn world() -> (World, Arc<Room>) {
    let directory = tempfile::tempdir().unwrap();
    let full = Arc::<Room>::default();
    let disk = SharedDisk { inner: DirectoryDisk::new(directory.path()), room: Arc::clone(&full) };
    let storage =
        Storage::open(StorageOptions { disk_reserve_bytes: 0, ..StorageOptions::on_disk(Arc::new(disk)) }).unwrap();
    let cluster =
        NodeHandle::start(storage, ClusterOptions::default(), Arc::new(SystemClock::new())).await.unwrap().first_cell();
    (World { directory, cluster }, full)
}

/// The timeout for each response. It can be generous, because the tests tell a full disk from a commit timeout by the
/// refusal's message, not by its timing.
const BOUND: Duration = Duration::from_secs(60);

async fn bounded<T>(what: &str, work: impl Future<Output = T>) -> T {
    tokio::time::timeout(BOUND, work).await.unwrap_or_else(|_| panic!("{what} was not answered"))
}

#[twin_sim_kernel::test]
async fn write_on_a_full_disk_is_answered_unavailable_and_applies_once_when_space_returns() {
    let (world, full) = world().await;
    let gateway = sender("g");
    for twin in ["d", "other"] {
        world.put(twin).await;
    }
    world.attach("d", &gateway, 0).await.unwrap();
    assert_eq!(world.report("d", &gateway, 1, 6).await, Ok(CommandAnswer::Done));

    full.store(true);
    let answer = bounded("the write", world.report("d", &gateway, 2, 7)).await;
    assert!(matches!(answer, Err(Refusal::Unavailable { retry_after_ms: 1000.., .. })), "{answer:?}");
    assert!(answer.unwrap_err().to_string().contains("disk is full"));

    // Reads still work. The twin with the stalled write returns its committed state.
    let read = bounded("a read of its twin", world.read("d")).await.unwrap();
    assert_eq!(reported(&read), Some(&6.into()));
    bounded("a read of another twin", world.read("other")).await.unwrap();
    bounded("the sites", world.cluster.sites().sites(None, 10)).await.unwrap();
    bounded("a listing", world.cluster.list_twins(TwinQuery { site: None, after: None, limit: 10 })).await.unwrap();

    // Further writes are refused with a retry delay, instead of waiting indefinitely.
    let again = bounded("the write, sent again", world.report("d", &gateway, 2, 7)).await;
    assert!(again.as_ref().is_err_and(|refusal| refusal.retry_after().is_some()), "{again:?}");
    let shop = SiteId::new("shop").unwrap();
    let refused = bounded("another write", world.cluster.sites().put_site(&shop, EnrolmentPolicy::Open)).await;
    assert!(refused.as_ref().is_err_and(|refusal| refusal.retry_after().is_some()), "{refused:?}");

    tokio::time::sleep(2 * COMMIT_DEADLINE).await;
    full.store(false);
    let answer = loop {
        match world.report("d", &gateway, 2, 7).await {
            Err(refusal) if refusal.retry_after().is_some() => tokio::time::sleep(Duration::from_millis(20)).await,
            answer => break answer,
        }
    };
    assert_eq!(answer, Ok(CommandAnswer::Duplicate), "it was committed, and is taken once");
    assert_eq!(reported(&world.read("d").await.unwrap()), Some(&7.into()));
    assert_eq!(world.report("d", &gateway, 3, 8).await, Ok(CommandAnswer::Done));
    world.cluster.sites().put_site(&shop, EnrolmentPolicy::Open).await.unwrap();
    let poisonings = world.cluster.stats().poisonings;
    assert_eq!(poisonings, 0, "the chain went on");
    world.cluster.node().shutdown().await;
}

/// Changing a site is a read-modify-write, so it must not read the site's row while an earlier write to that row is
/// stalled.
#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn site_update_does_not_overwrite_a_write_stalled_by_a_full_disk() {
    let (world, full) = world().await;
    let shop = SiteId::new("shop").unwrap();
    full.store(true);
    let unknown = bounded("the write", world.cluster.sites().put_site(&shop, EnrolmentPolicy::Open)).await;
    assert!(matches!(unknown, Err(Refusal::Unavailable { .. })), "{unknown:?}");
    full.store(false);
    let deny = SiteChange { conflict: Some(ConflictPolicy::DenyNew), ..SiteChange::default() };
    while let Err(refusal) = world.cluster.sites().put_site(&shop, deny.clone()).await {
        tokio::time::sleep(refusal.retry_after().unwrap_or_else(|| panic!("{refusal}"))).await;
    }
    let site = world.cluster.sites().site(&shop).await.unwrap();
    assert_eq!((site.enrolment, site.conflict), (EnrolmentPolicy::Open, ConflictPolicy::DenyNew));
    world.cluster.node().shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn node_with_a_full_disk_shuts_down_and_keeps_acknowledged_writes() {
    let (world, full) = world().await;
    let gateway = sender("g");
    world.put("d").await;
    world.attach("d", &gateway, 0).await.unwrap();
    assert_eq!(world.report("d", &gateway, 1, 6).await, Ok(CommandAnswer::Done));
    full.store(true);
    let answer = bounded("the write", world.report("d", &gateway, 2, 7)).await;
    assert!(answer.is_err(), "{answer:?}");
    bounded("the stop", world.cluster.node().shutdown()).await;
    full.store(false);
    let world = world.restart().await;
    let read = world.read("d").await.unwrap();
    // The unacknowledged write may or may not have been applied.
    assert!([Some(&6.into()), Some(&7.into())].contains(&reported(&read)), "{read:?}");
    world.cluster.node().shutdown().await;
}

/// At startup a node writes a Raft vote, a barrier entry and other data, and the disk may fill up at any of those
/// writes. If the Raft replica's timer kept ticking during the stall, ticks would fill the replica's queue after 104 s,
/// and the replica would deadlock.
#[twin_sim_kernel::test]
async fn node_startup_resumes_after_a_full_disk_stalls_each_of_its_writes() {
    let directory = tempfile::tempdir().unwrap();
    let room = Arc::<Room>::default();
    let open = || {
        let disk = SharedDisk { inner: DirectoryDisk::new(directory.path()), room: Arc::clone(&room) };
        Storage::open(StorageOptions { disk_reserve_bytes: 0, ..StorageOptions::on_disk(Arc::new(disk)) }).unwrap()
    };
    let start = |storage| NodeHandle::start(storage, ClusterOptions::default(), Arc::new(SystemClock::new()));
    start(open()).await.unwrap().shutdown().await;

    let mut waited = 0;
    loop {
        let storage = open();
        let budgets = storage.budgets();
        room.writes_left.store(waited, Ordering::SeqCst);
        let starting = tokio::spawn(start(storage));
        let waits = async {
            while !budgets.log_waits_for_room() && !starting.is_finished() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        bounded("the start", waits).await;
        if !starting.is_finished() {
            // Stall the first write for minutes, and each later write for longer than a barrier's timeout.
            tokio::time::sleep(if waited == 0 { Duration::from_secs(300) } else { 2 * COMMIT_DEADLINE }).await;
        }
        // End the loop once startup has finished despite the full disk. The log may then still be stalled on a write
        // that startup does not need, such as saving the committed log id. A startup error fails the `unwrap` below.
        let is_started = starting.is_finished();
        room.store(false);
        bounded("the start, with room", starting).await.unwrap().unwrap().shutdown().await;
        if is_started {
            break;
        }
        waited += 1;
    }
    assert!(waited >= 2, "a vote and a barrier at least, not {waited} writes");
}
