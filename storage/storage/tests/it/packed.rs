//! Packed twins always equal the applied rows.

use openraft::storage::{RaftSnapshotBuilder as _, RaftStateMachine as _};
use proptest::prelude::*;
use twin_core::ids::TwinId;
use twin_storage::consensus::openraft;
use twin_storage::families::RowType;
use twin_storage::{GroupReader, RowChange};

use crate::world::{CELL, OTHER, apply, barrier, batch, bytes, fresh};

const TYPES: [RowType; 5] = [RowType::HOME, RowType::TWIN_HOT, RowType::TWIN_DESIRED, RowType::AGENDA, RowType::SERIES];

fn id(number: usize) -> TwinId {
    TwinId::new(&format!("label-{number:03}")).unwrap()
}

fn change(row_type: &RowType, number: usize, value: Option<&str>) -> RowChange {
    RowChange { family: row_type.family, key: row_type.twin_key(&id(number)), value: value.map(bytes) }
}

fn fleet(count: usize, value: &str) -> Vec<twin_storage::consensus::Entry> {
    let rows = (0..count)
        .flat_map(|number| TYPES.map(|row_type| change(&row_type, number, Some(&format!("{value} {number}")))));
    vec![barrier(1, 0, 0), batch(1, 1, 1, rows.collect())]
}

fn load_and_compare(reader: &GroupReader, numbers: impl IntoIterator<Item = usize>, spare_bytes: u64) {
    let ids: Vec<_> = numbers.into_iter().map(id).collect();
    for (loaded, read) in
        reader.load_twins(&ids, spare_bytes).unwrap().into_iter().zip(reader.read_twins(&ids).unwrap())
    {
        assert_eq!(loaded.rows.home, read.rows.home);
        if read.rows.home.is_some() {
            assert_eq!((loaded.rows, loaded.agenda), (read.rows, read.agenda));
        }
    }
}

#[tokio::test]
async fn neighbours_are_read_ahead_only_for_many_twins_with_spare_memory_and_within_their_group() {
    let (_directory, storage) = fresh();
    apply(&mut storage.group(CELL).state_machine, fleet(100, "own")).await;
    apply(&mut storage.group(OTHER).state_machine, fleet(200, "other")).await;
    storage.checkpoint().await.unwrap();
    let reader = storage.reader().group(CELL).unwrap();
    load_and_compare(&reader, [0], u64::MAX);
    load_and_compare(&reader, 1..10, 0);
    assert_eq!(reader.packed_count(), 10);
    load_and_compare(&reader, (10..100).step_by(10), u64::MAX);
    assert_eq!(reader.packed_count(), 100);
    load_and_compare(&reader, 0..200, 0);
    assert_eq!(storage.stats().twins_read.get(), 10);
}

#[tokio::test]
async fn a_snapshot_replaces_the_packed_twins() {
    let (_source_directory, source) = fresh();
    let mut from = source.group(CELL).state_machine;
    apply(&mut from, fleet(3, "new")).await;
    let snapshot = from.get_snapshot_builder().await.build_snapshot().await.unwrap();
    let (_directory, storage) = fresh();
    let mut machine = storage.group(CELL).state_machine;
    apply(&mut machine, fleet(3, "old")).await;
    let reader = storage.reader().group(CELL).unwrap();
    load_and_compare(&reader, 0..3, 0);
    machine.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    assert_eq!(storage.budgets().packed_bytes(), 0);
    load_and_compare(&reader, 0..3, 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn packed_twins_match_applied_rows_under_random_writes_and_evictions(steps in prop::collection::vec((0..12_u8, 0..12_usize, 0..TYPES.len()), 200)) {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let (_directory, storage) = fresh();
            let mut machine = storage.group(CELL).state_machine;
            apply(&mut machine, fleet(10, "first")).await;
            let reader = storage.reader().group(CELL).unwrap();
            for ((kind, number, row_type), n) in steps.into_iter().zip(2..) {
                let value = format!("{n} ").repeat(if kind == 0 { 10_000 } else { 1 });
                apply(&mut machine, vec![batch(1, n, n, vec![change(&TYPES[row_type], number, (kind != 1).then_some(&value))])]).await;
                match kind {
                    2 => storage.checkpoint().await.unwrap(),
                    3 | 4 => reader.evict_packed(number, u64::MAX),
                    _ => load_and_compare(&reader, 0..12, u64::from(kind % 2) << 20),
                }
            }
            reader.evict_packed(usize::MAX, u64::MAX);
            assert_eq!((reader.packed_count(), storage.budgets().packed_bytes()), (0, 0));
        });
    }
}
