//! State files without page checksums.

use std::assert_matches;
use std::path::Path;

use twin_storage::redb::StorageBackend as _;
use twin_storage::{Family, OpenError, Storage};
use twin_summed_file::ChecksummedFile;

use crate::world::{CELL, append, apply, barrier, batch, bytes, fresh, open, options, put};

const PAGE_BYTES: usize = 4096;

/// Rewrites the state file without checksums.
fn remove_checksums(directory: &Path) {
    let path = directory.join("state.redb");
    let file = ChecksummedFile::at(&path).expect("ours");
    let mut plain = vec![0; file.len().expect("readable") as usize];
    file.read(0, &mut plain[..320]).expect("its header");
    for (at, page) in plain.chunks_mut(PAGE_BYTES).enumerate().skip(1) {
        if file.read((at * PAGE_BYTES) as u64, page).is_err() {
            // The page was never written.
            page.fill(0);
        }
    }
    drop(file);
    std::fs::write(path, plain).expect("written");
}

fn has_sums(directory: &Path) -> bool {
    ChecksummedFile::at(&directory.join("state.redb")).is_ok()
}

#[tokio::test]
async fn start_adds_checksums_even_after_an_interrupted_conversion() {
    let (directory, storage) = fresh();
    let mut group = storage.group(CELL);
    let rows = (0..2000).map(|n| put(&format!("label-{n}"), &format!("{n} ").repeat(50))).collect();
    let entries = vec![barrier(1, 0, 0), batch(1, 1, 1, rows)];
    append(&mut group.log, entries.clone()).await;
    apply(&mut group.state_machine, entries).await;
    storage.shutdown().expect("clean");
    remove_checksums(directory.path());
    assert!(!has_sums(directory.path()));
    // Leave half a copy, as an interrupted conversion would.
    let whole = std::fs::read(directory.path().join("state.redb")).expect("there");
    std::fs::write(directory.path().join("state.redb.new"), &whole[..whole.len() / 2]).expect("written");
    for _ in 0..2 {
        let storage = open(directory.path());
        let found = storage.reader().get(CELL, Family::TwinHot, &bytes("label-1999")).expect("readable");
        assert_eq!(found, Some(bytes(&"1999 ".repeat(50))));
        storage.shutdown().expect("clean");
        assert!(has_sums(directory.path()) && !directory.path().join("state.redb.new").exists());
    }
}

/// The conversion must verify the file first, or a damaged page would get a valid checksum.
#[tokio::test]
async fn corrupt_file_is_refused_instead_of_checksummed() {
    let (directory, storage) = fresh();
    let mut group = storage.group(CELL);
    let entries = vec![barrier(1, 0, 0), batch(1, 1, 1, vec![put("label", "a price of 199")])];
    append(&mut group.log, entries.clone()).await;
    apply(&mut group.state_machine, entries).await;
    storage.shutdown().expect("clean");
    remove_checksums(directory.path());
    let path = directory.path().join("state.redb");
    let mut content = std::fs::read(&path).expect("there");
    let places: Vec<usize> =
        (0..content.len() - 14).filter(|at| content[*at..].starts_with(b"a price of 199")).collect();
    assert!(!places.is_empty());
    for at in places {
        content[at + 11] ^= 1;
    }
    std::fs::write(&path, &content).expect("written");
    let error = Storage::open(options(directory.path())).expect_err("it is not what was written");
    assert_matches!(error, OpenError::Damaged { .. });
    assert!(!has_sums(directory.path()));
}
