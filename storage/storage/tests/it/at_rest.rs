//! A bit that flips in the state file at rest causes an error or has no effect. It never yields a missing or altered
//! row.
//!
//! `TWINMESH_FLIPS` (default 60) sets the number of flips, and `TWINMESH_SEED` (default 1) the seed, which is printed
//! on a failure.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use bytes::Bytes;
use tempfile::TempDir;
use twin_storage::{Family, RowChange, Storage, StorageOptions};

use crate::faulty_disk::SeededRng;
use crate::world::{CELL, append, apply, barrier, batch, bytes, crash_copy, options};

const TWINS: u64 = 1500;
const FAMILIES: [Family; 3] = [Family::TwinHot, Family::TwinHead, Family::Home];

type Rows = BTreeMap<(Family, Bytes), Bytes>;

/// Options with small journal slots, since the journal is copied for each bit flip, and without a page cache, so that
/// every read hits the disk.
fn small(directory: &Path) -> StorageOptions {
    StorageOptions { log_slot_bytes: 1 << 20, state_cache_bytes: 0, ..options(directory) }
}

/// Returns a directory as left by a crash after several checkpoints, and the rows of the last checkpoint.
async fn written() -> (TempDir, Rows) {
    let directory = tempfile::tempdir().expect("a directory");
    let storage = Storage::open(small(directory.path())).expect("new");
    let mut group = storage.group(CELL);
    let mut rows = Rows::new();
    let mut chance = SeededRng(5);
    append(&mut group.log, vec![barrier(1, 0, 0)]).await;
    apply(&mut group.state_machine, vec![barrier(1, 0, 0)]).await;
    for n in 1..10 {
        // Write all twins first and then random ones, so that the file has pages of many ages.
        let twins: Vec<u64> =
            if n == 1 { (0..TWINS).collect() } else { (0..150).map(|_| chance.below(TWINS)).collect() };
        let changes: Vec<_> = twins
            .iter()
            .flat_map(|twin| FAMILIES.map(|family| (family, *twin)))
            .map(|(family, twin)| {
                let value = format!("{n} of {twin} ").repeat(1 + chance.below(12) as usize);
                RowChange::put(family, bytes(&format!("label-{twin:05}")), bytes(&value))
            })
            .collect();
        for change in &changes {
            rows.insert((change.family, change.key.clone()), change.value.clone().expect("put"));
        }
        let entry = batch(1, n, n, changes);
        append(&mut group.log, vec![entry.clone()]).await;
        apply(&mut group.state_machine, vec![entry]).await;
        storage.checkpoint().await.expect("written");
    }
    let copy = crash_copy(directory.path());
    (copy, rows)
}

/// Reads all rows by scanning, and a sample of `rows` by key. Returns `None` if a read fails, and an empty map if a
/// lookup by key returns a wrong value.
fn read_all(storage: &Storage, rows: &Rows) -> Option<Rows> {
    let reader = storage.reader().group(CELL).expect("open");
    // Read some rows by key too, since lookups and scans take different paths through the file.
    for (family, key) in rows.keys().step_by(97) {
        if reader.get(*family, key).ok()?.as_ref() != rows.get(&(*family, key.clone())) {
            return Some(Rows::new());
        }
    }
    let mut found = Rows::new();
    for family in FAMILIES {
        for row in reader.rows(family, b"") {
            let (key, value) = row.ok()?;
            found.insert((family, key), value);
        }
    }
    Some(found)
}

/// The point at which a flipped bit was detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CorruptionDetectionTime {
    AtTheStart,
    Later,
    Never,
}

/// The position of one bit in the state file, which can be flipped while a storage has the file open.
struct Bit {
    at: u64,
    mask: u8,
}

impl Bit {
    fn flip(&self, directory: &Path) {
        let file = File::options().read(true).write(true).open(directory.join("state.redb")).expect("there");
        let mut byte = [0];
        file.read_exact_at(&mut byte, self.at).expect("within");
        file.write_all_at(&[byte[0] ^ self.mask], self.at).expect("written");
    }
}

/// Flips the bit before or after the storage is opened, and returns the stage at which the flip was detected. Flips
/// after opening are needed because, with debug assertions, redb reads the whole file on opening.
async fn flipped(directory: &Path, bit: &Bit, is_before: bool, rows: &Rows, when: &str) -> CorruptionDetectionTime {
    if is_before {
        bit.flip(directory);
    }
    let storage = match Storage::open(small(directory)) {
        Ok(storage) => storage,
        Err(error) => {
            let said = error.to_string();
            assert!(said.contains("state.redb"), "{when}: {said}");
            return CorruptionDetectionTime::AtTheStart;
        }
    };
    if !is_before {
        bit.flip(directory);
    }
    let Some(found) = read_all(&storage, rows) else {
        let failure = storage.failure().borrow().clone().unwrap_or_else(|| panic!("{when}: the node is not told"));
        let said = failure.to_string();
        assert!(failure.damaged && said.contains("twind restore --from FILE --data-dir DIR"), "{when}: {said}");
        return CorruptionDetectionTime::Later;
    };
    assert!(found == *rows, "{when}: rows are missing or changed, without a word");
    // A further checkpoint touches pages that no read has visited.
    let entry = batch(1, 10, 10, vec![RowChange::put(Family::Token, bytes("new"), bytes("new"))]);
    apply(&mut storage.group(CELL).state_machine, vec![entry]).await;
    if storage.checkpoint().await.is_err() {
        return CorruptionDetectionTime::Later;
    }
    assert!(read_all(&storage, rows).is_none_or(|found| found == *rows), "{when}: changed by a checkpoint on top");
    CorruptionDetectionTime::Never
}

#[tokio::test]
async fn flipped_bit_in_the_state_file_is_detected_or_harmless() {
    let number = |name: &str, default| std::env::var(name).ok().and_then(|n| n.parse().ok()).unwrap_or(default);
    let (seed, flips) = (number("TWINMESH_SEED", 1), number("TWINMESH_FLIPS", 60));
    let (directory, rows) = written().await;
    assert_eq!(rows.len() as u64, TWINS * FAMILIES.len() as u64);
    let whole = std::fs::read(directory.path().join("state.redb")).expect("there");
    let is_used = |at: &usize| whole[at / 4096 * 4096..].iter().take(4096).any(|byte| *byte != 0);
    let mut chance = SeededRng(seed);
    let mut seen = Vec::new();
    while (seen.len() as u64) < flips {
        let at = chance.below(if seen.len() % 8 == 0 { 1024 } else { whole.len() as u64 }) as usize;
        if !is_used(&at) {
            continue;
        }
        let copy = crash_copy(directory.path());
        let bit = Bit { at: at as u64, mask: 1 << chance.below(8) };
        let (is_before, when) = (seen.len() % 4 == 0, format!("seed {seed}, byte {at}"));
        seen.push(flipped(copy.path(), &bit, is_before, &rows, &when).await);
    }
    let count = |what| seen.iter().filter(|seen| **seen == what).count();
    println!(
        "told at the start {}, later {}, never {}",
        count(CorruptionDetectionTime::AtTheStart),
        count(CorruptionDetectionTime::Later),
        count(CorruptionDetectionTime::Never)
    );
    assert!(count(CorruptionDetectionTime::Later) as u64 > flips / 8, "many pages are rows of now");
}
