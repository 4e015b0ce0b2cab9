//! A state file keeps the oldest format that can hold its rows.

use std::path::Path;

use twin_storage::families::{Family, feature};
use twin_storage::redb::{ReadableDatabase as _, TableDefinition};
use twin_storage::{FORMAT_CELLS, FORMAT_NAMED_FEATURES, FORMAT_VERSION, RowChange};

use crate::world::{CELL, append, apply, barrier, batch, fresh, open, state_database};

fn state_format(directory: &Path) -> u32 {
    let format: TableDefinition<'_, &str, u32> = TableDefinition::new("format");
    let database = state_database(directory).expect("ours");
    let read = database.begin_read().expect("a transaction");
    read.open_table(format).expect("there").get("twinmesh-state").expect("read").expect("a number").value()
}

#[tokio::test]
async fn state_format_is_raised_for_cells_only_on_request_and_persists() {
    let (directory, storage) = fresh();
    storage.shutdown().expect("clean");
    assert_eq!(state_format(directory.path()), FORMAT_VERSION);
    let storage = open(directory.path());
    for _ in 0..2 {
        storage.raise_format_for_cells().await.expect("raised");
    }
    storage.shutdown().expect("clean");
    open(directory.path()).shutdown().expect("clean");
    assert_eq!(state_format(directory.path()), FORMAT_CELLS);
}

#[tokio::test]
async fn a_released_file_keeps_its_format_until_it_holds_a_row_of_a_newer_family() {
    let (directory, storage) = fresh();
    storage.shutdown().expect("clean");
    let database = state_database(directory.path()).expect("ours");
    let write = database.begin_write().expect("a transaction");
    let table: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("feature");
    assert!(write.delete_table(table).expect("a table"), "released files lack it");
    write.commit().expect("written");
    drop(database);

    let storage = open(directory.path());
    let mut group = storage.group(CELL);
    append(&mut group.log, vec![barrier(1, 0, 0)]).await;
    apply(&mut group.state_machine, vec![barrier(1, 0, 0)]).await;
    storage.checkpoint().await.expect("the disk works");
    assert!(storage.reader().scan(CELL, Family::Feature, &[], None, 1).expect("readable").rows.is_empty());
    drop(group);
    storage.shutdown().expect("clean");
    assert_eq!(state_format(directory.path()), FORMAT_VERSION);

    let storage = open(directory.path());
    let mut group = storage.group(CELL);
    let row = RowChange::put(Family::Feature, feature::key("rules"), "in use".into());
    append(&mut group.log, vec![batch(1, 1, 1, vec![row.clone()])]).await;
    apply(&mut group.state_machine, vec![batch(1, 1, 1, vec![row])]).await;
    storage.checkpoint().await.expect("the disk works");
    storage.raise_format_for_cells().await.expect("never lowers the format");
    assert!(storage.reader().get(CELL, Family::Feature, b"rules").expect("readable").is_some());
    drop(group);
    storage.shutdown().expect("clean");
    assert_eq!(state_format(directory.path()), FORMAT_NAMED_FEATURES);
}
