//! Corrupt pages in the redb files. A running storage that reads a corrupt page reports the damage and fails
//! permanently.

use std::assert_matches;
use std::path::Path;

use openraft::storage::{IOFlushed, RaftLogStorage as _};
use openraft::type_config::TypeConfigExt as _;
use tempfile::TempDir;
use twin_storage::consensus::{TypeConfig, openraft};
use twin_storage::{DataFileKind, Family, OpenError, OpenedFiles, RowChange, Storage, StorageFailure, StorageOptions};

use crate::world::{CELL, TIMEOUT, append, apply, barrier, batch, bytes, crash_copy, log_id, options};

const ROWS: u64 = 2000;
const PAGE_BYTES: usize = 4096;

fn key(row: u64) -> String {
    format!("label-{row:05}")
}

fn rows(value: &str) -> Vec<RowChange> {
    (0..ROWS).map(|row| RowChange::put(Family::TwinHot, bytes(&key(row)), bytes(&value.repeat(30)))).collect()
}

/// Options without a page cache, so that reads hit the disk.
fn uncached(directory: &Path) -> StorageOptions {
    StorageOptions { state_cache_bytes: 0, ..options(directory) }
}

/// Creates a directory with a checkpoint whose rows take a few hundred pages.
async fn written() -> TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    let storage = Storage::open(uncached(directory.path())).expect("ours");
    let mut group = storage.group(CELL);
    let entries = vec![barrier(1, 0, 0), batch(1, 1, 1, rows("whole-----"))];
    append(&mut group.log, entries.clone()).await;
    apply(&mut group.state_machine, entries).await;
    storage.checkpoint().await.expect("written");
    drop(group);
    storage.shutdown().expect("clean");
    directory
}

/// The kinds of damage to a page.
#[derive(Clone, Copy, Debug)]
enum Damage {
    /// Zeros, as a disk returns for a lost sector.
    Zeros,
    /// All bits set, as flash memory returns for a lost sector.
    Ones,
    /// A different page type, as after a misdirected write.
    Kind,
    /// Garbage counts and offsets.
    Offsets,
}

impl Damage {
    const ALL: [Self; 4] = [Self::Zeros, Self::Ones, Self::Kind, Self::Offsets];

    fn put(self, page: &mut [u8]) {
        match self {
            Self::Zeros => page.fill(0),
            Self::Ones => page.fill(0xff),
            Self::Kind => page[0] ^= 3,
            Self::Offsets => page[2..64].iter_mut().for_each(|byte| *byte ^= 0xa5),
        }
    }
}

/// Damages every page except the header. Writes in place, so that a storage that has the file open sees the damage.
fn damage_all(directory: &Path, damage: Damage) {
    let path = directory.join("state.redb");
    let mut content = std::fs::read(&path).expect("there");
    content.chunks_mut(PAGE_BYTES).skip(1).for_each(|page| damage.put(page));
    std::fs::write(&path, content).expect("written");
}

/// Damages pages that hold rows. `which` selects them by their index among those pages.
fn damage_rows(directory: &Path, damage: Damage, which: impl Fn(usize) -> bool) {
    let path = directory.join("state.redb");
    let mut content = std::fs::read(&path).expect("there");
    let holds_rows = |page: &&mut [u8]| page.windows(10).any(|window| window == b"whole-----");
    let mut count = 0;
    for (at, page) in content.chunks_mut(PAGE_BYTES).filter(holds_rows).enumerate() {
        count += 1;
        if which(at) {
            damage.put(page);
        }
    }
    assert!(count > 100, "{count} pages hold rows");
    std::fs::write(&path, content).expect("written");
}

fn assert_reports_damage(failure: &StorageFailure) {
    assert_eq!(failure.file, DataFileKind::State);
    let said = failure.to_string();
    assert!(
        failure.damaged && said.contains("state.redb") && said.contains("restore") && said.contains("backup"),
        "{said}"
    );
}

/// Reads all rows, by key and by scan. Returns whether any read failed.
fn read_all(storage: &Storage) -> bool {
    let reader = storage.reader().group(CELL).expect("open");
    let mut refused = false;
    for row in 0..ROWS {
        refused |= reader.get(Family::TwinHot, key(row).as_bytes()).is_err();
    }
    let mut after = None;
    loop {
        match reader.scan(Family::TwinHot, b"", after.as_deref(), 500) {
            Err(_) => return true,
            Ok(scan) => {
                after = scan.rows.last().map(|(key, _)| key.to_vec());
                if !scan.more {
                    return refused;
                }
            }
        }
    }
}

/// Asserts that the storage has failed permanently: it refuses appends and checkpoints.
async fn assert_has_failed(storage: &Storage, index: u64) {
    let mut group = storage.group(CELL);
    let (sent, _flushed) = TypeConfig::oneshot();
    let refused = group.log.append([barrier(2, index, 0)], IOFlushed::signal(sent)).await;
    refused.expect_err("failed for good");
    storage.checkpoint().await.expect_err("failed for good");
}

