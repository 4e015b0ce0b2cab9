//! Tests that verify the detection of bit flips and other corruption at rest.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use redb::backends::InMemoryBackend;
use redb::{Database, ReadableDatabase as _, ReadableTable as _, StorageBackend, TableDefinition};
use twin_faulty_disk::{FaultyDisk, SeededRng};
use twin_summed_file::{ChecksumMismatch, ChecksummedFile, copy_plain, is_plain};

use crate::world::{LARGE, Rows, commit, content, fresh, next, open_file, read};

/// Returns the bytes of a closed file after several commits, and its rows.
fn written() -> (Vec<u8>, Rows) {
    let disk = FaultyDisk::new();
    let database = fresh(&disk);
    let (mut rows, mut chance) = (Rows::new(), SeededRng(3));
    for step in 0..20 {
        let mut newer = next(&rows, step, &mut chance);
        newer.retain(|key, _| !LARGE.contains(key));
        commit(&database, &rows, &newer).unwrap();
        rows = newer;
    }
    drop(database);
    (content(&disk), rows)
}

fn file_of(content: &[u8]) -> InMemoryBackend {
    let file = InMemoryBackend::new();
    file.set_len(content.len() as u64).unwrap();
    file.write(0, content).unwrap();
    file
}

#[test]
fn a_flipped_bit_is_told_or_of_no_effect_wherever_it_is() {
    let (mut content, rows) = written();
    let (mut chance, mut told) = (SeededRng(1), 0);
    let is_used = |page: &usize| content[page * 4096..][..4096].iter().any(|byte| *byte != 0);
    let used: Vec<usize> = (0..content.len() / 4096).filter(is_used).collect();
    for n in 0..300 {
        // Flip a bit in a random used page, or one time in four in the first KiB, which holds the header.
        let page = used[chance.below(used.len() as u64) as usize];
        let at = if n % 4 == 0 { chance.below(1024) as usize } else { page * 4096 + chance.below(4096) as usize };
        let bit = 1 << chance.below(8);
        content[at] ^= bit;
        // redb may also detect the corruption by panicking in an assertion.
        let found = catch_unwind(AssertUnwindSafe(|| {
            read(&open_file(Box::new(file_of(&content))).map_err(redb::Error::from)?)
        }));
        match found {
            Ok(Ok(found)) => assert!(found == rows, "another bit in byte {at} changes what is read"),
            Ok(Err(_)) | Err(_) => told += 1,
        }
        content[at] ^= bit;
    }
    println!("told {told} times");
    assert!(told > 40, "{told}");
}

#[test]
fn a_damaged_page_is_named_by_its_place_and_the_first_one_is_remembered() {
    let (mut content, _) = written();
    content[3 * 4096 + 100] ^= 4;
    let file = ChecksummedFile::new(Box::new(file_of(&content))).unwrap();
    let mut page = [0; 4096];
    // redb's page 2 is page 3 of the file, because a checksum block precedes it.
    let error = io::Error::from(file.read(2 * 4096, &mut page).unwrap_err());
    assert!(ChecksumMismatch::is_in(&error) && error.kind() == io::ErrorKind::InvalidData, "{error}");
    assert!(error.to_string().contains("page 3 "), "{error}");
    assert_eq!(file.damage().get(), Some(&ChecksumMismatch::Page { page: 3, sums: 1 }));
    file.read(4096, &mut page).unwrap();
}

/// Byte patterns of a page that the disk lost or overwrote with a misdirected write.
const LOST: [fn(usize) -> u8; 3] = [|_| 0, |_| 0xff, |at| (at * 7 + at / 256) as u8];

