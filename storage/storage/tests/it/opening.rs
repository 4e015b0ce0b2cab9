//! Opening files that are foreign, corrupt or in use returns a typed error, and never panics.

use std::path::Path;

use openraft::storage::{RaftLogReader, RaftLogStorage};
use twin_storage::consensus::openraft;
use twin_storage::redb::{Database, ReadableDatabase as _, ReadableTable as _, TableDefinition};
use twin_storage::{FORMAT_PREVIOUS, FORMAT_VERSION, FileLoss, OpenError, OpenedFiles, Storage, StorageOptions};

use crate::world::{CELL, append, apply, barrier, batch, fresh, log_id, open, options, put, state_database};

fn refused(directory: &Path) -> OpenError {
    Storage::open(StorageOptions::in_directory(directory)).expect_err("refused")
}

#[test]
fn data_directory_is_created_with_owner_only_permissions() {
    let parent = tempfile::tempdir().expect("a directory");
    let directory = parent.path().join("a/b");
    drop(open(&directory));
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        let mode = |path: &Path| std::fs::metadata(path).expect("it was made").permissions().mode() & 0o777;
        assert_eq!(mode(&directory), 0o700);
        assert_eq!(mode(&directory.join("log.redb")), 0o600);
    }
}

#[test]
fn a_file_in_use_is_refused() {
    let (directory, _storage) = fresh();
    let error = refused(directory.path());
    assert!(matches!(error, OpenError::InUse { .. }), "{error}");
    assert!(error.to_string().contains("log.redb"), "{error}");
}

/// Writes a file as an interrupted start leaves it: with a length, but without redb's magic number, which is written
/// last.
fn half_made(directory: &Path, file: &str) {
    std::fs::write(directory.join(file), vec![0; 64 * 1024]).expect("written");
}

#[test]
fn temporary_files_of_an_interrupted_start_are_recreated() {
    let directory = tempfile::tempdir().expect("a directory");
    for file in ["log.redb.new", "log.journal.new", "state.redb.new"] {
        half_made(directory.path(), file);
    }
    open(directory.path()).shutdown().expect("clean");
    open(directory.path()).shutdown().expect("clean");
    let mut files: Vec<_> = std::fs::read_dir(directory.path())
        .expect("there")
        .map(|entry| entry.expect("there").file_name().into_string().expect("text"))
        .collect();
    files.sort();
    assert_eq!(files, ["log.journal", "log.redb", "state.redb"]);
}

#[test]
fn file_gets_its_final_name_only_when_complete() {
    let directory = tempfile::tempdir().expect("a directory");
    // A directory blocks the creation of the state file, but not of the log.
    std::fs::create_dir(directory.path().join("state.redb.new")).expect("made");
    refused(directory.path());
    assert!(directory.path().join("log.redb").exists());
    assert!(!directory.path().join("state.redb").exists());
    std::fs::remove_dir(directory.path().join("state.redb.new")).expect("removed");
    open(directory.path()).shutdown().expect("clean");
}

#[test]
fn file_being_created_by_another_process_is_left_untouched() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("log.redb.new");
    let other = Database::create(&path).expect("made");
    let error = refused(directory.path());
    assert!(matches!(error, OpenError::InUse { .. }), "{error}");
    drop(other);
    drop(Database::open(&path).expect("untouched"));
}

#[test]
fn a_foreign_file_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("log.redb"), "not a database ".repeat(1000)).expect("written");
    let error = refused(directory.path());
    assert!(matches!(error, OpenError::Foreign { .. }), "{error}");

    let directory = tempfile::tempdir().expect("a directory");
    let table: TableDefinition<'_, &str, u64> = TableDefinition::new("somebody_elses");
    let database = Database::create(directory.path().join("state.redb")).expect("made");
    let write = database.begin_write().expect("a transaction");
    write.open_table(table).expect("made").insert("a", 1).expect("written");
    write.commit().expect("written");
    drop(database);
    let error = refused(directory.path());
    assert!(matches!(error, OpenError::Foreign { .. }), "{error}");
}

