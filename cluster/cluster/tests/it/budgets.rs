//! Tests that commands in flight count against the budget for dirty rows before they are applied, and that refused
//! commands are counted in the statistics.

use std::sync::Arc;

use twin_cluster::{ClusterOptions, NodeHandle};
use twin_cluster_harness::world::{put, twin};
use twin_core::clock::SystemClock;
use twin_core::command::Precondition;
use twin_core::grain::ReplyHandle;
use twin_core::refusal::Refusal;
use twin_storage::{Storage, StorageOptions};
use twin_transports::server::SubmittedMessage;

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
    // The factor 2 is needed because a new twin's rows take up to twice the bytes that admission control charged for
    // its command.
    assert!(most_dirty <= 2 * DIRTY_BYTES_MAX, "{most_dirty}");
    cluster.node().shutdown().await;
}

#[twin_sim_kernel::test]
async fn refused_batch_counts_each_of_its_commands_as_busy() {
    let directory = tempfile::tempdir().unwrap();
    let options = StorageOptions { dirty_bytes_max: DIRTY_BYTES_MAX, ..StorageOptions::in_directory(directory.path()) };
    let storage = Storage::open(options).unwrap();
    let cluster =
        NodeHandle::start(storage, ClusterOptions::default(), Arc::new(SystemClock::new())).await.unwrap().first_cell();
    let (sender, answers) = std::sync::mpsc::channel();
    let submission = |number| {
        let sender = sender.clone();
        SubmittedMessage {
            twin: twin(&format!("label-{number}")),
            command: put(Precondition::None),
            bytes: 1000,
            reply: ReplyHandle::once(move |answer| drop(sender.send(answer))),
        }
    };
    // The first batch fills the budget, if it is admitted at all.
    cluster.submit_all((0..COMMANDS).map(submission).collect());
    cluster.submit_all((0..COMMANDS).map(submission).collect());
    let busy = answers.try_iter().filter(|answer| matches!(answer, Err(Refusal::Busy { .. }))).count();
    assert!(busy >= COMMANDS, "{busy}");
    assert_eq!(cluster.stats().commands_busy, busy as u64);
    cluster.node().shutdown().await;
}
