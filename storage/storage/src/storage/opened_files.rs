//! Opens a node's files, checks that they belong together, and starts the storage on them.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::channel;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use twin_core::numbers::CellId;

use super::Storage;
use crate::budgets::{StorageBudgets, log_budget_on_disk};
use crate::disk::Disk;
use crate::failure::{DataFileKind, FailureFlag};
use crate::guard::{OpenDatabase, guarded};
use crate::limits::{CHECKPOINT_PART_BYTES_MIN, LOG_CACHE_BYTES};
use crate::log::{self, Journal, LogThread, SharedFile, StoredGroup};
use crate::open::{FileOpenStats, claim, node_of, open_file};
use crate::open_error::{FileLoss, OpenError};
use crate::options::StorageOptions;
use crate::seal::{self, SealOptions, ValueCipher};
use crate::space::DiskSpace;
use crate::state::{self, CheckpointMetadata, CheckpointView, Checkpointer, GroupKeyPrefixes, StateShared};
use crate::stats::StorageStats;
use crate::stopwatch::Stopwatch;

/// Statistics about opening the files. The startup time after a crash consists of opening the files and replaying the
/// log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StorageOpenStats {
    /// Total time taken to open `log.redb` and the journal.
    pub log_took: Duration,
    /// Statistics of opening `state.redb`.
    pub state: FileOpenStats,
    /// Total bytes of the entries in the log when it was opened.
    pub log_bytes: u64,
    /// Bytes of a torn write that was discarded at the end of the log.
    pub log_unfinished_bytes: u64,
}

/// A node's files, opened, locked and verified to belong together. No thread runs yet.
pub struct OpenedFiles {
    options: StorageOptions,
    stats: Arc<StorageStats>,
    space: Arc<DiskSpace>,
    log_file: OpenDatabase,
    journal: Journal,
    log_seal: Option<Arc<ValueCipher>>,
    state_file: OpenDatabase,
    state_seal: Option<Arc<ValueCipher>>,
    stored: BTreeMap<u32, StoredGroup>,
    covered: BTreeMap<u32, CheckpointMetadata>,
    /// The groups that were being dropped when the node stopped.
    dropped: Vec<u32>,
    openings: StorageOpenStats,
    node: Option<String>,
}

impl fmt::Debug for OpenedFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenedFiles").field("node", &self.node).finish_non_exhaustive()
    }
}

fn damaged(disk: &dyn Disk, file: DataFileKind) -> impl Fn(redb::Error) -> OpenError {
    let path = disk.path(file);
    move |error| OpenError::of_redb(path.clone(), error)
}

impl OpenedFiles {
    /// Opens or creates the files. Does blocking I/O, with no timeout.
    pub fn open(options: StorageOptions) -> Result<Self, OpenError> {
        let disk = Arc::clone(&options.disk);
        let left = options.first_start_bytes_left();
        let needed_bytes = left.unwrap_or(options.disk_reserve_bytes);
        let free_bytes = || disk.free_bytes().ok().flatten();
        Self::open_all(options).map_err(|error| error.or_no_room(free_bytes, needed_bytes, left.is_some()))
    }