#[test]
fn swapped_files_are_refused() {
    let (directory, storage) = fresh();
    storage.shutdown().expect("clean");
    let (log, state) = (directory.path().join("log.redb"), directory.path().join("state.redb"));
    std::fs::rename(&log, directory.path().join("x")).expect("moved");
    std::fs::rename(&state, &log).expect("moved");
    std::fs::rename(directory.path().join("x"), &state).expect("moved");
    let error = refused(directory.path());
    assert!(matches!(error, OpenError::Replaced { .. }), "{error}");
}

/// The error must not say that this is not a Twinmesh file, or the operator would move away a file that may still hold
/// data.
#[tokio::test]
async fn corrupt_state_header_is_reported_with_restore_advice() {
    let (directory, storage) = fresh();
    append(&mut storage.group(CELL).log, vec![barrier(1, 0, 0)]).await;
    storage.shutdown().expect("clean");
    let path = directory.path().join("state.redb");
    let whole = std::fs::read(&path).expect("there");
    for (bytes, is_known) in [(16, true), (4096, true), (8192, false), (whole.len(), false)] {
        let mut damaged = whole.clone();
        damaged[..bytes].fill(0);
        std::fs::write(&path, damaged).expect("written");
        let error = refused(directory.path());
        // Once its first checksum block is zeroed too, this small file is unrecognizable. Then only the other data
        // files show that it was a Twinmesh file.
        let is_told = if is_known { "state.redb is corrupt" } else { "or its header is corrupt" };
        let said = error.to_string();
        assert!(said.contains(is_told) && said.contains("twind restore --from FILE"), "{bytes} bytes: {said}");
        assert!(!said.contains("move the file away"), "{bytes} bytes: {said}");
    }
    std::fs::write(&path, whole).expect("written");
    open(directory.path()).shutdown().expect("clean");
}

#[test]
fn newer_format_is_refused_with_its_version() {
    let (directory, storage) = fresh();
    storage.shutdown().expect("clean");
    let format: TableDefinition<'_, &str, u32> = TableDefinition::new("format");
    let database = state_database(directory.path()).expect("ours");
    let write = database.begin_write().expect("a transaction");
    write.open_table(format).expect("there").insert("twinmesh-state", FORMAT_VERSION + 1).expect("written");
    write.commit().expect("written");
    drop(database);
    let error = refused(directory.path());
    assert!(matches!(error, OpenError::Newer { found, .. } if found == FORMAT_VERSION + 1), "{error}");
}

#[tokio::test]
async fn state_file_gets_the_previous_format_on_opening_and_the_newest_only_on_request() {
    let (directory, storage) = fresh();
    storage.shutdown().expect("clean");
    let format: TableDefinition<'_, &str, u32> = TableDefinition::new("format");
    let stored_format = || {
        let database = state_database(directory.path()).expect("ours");
        let table = database.begin_read().expect("a transaction").open_table(format).expect("there");
        table.get("twinmesh-state").expect("readable").expect("there").value()
    };
    let database = state_database(directory.path()).expect("ours");
    let write = database.begin_write().expect("a transaction");
    write.open_table(format).expect("there").insert("twinmesh-state", 3).expect("written");
    write.commit().expect("written");
    drop(database);

    open(directory.path()).shutdown().expect("clean");
    assert_eq!(stored_format(), FORMAT_PREVIOUS);

    let storage = open(directory.path());
    storage.raise_format().await.expect("raised");
    storage.shutdown().expect("clean");
    open(directory.path()).shutdown().expect("clean");
    assert_eq!(stored_format(), FORMAT_VERSION);
}