#[tokio::test]
async fn reading_a_corrupt_page_fails_the_storage_with_restore_advice() {
    let whole = written().await;
    for how in Damage::ALL {
        for (first, part) in [(0, 1), (1, 7), (40, 1000), (60, 1000)] {
            let copy = crash_copy(whole.path());
            // Damage the file after the start, because redb with debug assertions reads all rows on opening.
            let storage = Storage::open(uncached(copy.path())).expect("whole");
            damage_rows(copy.path(), how, |page| page >= first && (page - first).is_multiple_of(part));
            assert!(read_all(&storage), "{how:?} from page {first}");
            assert_reports_damage(&storage.failure().borrow().clone().expect("the node can see it"));
            assert_has_failed(&storage, 2).await;
        }
    }
}

#[tokio::test]
async fn corruption_of_all_pages_but_the_header_fails_the_storage() {
    for how in Damage::ALL {
        let directory = written().await;
        let storage = Storage::open(uncached(directory.path())).expect("whole");
        assert!(!read_all(&storage));
        damage_all(directory.path(), how);
        assert!(read_all(&storage), "{how:?}");
        assert_reports_damage(&storage.failure().borrow().clone().expect("the node can see it"));
        assert_has_failed(&storage, 2).await;
        storage.shutdown().expect_err("it failed");
    }
}

#[tokio::test]
async fn checkpoint_over_corrupt_pages_fails_and_is_not_durable() {
    for how in Damage::ALL {
        let directory = written().await;
        let storage = Storage::open(uncached(directory.path())).expect("whole");
        let mut group = storage.group(CELL);
        damage_all(directory.path(), how);
        let entries = vec![batch(1, 2, 2, rows("newer-----"))];
        append(&mut group.log, entries.clone()).await;
        apply(&mut group.state_machine, entries).await;
        let failure = storage.checkpoint().await.expect_err("its pages are damaged");
        assert_reports_damage(&failure);
        assert_eq!(*group.durable.borrow(), Some(log_id(1, 1)), "{how:?}");
        assert_has_failed(&storage, 3).await;
        tokio::time::timeout(TIMEOUT, tokio::task::spawn_blocking(|| storage.shutdown()))
            .await
            .expect("it ends")
            .expect("without a panic")
            .expect_err("it failed");
    }
}

/// All pages of `log.redb` are verified when the file is opened. Damage to the file after that does not affect a
/// running node.
#[tokio::test]
async fn corrupt_page_in_log_redb_is_reported_at_startup() {
    let small = |directory: &Path| StorageOptions { log_slot_bytes: 16 * 1024, ..options(directory) };
    let directory = tempfile::tempdir().expect("a directory");
    let storage = Storage::open(small(directory.path())).expect("ours");
    append(&mut storage.group(CELL).log, vec![barrier(1, 0, 0)]).await;
    storage.shutdown().expect("clean");
    let whole = std::fs::read(directory.path().join("log.redb")).expect("there");
    let is_used = |page: usize| whole[page * PAGE_BYTES..(page + 1) * PAGE_BYTES].iter().any(|byte| *byte != 0);
    let pages: Vec<usize> = (1..whole.len() / PAGE_BYTES).filter(|page| is_used(*page)).collect();
    let mut told = 0;
    for page in pages {
        for how in Damage::ALL {
            let mut damaged = whole.clone();
            how.put(&mut damaged[page * PAGE_BYTES..(page + 1) * PAGE_BYTES]);
            let copy = crash_copy(directory.path());
            let storage = Storage::open(small(copy.path())).expect("whole");
            // Damage the file while the storage runs, which must not fail the shutdown.
            std::fs::write(copy.path().join("log.redb"), &damaged).expect("written");
            storage.shutdown().unwrap_or_else(|failure| panic!("page {page}, {how:?}: {failure}"));
            match Storage::open(small(copy.path())) {
                Err(error) => {
                    told += 1;
                    let said = error.to_string();
                    assert_matches!(error, OpenError::Damaged { .. }, "page {page}, {how:?}: {said}");
                    assert!(said.contains("log.redb is corrupt") && !said.contains("journal"), "{said}");
                }
                // The open succeeded, so the damaged page is unused, and the storage must shut down cleanly.
                Ok(storage) => storage.shutdown().unwrap_or_else(|failure| panic!("page {page}, {how:?}: {failure}")),
            }
        }
    }
    println!("told {told} times");
    assert!(told > 0);
}

/// A flipped bit in a value leaves the page well-formed, so only the page's checksum reveals it.
#[test]
fn flipped_bit_in_a_log_redb_value_is_detected() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut files = OpenedFiles::open(options(directory.path())).expect("new");
    files.claim("node-of-this-test").expect("nobody's");
    drop(files);
    let path = directory.path().join("log.redb");
    let mut content = std::fs::read(&path).expect("there");
    let found: Vec<usize> =
        (0..content.len() - 17).filter(|at| content[*at..].starts_with(b"node-of-this-test")).collect();
    assert!(!found.is_empty());
    for at in found {
        content[at] ^= 1;
    }
    std::fs::write(&path, content).expect("written");
    let error = OpenedFiles::open(options(directory.path())).expect_err("it is not what was written");
    assert_matches!(error, OpenError::Damaged { .. });
}