    fn open_all(options: StorageOptions) -> Result<Self, OpenError> {
        let disk = &*options.disk;
        let has_journal = has_bytes(&disk.path(DataFileKind::Journal));
        check_log_is_there(disk, has_journal)?;

        let stats = Arc::new(StorageStats::default());
        let space = Arc::new(DiskSpace::new(Arc::clone(&options.disk), Arc::clone(&stats), options.disk_reserve_bytes));
        let seal = options.seal.as_ref();

        let watch = Stopwatch::start();
        let (log_file, _) = open_file(disk, &space, DataFileKind::Log, LOG_CACHE_BYTES, seal, log::make_tables)
            .map_err(|error| error.or_replaced(has_journal))?;
        let log::OpenedLog { journal, groups: mut stored, unfinished_bytes } =
            log::open_journal(&log_file, disk, &space, options.log_slot_bytes)?;
        let log_took = watch.elapsed();

        // A new state file is encrypted if the log is encrypted, even if the first start was interrupted after creating
        // only the log, and this start has different options.
        let is_sealed = guarded(|| seal::is_sealed(&log_file)).map_err(damaged(disk, DataFileKind::Log))?;
        let state_options = seal.cloned().map(|seal| SealOptions { is_wanted: is_sealed, ..seal });
        let (state_file, state) = open_file(
            disk,
            &space,
            DataFileKind::State,
            // redb's write buffer is half of its cache, and deferred writes can take the same amount again, so the
            // cache gets two thirds of the memory.
            options.state_cache_bytes / 3 * 2,
            state_options.as_ref(),
            state::make_tables,
        )
        .map_err(|error| error.or_replaced(journal.has_begun()))?;

        let log_node = node_of(&log_file).map_err(damaged(disk, DataFileKind::Log))?;
        let state_node = node_of(&state_file).map_err(damaged(disk, DataFileKind::State))?;
        let journal_node = journal.node().map(ToOwned::to_owned);
        // Check first that all files belong to the same node: files of different nodes would fail the later checks with
        // misleading errors.
        let claims =
            [(DataFileKind::Log, log_node), (DataFileKind::Journal, journal_node), (DataFileKind::State, state_node)];
        let mut claims = claims.into_iter().filter_map(|(file, node)| Some((file, node?)));
        let first = claims.next();
        if let Some((file, node)) = &first
            && let Some((other, other_node)) = claims.find(|(_, other)| other != node)
        {
            let path = disk.path(*file);
            let other = disk.path(other);
            return Err(OpenError::MixedNodes { path, node: node.clone(), other, other_node });
        }
        drop(claims);

        let log_seal = ValueCipher::open(&log_file, disk, DataFileKind::Log, seal)?;
        let state_seal = ValueCipher::open(&state_file, disk, DataFileKind::State, state_options.as_ref())?;
        log::read_last(&journal, disk, log_seal.as_deref(), &mut stored)?;

        let covered = guarded(|| state::load(&state_file)).map_err(damaged(disk, DataFileKind::State))?;
        let dropped = guarded(|| state::dropped_groups(&state_file)).map_err(damaged(disk, DataFileKind::State))?;
        check_match(disk, &stored, &covered, &dropped)?;

        let found = journal.last_frame();
        for (witness, durable) in [
            (DataFileKind::State, guarded(|| state::journal_durable(&state_file))),
            (DataFileKind::Log, guarded(|| log::journal_durable(&log_file))),
        ] {
            let durable = durable.map_err(damaged(disk, witness))?;
            if found < durable {
                let path = disk.path(DataFileKind::Journal);
                let witness = disk.path(witness);
                return Err(OpenError::LogBehind { path, witness, found, durable });
            }
        }

        let node = first.map(|(_, node)| node);
        let log_bytes = stored.values().map(StoredGroup::bytes).sum();
        let openings = StorageOpenStats { log_took, state, log_bytes, log_unfinished_bytes: unfinished_bytes };
        Ok(Self {
            options,
            stats,
            space,
            log_file,
            journal,
            log_seal,
            state_file,
            state_seal,
            stored,
            covered,
            dropped,
            openings,
            node,
        })
    }

    /// Statistics of opening the files.
    pub fn openings(&self) -> StorageOpenStats {
        self.openings
    }

    /// The node that has claimed the files, or `None` if no node has.
    pub fn node(&self) -> Option<&str> {
        self.node.as_deref()
    }

    /// Whether the files are encrypted.
    pub fn are_sealed(&self) -> bool {
        self.log_seal.is_some()
    }

    /// Whether the files hold any group, created here or restored from a backup.
    pub fn have_groups(&self) -> bool {
        self.stored.keys().any(|group| !self.dropped.contains(group))
    }

    /// Marks all files as belonging to this node, and fails if a file belongs to another node. If a crash interrupts
    /// this, the next call marks the remaining files.
    pub fn claim(&mut self, node: &str) -> Result<(), OpenError> {
        let disk = &*self.options.disk;
        for (file, database) in [(DataFileKind::State, &self.state_file), (DataFileKind::Log, &self.log_file)] {
            match node_of(database).map_err(damaged(disk, file))? {
                Some(found) if found != node => {
                    return Err(OpenError::OtherNode { path: disk.path(file), found, expected: node.to_owned() });
                }
                Some(_) => {}
                None => claim(database, node).map_err(|cause| OpenError::of_redb(disk.path(file), cause))?,
            }
        }
        let path = || disk.path(DataFileKind::Journal);
        match self.journal.node() {
            Some(found) if found != node => {
                return Err(OpenError::OtherNode { path: path(), found: found.to_owned(), expected: node.to_owned() });
            }
            Some(_) => {}
            None => self.journal.claim(node).map_err(|cause| OpenError::Io { path: path(), cause })?,
        }
        self.node = Some(node.to_owned());
        Ok(())
    }