#[tokio::test]
async fn missing_empty_or_recreated_log_redb_is_refused() {
    let (directory, storage) = fresh();
    let mut group = storage.group(CELL);
    append(&mut group.log, vec![barrier(1, 0, 0)]).await;
    apply(&mut group.state_machine, vec![barrier(1, 0, 0)]).await;
    storage.shutdown().expect("clean");
    std::fs::remove_file(directory.path().join("log.redb")).expect("removed");
    let error = refused(directory.path());
    assert!(
        matches!(&error, OpenError::Lost { lost, how: FileLoss::Gone, .. } if lost.ends_with("log.redb")),
        "{error}"
    );
    assert!(!directory.path().join("log.redb").exists(), "what is refused is left as it is");
    // `log.redb` exists, but is empty.
    for _ in 0..2 {
        std::fs::write(directory.path().join("log.redb"), "").expect("written");
        let error = refused(directory.path());
        assert!(error.to_string().contains("log.redb is empty, but"), "{error}");
        assert!(error.to_string().contains("twind restore --from FILE"), "{error}");
    }
    // `log.redb` is newly created, and has no record of a journal.
    std::fs::remove_file(directory.path().join("log.redb")).expect("there");
    let (other, fresh) = fresh();
    drop(fresh);
    let database = Database::open(other.path().join("log.redb")).expect("ours");
    let write = database.begin_write().expect("a transaction");
    let made: TableDefinition<'_, &str, u32> = TableDefinition::new("journal");
    write.open_table(made).expect("there").remove("made").expect("there");
    write.commit().expect("written");
    drop(database);
    std::fs::copy(other.path().join("log.redb"), directory.path().join("log.redb")).expect("copied");
    let error = refused(directory.path());
    assert!(matches!(error, OpenError::Lost { how: FileLoss::New, .. }), "{error}");
    // Both files of the log are missing.
    std::fs::remove_file(directory.path().join("log.redb")).expect("there");
    std::fs::remove_file(directory.path().join("log.journal")).expect("removed");
    let error = refused(directory.path());
    assert!(matches!(error, OpenError::LogLost { group: CELL, .. }), "{error}");
}

#[tokio::test]
async fn missing_journal_is_refused_even_without_a_checkpoint() {
    let (directory, storage) = fresh();
    append(&mut storage.group(CELL).log, vec![barrier(1, 0, 0)]).await;
    drop(storage);
    std::fs::remove_file(directory.path().join("log.journal")).expect("removed");
    let error = refused(directory.path());
    assert!(matches!(&error, OpenError::Lost { lost, .. } if lost.ends_with("log.journal")), "{error}");
}

#[test]
fn foreign_or_newer_journal_is_refused_with_a_specific_error() {
    let (directory, storage) = fresh();
    storage.shutdown().expect("clean");
    let path = directory.path().join("log.journal");
    let ours = std::fs::read(&path).expect("there");
    std::fs::write(&path, "dear diary, ".repeat(1000)).expect("written");
    assert!(matches!(refused(directory.path()), OpenError::Replaced { .. }));
    let mut newer = ours.clone();
    for copy in [0, 4096] {
        newer[copy + 19] = 3;
        let length = u32::from_be_bytes(newer[copy + 24..copy + 28].try_into().expect("four")) as usize;
        let said = [&newer[copy + 16..copy + 20], &newer[copy + 28..copy + 28 + length]].concat();
        newer[copy + 20..copy + 24].copy_from_slice(&crc32fast::hash(&said).to_be_bytes());
    }
    std::fs::write(&path, newer).expect("written");
    let error = refused(directory.path());
    assert!(matches!(error, OpenError::Newer { found: 3, reads: 2, .. }), "{error}");
    // One intact copy of the header is enough to open the journal.
    let mut half = ours.clone();
    half[..4096].fill(0xff);
    std::fs::write(&path, &half).expect("written");
    open(directory.path()).shutdown().expect("clean");
    half[..8192].fill(0);
    std::fs::write(&path, half).expect("written");
    assert!(matches!(refused(directory.path()), OpenError::Replaced { .. }));
}

