//! Commands in flight count against the budget for dirty rows before they are applied.

use std::sync::Arc;

use twin_cluster::{ClusterOptions, NodeHandle};
use twin_cluster_harness::world::{put, twin};
use twin_core::clock::SystemClock;
use twin_core::command::Precondition;
use twin_core::grain::ReplyHandle;
use twin_core::refusal::Refusal;
use twin_storage::{Storage, StorageOptions};

const DIRTY_BYTES_MAX: u64 = 64 * 1024;
const COMMANDS: usize = 500;

#[twin_sim_kernel::test]
async fn commands_in_flight_count_against_the_dirty_budget() {
    let directory = tempfile::tempdir().unwrap();
    let options = StorageOptions { dirty_bytes_max: DIRTY_BYTES_MAX, ..StorageOptions::in_directory(directory.path()) };
    let storage = Storage::open(options).unwrap();
    let budgets = storage.budgets();
    let cluster =
        NodeHandle::start(storage, ClusterOptions::default(), Arc::new(SystemClock::new())).await.unwrap().first_cell();
    // Nothing is applied between the submissions, since the runtime has only this thread.
    let answers: Vec<_> = (0..COMMANDS)
        .map(|number| {
            let (sender, receiver) = tokio::sync::oneshot::channel();
            let reply = ReplyHandle::once(move |answer| sender.send(answer).unwrap());
            cluster.submit(&twin(&format!("label-{number}")), put(Precondition::None), 100, reply);
            receiver
        })
        .collect();
    let (mut done, mut busy, mut most_dirty) = (0, 0, 0);
    for answer in answers {
        match answer.await.unwrap() {
            Ok(_) => done += 1,
            Err(Refusal::Busy { .. }) => busy += 1,
            Err(other) => panic!("{other}"),
        }
        most_dirty = most_dirty.max(budgets.dirty_bytes());
    }
    assert!(done > 0 && busy > 0, "{done} done, {busy} refused");
    // A new twin's rows take up to twice the bytes that admission charged for its command.
    assert!(most_dirty <= 2 * DIRTY_BYTES_MAX, "{most_dirty}");
    cluster.node().shutdown().await;
}