    /// Starts the log thread and the checkpoint thread, and returns the running storage.
    pub fn start(self) -> Result<Storage, OpenError> {
        let Self { options, stats, space, log_file, journal, log_seal, state_file, state_seal, .. } = self;
        let stored = self.stored;
        let mut covered = self.covered;
        let dropped = self.dropped;
        let disk = &*options.disk;
        let failure = FailureFlag::new(state_file.damage());
        let base = guarded(|| CheckpointView::open(&state_file, state_seal.clone(), failure.clone()));
        let base = base.map_err(damaged(disk, DataFileKind::State))?;

        let prefixes = guarded(|| GroupKeyPrefixes::load(&state_file)).map_err(damaged(disk, DataFileKind::State))?;

        // Query the free space again: at the first query, the directory may not have existed yet.
        space.refresh();
        let log_room = space.free_bytes().map(|free| free.saturating_add(self.openings.log_bytes));
        let log_bytes_max = log_budget_on_disk(options.log_bytes_max, log_room);
        let budgets = Arc::new(StorageBudgets::new(options.dirty_bytes_max, log_bytes_max, Arc::clone(&space)));
        let (state_sender, state_receiver) = channel();
        let (log_sender, log_receiver) = channel();
        let file: SharedFile = Arc::new(RwLock::new(Some(journal.reader())));
        let state = Arc::new(StateShared {
            groups: RwLock::new(BTreeMap::new()),
            prefixes: Mutex::new(prefixes),
            backup: Mutex::default(),
            base: RwLock::new(Arc::new(base)),
            budgets: Arc::clone(&budgets),
            stats: Arc::clone(&stats),
            space: Arc::clone(&space),
            journal_durable: journal.durable(),
            failure: failure.clone(),
            sender: Mutex::new(state_sender),
            asked_early: AtomicBool::new(false),
            pace: state_file.pace(),
        });
        let mut storage = Storage {
            state: Arc::clone(&state),
            groups: Mutex::new(BTreeMap::new()),
            log_sender,
            budgets,
            space,
            stats: Arc::clone(&stats),
            failure: failure.clone(),
            log_file: Arc::clone(&file),
            log_seal,
            threads: Vec::new(),
        };
        let mut logs = BTreeMap::new();
        for (number, stored) in &stored {
            let cell = CellId::new(*number);
            if dropped.contains(number) {
                logs.insert(*number, storage.make_log(cell, stored, Arc::default()));
                continue;
            }
            let (log, group) = storage.make_group(cell, stored, covered.remove(number).unwrap_or_default());
            logs.insert(*number, Arc::clone(&log));
            storage.groups.lock().insert(cell, (log, group));
        }
        let mut log_thread = LogThread::new(journal, file, log_file, &stored, logs, (failure, stats));
        for group in dropped {
            let gone = log_thread.drop_group(group);
            gone.map_err(|cause| OpenError::Io { path: disk.path(DataFileKind::Journal), cause })?;
            guarded(|| state::end_drop(&state_file, group)).map_err(damaged(disk, DataFileKind::State))?;
        }
        storage.space.be_patient();
        let thread = |file: DataFileKind| move |cause| OpenError::Thread { file, cause };
        storage.threads.push(log::spawn(log_thread, log_receiver).map_err(thread(DataFileKind::Journal))?);
        let interval = options.checkpoint_interval;
        let part_bytes = (options.state_cache_bytes as u64 / 3).max(CHECKPOINT_PART_BYTES_MIN);
        let checkpointer = Checkpointer { database: state_file, seal: state_seal, shared: state, interval, part_bytes };
        storage.threads.push(state::spawn(checkpointer, state_receiver).map_err(thread(DataFileKind::State))?);
        Ok(storage)
    }
}

/// Whether a file exists and is not empty. Always `false` on a simulated disk.
fn has_bytes(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|file| file.len() > 0)
}

/// Fails if the journal exists but `log.redb` is missing or empty. Runs before `log.redb` is opened (which would
/// recreate the file), so that a refused directory stays unchanged.
fn check_log_is_there(disk: &dyn Disk, has_journal: bool) -> Result<(), OpenError> {
    let lost = disk.path(DataFileKind::Log);
    let left = disk.path(DataFileKind::Journal);
    let how = match std::fs::metadata(&lost) {
        Ok(found) if found.is_file() && found.len() == 0 => FileLoss::Empty,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => FileLoss::Gone,
        _ => return Ok(()),
    };
    if has_journal { Err(OpenError::Lost { lost, how, left }) } else { Ok(()) }
}

/// Refuses a log and a state file that are inconsistent, because one of them was lost or rolled back.
fn check_match(
    disk: &dyn Disk,
    stored: &BTreeMap<u32, StoredGroup>,
    covered: &BTreeMap<u32, CheckpointMetadata>,
    dropped: &[u32],
) -> Result<(), OpenError> {
    for (number, log) in stored.iter().filter(|(number, _)| !dropped.contains(number)) {
        let checkpoint = covered.get(number).and_then(|covered| covered.applied).map(|id| id.index);
        let Some(purged) = log.purged().map(|id| id.index) else { continue };
        if checkpoint.is_none_or(|checkpoint| checkpoint < purged) {
            let path = disk.path(DataFileKind::State);
            let group = CellId::new(*number);
            return Err(OpenError::StateBehind { path, group, purged, checkpoint });
        }
    }
    // A replica that has lost its vote could vote twice in a term, or become the leader of a long-past term.
    let lost = covered.iter().find(|(number, covered)| covered.applied.is_some() && !stored.contains_key(number));
    match lost {
        Some((number, _)) => {
            Err(OpenError::LogLost { path: disk.path(DataFileKind::Log), group: CellId::new(*number) })
        }
        None => Ok(()),
    }
}