#[tokio::test]
async fn missing_state_file_is_refused_once_the_log_is_purged() {
    let (directory, storage) = fresh();
    let mut group = storage.group(CELL);
    let entries: Vec<_> = (0..10).map(|n| barrier(1, n, n)).collect();
    append(&mut group.log, entries.clone()).await;
    apply(&mut group.state_machine, entries).await;
    storage.checkpoint().await.expect("the disk works");
    openraft::storage::RaftLogStorage::purge(&mut group.log, log_id(1, 5)).await.expect("open");
    storage.shutdown().expect("clean");
    std::fs::remove_file(directory.path().join("state.redb")).expect("removed");
    let error = refused(directory.path());
    assert!(matches!(error, OpenError::StateBehind { purged: 5, checkpoint: None, .. }), "{error}");
}

#[tokio::test]
async fn opening_a_corrupt_or_truncated_file_does_not_panic() {
    let (directory, storage) = fresh();
    let mut group = storage.group(CELL);
    let entries: Vec<_> = (0..100).map(|n| barrier(1, n, n)).collect();
    append(&mut group.log, entries.clone()).await;
    apply(&mut group.state_machine, entries).await;
    storage.shutdown().expect("clean");
    for file in ["log.redb", "log.journal", "state.redb"] {
        let whole = std::fs::read(directory.path().join(file)).expect("there");
        // Corrupt sampled bytes of the header and of the first pages, one at a time, and also truncate the file at each
        // sampled offset.
        for at in (0..4096).step_by(211).chain((4096..whole.len().min(1 << 20)).step_by(131_101)) {
            let damaged = tempfile::tempdir().expect("a directory");
            for other in ["log.redb", "log.journal", "state.redb"] {
                std::fs::copy(directory.path().join(other), damaged.path().join(other)).expect("copied");
            }
            let mut bytes = whole.clone();
            bytes[at] ^= 0xff;
            std::fs::write(damaged.path().join(file), &bytes).expect("written");
            // Opening may succeed or fail, as long as it does not panic.
            drop(Storage::open(StorageOptions::in_directory(damaged.path())));
            std::fs::write(damaged.path().join(file), &whole[..at.max(1)]).expect("written");
            drop(Storage::open(StorageOptions::in_directory(damaged.path())));
        }
    }
}

/// The offsets of a journal's frames.
fn frames(journal: &[u8]) -> Vec<usize> {
    (0..journal.len()).step_by(512).filter(|at| journal[*at..].starts_with(b"TMjf")).collect()
}

#[tokio::test]
async fn corrupt_durable_frame_is_never_mistaken_for_a_torn_write() {
    let small = |directory: &Path| StorageOptions { log_slot_bytes: 16 * 1024, ..options(directory) };
    let directory = tempfile::tempdir().expect("a directory");
    let storage = Storage::open(small(directory.path())).expect("new");
    let mut group = storage.group(CELL);
    for n in 0..80 {
        append(&mut group.log, vec![batch(1, n, n, vec![put("a", &"x".repeat(300))])]).await;
    }
    // Simulate a crash: a clean shutdown would record the last frame as durable too.
    drop(storage);
    let path = directory.path().join("log.journal");
    let whole = std::fs::read(&path).expect("there");
    let frames = frames(&whole);
    assert!(frames.len() > 82, "{} frames, in some slots", frames.len());
    // No later frame records the last frame as durable, so damage to it counts as a torn write. Damage to any other
    // frame must be detected.
    let (last, durable) = frames.split_last().expect("some");
    for at in durable.iter().flat_map(|at| [*at + 20, *at + 50]) {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        std::fs::write(&path, &damaged).expect("written");
        match Storage::open(small(directory.path())) {
            Err(OpenError::Damaged { .. }) => {}
            Err(other) => panic!("byte {at}: {other}"),
            // Payloads in older slots are verified only when they are read.
            Ok(storage) => {
                let read = storage.group(CELL).log.get_log_reader().await.try_get_log_entries(0..80).await;
                assert!(read.is_err(), "byte {at}");
            }
        }
    }
    let mut torn = whole.clone();
    torn[last + 50] ^= 1;
    std::fs::write(&path, &torn).expect("written");
    let storage = Storage::open(small(directory.path())).expect("its end is torn");
    let last = storage.group(CELL).log.get_log_state().await.expect("readable").last_log_id;
    assert_eq!(last, Some(log_id(1, 78)));
}