#[test]
fn a_damaged_block_of_sums_is_told_from_a_damaged_page() {
    let (whole, _) = written();
    for (block, lost) in [1, 3].into_iter().flat_map(|page| LOST.map(|lost| (page, lost))) {
        let mut content = whole.clone();
        content[block * 4096..][..4096].iter_mut().enumerate().for_each(|(at, byte)| *byte = lost(at));
        let file = ChecksummedFile::new(Box::new(file_of(&content))).unwrap();
        let error = file.read(2 * 4096, &mut [0; 4096]).unwrap_err();
        let expected = if block == 1 {
            ChecksumMismatch::Sums { page: 3, sums: 1 }
        } else {
            ChecksumMismatch::Page { page: 3, sums: 1 }
        };
        assert_eq!(file.damage().get(), Some(&expected), "{error}");
        assert!(error.to_string().contains("in page 1"), "{error}");
    }
}

#[test]
fn a_file_whose_beginning_is_damaged_is_told_from_one_that_was_never_ours() {
    let (whole, _) = written();
    let refused = |content: &[u8]| ChecksummedFile::new(Box::new(file_of(content))).unwrap_err();
    for (from, to) in [(0, 1), (15, 16), (0, 512), (0, 4096)] {
        for lost in LOST {
            let mut content = whole.clone();
            content[from..to].iter_mut().enumerate().for_each(|(at, byte)| *byte = lost(at));
            let error = refused(&content);
            assert!(ChecksumMismatch::is_in(&error), "bytes {from}..{to}: {error}");
        }
    }
    for foreign in [vec![0; 1 << 20], b"dear diary, ".repeat(100_000), b"short".repeat(4)] {
        let error = refused(&foreign);
        assert!(!ChecksumMismatch::is_in(&error) && error.kind() == io::ErrorKind::InvalidData, "{error}");
    }
}

#[test]
fn what_is_cut_off_is_gone_and_what_is_left_keeps_its_sums() {
    const PAGES: u64 = 2500;
    let file = ChecksummedFile::new(Box::new(InMemoryBackend::new())).unwrap();
    let page = |n: u64| vec![n as u8 | 1; 4096];
    file.set_len(PAGES * 4096).unwrap();
    (1..PAGES).for_each(|n| file.write(n * 4096, &page(n)).unwrap());
    file.sync_data().unwrap();
    file.set_len(1100 * 4096).unwrap();
    file.sync_data().unwrap();
    assert_eq!(file.len().unwrap(), 1100 * 4096);
    file.set_len(PAGES * 4096).unwrap();
    // Read across a group boundary, as the read of a large row does.
    let mut read = vec![0; 1099 * 4096];
    file.read(4096, &mut read).unwrap();
    assert!(read.chunks(4096).zip(1..).all(|(read, n)| read == page(n)));
    assert!(
        (1100..PAGES)
            .all(|n| file.read(n * 4096, &mut [0; 4096]).is_err_and(|error| ChecksumMismatch::is_in(&error.into())))
    );
    file.write(2000 * 4096, &page(2000)).unwrap();
    file.read(2000 * 4096, &mut [0; 4096]).unwrap();
}

#[test]
fn a_file_of_redbs_own_is_known_and_its_copy_has_the_same_rows() {
    let table = TableDefinition::<u64, u64>::new("numbers");
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("plain.redb");
    let database = Database::create(&path).unwrap();
    let write = database.begin_write().unwrap();
    (0..50_000).for_each(|n| drop(write.open_table(table).unwrap().insert(n, n * n).unwrap()));
    write.commit().unwrap();
    drop(database);
    let plain = file_of(&std::fs::read(&path).unwrap());
    assert!(is_plain(&plain).unwrap() && !is_plain(&InMemoryBackend::new()).unwrap());
    assert!(ChecksummedFile::new(Box::new(file_of(&std::fs::read(&path).unwrap()))).is_err());
    std::fs::write(&path, "").unwrap();
    let empty = std::fs::File::options().read(true).write(true).open(&path).unwrap();
    copy_plain(&plain, Box::new(redb::backends::FileBackend::new(empty))).unwrap();
    assert!(!is_plain(&file_of(&std::fs::read(&path).unwrap())).unwrap());
    let database = Database::builder().create_with_backend(ChecksummedFile::at(&path).unwrap()).unwrap();
    let read = database.begin_read().unwrap().open_table(table).unwrap();
    assert!((0..50_000).all(|n| read.get(n).unwrap().unwrap().value() == n * n));
}
