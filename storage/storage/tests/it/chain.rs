//! Tests of the chain rule (an entry is applied only if it continues the chain), in the state machine and across
//! checkpoints.

use twin_storage::{Family, GroupStores};

use crate::world::{CELL, append, apply, barrier, batch, bytes, fresh, link, open, put};

fn value(storage: &twin_storage::Storage, key: &str) -> Option<bytes::Bytes> {
    storage.reader().get(CELL, Family::TwinHot, key.as_bytes()).expect("readable")
}

#[tokio::test]
async fn entry_after_a_gap_in_the_chain_changes_nothing() {
    let (_directory, storage) = fresh();
    let GroupStores { mut state_machine, .. } = storage.group(CELL);
    apply(
        &mut state_machine,
        vec![
            barrier(1, 0, 0),
            batch(1, 1, 1, vec![put("a", "1")]),
            // openraft refused chain number 2 but accepted number 3, which was computed on top of number 2.
            batch(1, 2, 3, vec![put("a", "3")]),
        ],
    )
    .await;
    assert_eq!(value(&storage, "a"), Some(bytes("1")));
    assert_eq!(storage.stats().chain_refused.get(), 1);
    // The barrier restarts the chain above all chain numbers issued so far, so a late entry of the old chain is still
    // refused.
    apply(
        &mut state_machine,
        vec![barrier(1, 3, 4), batch(1, 4, 2, vec![put("a", "2")]), batch(1, 5, 5, vec![put("a", "5")])],
    )
    .await;
    assert_eq!(value(&storage, "a"), Some(bytes("5")));
    assert_eq!(storage.reader().group(CELL).expect("open").chain(), link(1, 5));
}

#[tokio::test]
async fn chain_position_survives_a_restart() {
    let (directory, storage) = fresh();
    let GroupStores { mut log, mut state_machine, .. } = storage.group(CELL);
    let entries = vec![barrier(3, 0, 0), batch(3, 1, 1, vec![put("a", "1")])];
    append(&mut log, entries.clone()).await;
    apply(&mut state_machine, entries).await;
    storage.shutdown().expect("a last checkpoint");

    let storage = open(directory.path());
    assert_eq!(storage.reader().group(CELL).expect("on disk").chain(), link(3, 1));
    let GroupStores { mut state_machine, .. } = storage.group(CELL);
    apply(&mut state_machine, vec![batch(3, 2, 3, vec![put("a", "3")]), batch(3, 3, 2, vec![put("b", "2")])]).await;
    assert_eq!(value(&storage, "a"), Some(bytes("1")));
    assert_eq!(value(&storage, "b"), Some(bytes("2")));
}