#[tokio::test]
async fn truncated_journal_is_refused_at_sampled_lengths() {
    let (directory, storage) = fresh();
    let mut group = storage.group(CELL);
    for n in 0..20 {
        append(&mut group.log, vec![barrier(1, n, n)]).await;
    }
    drop(storage);
    let path = directory.path().join("log.journal");
    let whole = std::fs::read(&path).expect("there");
    for len in [1, 100, 4096, 8191, 8192, 8193, 12_000, 100_000, whole.len() - 512, whole.len() - 1] {
        std::fs::write(&path, &whole[..len]).expect("written");
        let error = refused(directory.path());
        let is_told = matches!(error, OpenError::Damaged { .. } | OpenError::Replaced { .. });
        assert!(is_told && error.to_string().contains("log.journal"), "{len}: {error}");
    }
    std::fs::write(&path, &whole).expect("written");
    let last = open(directory.path()).group(CELL).log.get_log_state().await.expect("readable").last_log_id;
    assert_eq!(last, Some(log_id(1, 19)));
}

/// Damages each copy of the journal's header in turn, including its version field. The newer copy matters most, since
/// only that copy has the `opening` counter value with which the last frames were written.
#[tokio::test]
async fn one_damaged_copy_of_the_journal_header_loses_no_entry() {
    let (directory, storage) = fresh();
    // The header is rewritten during the first log rounds, so the last frames carry the newer copy's `opening` counter
    // value.
    for n in 0..3 {
        append(&mut storage.group(CELL).log, vec![barrier(1, n, n)]).await;
    }
    drop(storage);
    let path = directory.path().join("log.journal");
    let whole = std::fs::read(&path).expect("there");
    let flipped = [3, 19, 22, 26, 31].into_iter().flat_map(|at| [at, 4096 + at]).map(|at| {
        let mut damaged = whole.clone();
        damaged[at] ^= 0x40;
        (at, damaged)
    });
    let zeroed = [0, 4096].map(|at| {
        let mut damaged = whole.clone();
        damaged[at..at + 4096].fill(0);
        (at, damaged)
    });
    for (at, damaged) in flipped.chain(zeroed) {
        std::fs::write(&path, damaged).expect("written");
        for _ in 0..2 {
            let storage = open(directory.path());
            let last = storage.group(CELL).log.get_log_state().await.expect("readable").last_log_id;
            assert_eq!(last, Some(log_id(1, 2)), "byte {at}");
        }
    }
}

#[test]
fn empty_journal_and_non_regular_files_get_specific_errors() {
    let (directory, storage) = fresh();
    drop(storage);
    let journal = directory.path().join("log.journal");
    std::fs::write(&journal, "").expect("written");
    let error = refused(directory.path());
    assert!(matches!(error, OpenError::Lost { how: FileLoss::Empty, .. }), "{error}");
    assert!(error.to_string().contains("log.journal is empty"), "{error}");
    #[cfg(unix)]
    for file in ["log.journal", "log.redb", "state.redb"] {
        let path = directory.path().join(file);
        std::fs::remove_file(&path).expect("there");
        assert!(std::process::Command::new("mkfifo").arg(&path).status().expect("runs").success());
        let error = refused(directory.path()).to_string();
        assert!(error.contains(file) && error.contains("the path is a pipe"), "{error}");
        std::fs::remove_file(&path).expect("there");
        drop(tempfile::NamedTempFile::new().expect("a file").persist(&path).expect("in its place"));
    }
}

/// A torn write is discarded and its size reported. Stale data in a reused slot is not counted.
#[tokio::test]
async fn size_of_a_discarded_torn_write_is_reported() {
    let small = |directory: &Path| StorageOptions { log_slot_bytes: 16 * 1024, ..options(directory) };
    let unfinished = |directory: &Path| {
        OpenedFiles::open(small(directory)).expect("its end is torn at most").openings().log_unfinished_bytes
    };
    for entries in [5, 400] {
        let directory = tempfile::tempdir().expect("a directory");
        let storage = Storage::open(small(directory.path())).expect("new");
        let mut group = storage.group(CELL);
        let mut machine = storage.group(CELL).state_machine;
        for n in 0..entries {
            let entry = batch(1, n, n, vec![put("a", &"x".repeat(700))]);
            append(&mut group.log, vec![entry.clone()]).await;
            apply(&mut machine, vec![entry]).await;
            if n % 50 == 25 {
                // Purge, so that slots are reused.
                storage.checkpoint().await.expect("written");
                group.log.purge(log_id(1, n - 5)).await.expect("covered");
            }
        }
        // Simulate a crash. After a clean shutdown the last frame is recorded as durable, and tearing it would be
        // refused as corruption.
        drop(storage);
        assert_eq!(unfinished(directory.path()), 0, "{entries} entries, all whole");
        let path = directory.path().join("log.journal");
        let whole = std::fs::read(&path).expect("there");
        let last = frames(&whole).into_iter().max_by_key(|at| whole[at + 16..at + 24].to_vec()).expect("some");
        // The second of the frame's two sectors was not written.
        let mut torn = whole.clone();
        torn[last + 512..last + 1024].fill(0);
        std::fs::write(&path, &torn).expect("written");
        let told = unfinished(directory.path());
        assert!((49..=1024).contains(&told), "{entries} entries: {told}");
        // The frame's first sector was not written. The rest of the frame counts as a torn write only if the slot was
        // never reused.
        torn[last..last + 512].fill(0);
        torn[last + 600] = 1;
        std::fs::write(&path, &torn).expect("written");
        let told = unfinished(directory.path());
        assert_eq!(told, if entries == 5 { 601 } else { 0 });
    }
}

#[test]
fn unclaimed_files_are_claimed_once_and_files_of_two_nodes_are_refused() {
    let (one, two) = (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
    // Create unclaimed files.
    drop(open(one.path()));
    let claimed = |directory: &std::path::Path, node: &str| {
        let mut files = OpenedFiles::open(options(directory))?;
        files.claim(node)?;
        assert_eq!(files.node(), Some(node));
        files.start().map(drop)
    };
    assert_eq!(OpenedFiles::open(options(one.path())).expect("ours").node(), None);
    claimed(one.path(), "aaaa").expect("nobody's");
    claimed(one.path(), "aaaa").expect("its own");
    let refused = claimed(one.path(), "bbbb").expect_err("another's").to_string();
    assert!(refused.contains("aaaa") && refused.contains("bbbb") && refused.contains("state.redb"), "{refused}");
    claimed(two.path(), "bbbb").expect("new");
    std::fs::copy(two.path().join("log.redb"), one.path().join("log.redb")).expect("it is there");
    let refused = OpenedFiles::open(options(one.path())).expect_err("two nodes").to_string();
    assert!(refused.contains("log.redb belongs to node bbbb") || refused.contains("belongs to node bbbb"), "{refused}");
    // A crash during `claim` left one file unclaimed. The next `claim` marks that file too.
    drop(open(two.path()));
    let fresh = tempfile::tempdir().expect("a directory");
    drop(open(fresh.path()));
    std::fs::copy(fresh.path().join("log.redb"), two.path().join("log.redb")).expect("it is there");
    claimed(two.path(), "bbbb").expect("half of it is its own");
}
