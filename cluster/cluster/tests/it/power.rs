//! Tests of power cuts of a whole node. After a restart, every acknowledged write is present, no version has decreased,
//! and a retried report takes effect once.
//!
//! See [`PowerCuts`] for how to choose the disk calls at which the power is cut. Threads and timers affect the sequence
//! of calls, so a run is not exactly reproducible.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use twin_cluster::NodeHandle;
use twin_cluster::{CellHandle, ClusterOptions};
use twin_cluster_harness::world::{document, put, report, reported, sender, twin};
use twin_core::clock::SystemClock;
use twin_core::command::{CommandAnswer, Precondition, TwinCommand};
use twin_core::document::TwinDocument;
use twin_core::grain::ReplyHandle;
use twin_core::numbers::AttachmentNo;
use twin_core::refusal::Refusal;
use twin_core::value::{Number, Value};
use twin_faulty_disk::{FaultyDisk, PowerCutEffect, PowerCuts};
use twin_storage::{Storage, StorageOptions};

use crate::faulty_disk::NodeDisk;

/// By default, the power is cut at every seventh disk call of the script.
const STRIDE: u64 = 7;
/// The script must make at least this many disk calls.
const CALLS_MIN: u64 = 60;
const ROUNDS: u64 = 4;
/// The number of reports per round, which are all in flight concurrently.
const REPORTS: u64 = 5;
/// The timeout for an answer while the disk has power.
const PATIENCE: Duration = Duration::from_secs(60);
/// The interval at which to check whether the disk still has power. After a power cut a command may never be answered,
/// so an answer that takes longer than this interval counts as lost.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A node, and its disk, whose power can be cut.
struct Node {
    cluster: CellHandle,
    disk: FaultyDisk,
}

/// Waits for an answer while the disk has power. `None` if the power was cut and no answer came.
async fn with_power<T>(disk: &FaultyDisk, answer: impl Future<Output = T>) -> Option<T> {
    let mut answer = std::pin::pin!(answer);
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while tokio::time::Instant::now() < deadline {
        let was_off = disk.is_off();
        if let Ok(answer) = tokio::time::timeout(POLL_INTERVAL, &mut answer).await {
            return Some(answer);
        }
        if was_off {
            return None;
        }
    }
    panic!("no answer, though there is power");
}

async fn start(disk: &FaultyDisk) -> Option<Node> {
    let mut options = StorageOptions::on_disk(Arc::new(NodeDisk(disk.clone())));
    // Frequent checkpoints, so that many run during the script.
    options.checkpoint_interval = Duration::from_millis(5);
    let storage = Storage::open(options).ok()?;
    let start = NodeHandle::start(storage, ClusterOptions::default(), Arc::new(SystemClock::new()));
    let cluster = with_power(disk, start).await?.ok()?.first_cell();
    Some(Node { cluster, disk: disk.clone() })
}

/// A twin's state according to the node's answers.
#[derive(Debug, Default)]
struct AnsweredTwinState {
    /// The highest incarnation, and the highest versions of `tags`, `desired` and `reported`, that the node has
    /// returned.
    versions: [u64; 4],
    /// Whether the twin exists, according to the last answer. `None` while a change is in flight, or if that change was
    /// never answered.
    exists: Option<bool>,
}

fn versions(document: &TwinDocument) -> [u64; 4] {
    [
        document.incarnation.get(),
        document.tags_version.get(),
        document.desired_version.get(),
        document.reported_version.get(),
    ]
}

/// The number of the last report that took effect; 0 if none did.
fn value_of(document: &TwinDocument) -> u64 {
    match reported(document) {
        None => 0,
        Some(Value::Number(Number::Integer(value))) => value.cast_unsigned(),
        other => panic!("{other:?}"),
    }
}

impl AnsweredTwinState {
    fn saw(&mut self, document: &TwinDocument, when: &str) {
        let now = versions(document);
        let went_back = now.iter().zip(&self.versions).any(|(now, before)| now < before);
        assert!(!went_back, "{when}: {} went back from {:?} to {now:?}", document.id, self.versions);
        self.versions = now;
        self.exists = Some(true);
    }
}

/// A client that sends commands and remembers the answers.
#[derive(Debug, Default)]
struct Witness {
    steady: AnsweredTwinState,
    /// The twin that is recreated and deleted in each round.
    mortal: AnsweredTwinState,
    /// The highest report number sent to the twin `steady`. All reports up to `acked` are acknowledged.
    sent: u64,
    acked: u64,
}

async fn call(node: &Node, id: &str, command: TwinCommand) -> Option<Result<CommandAnswer, Refusal>> {
    let answer = with_power(&node.disk, node.cluster.call(&twin(id), command, 100)).await;
    // `Unavailable` means that the storage failed or the node no longer leads. Treat it as no answer.
    answer.filter(|answer| !matches!(answer, Err(Refusal::Unavailable { .. })))
}

impl Witness {
    async fn made(&mut self, node: &Node, id: &str, when: &str) -> Option<()> {
        let seen = if id == "steady" { &mut self.steady } else { &mut self.mortal };
        seen.exists = None;
        let made = document(call(node, id, put(Precondition::None)).await?);
        seen.saw(&made, when);
        Some(())
    }

    /// Resends all unacknowledged reports, and sends `more` new reports.
    async fn report(&mut self, node: &Node, more: u64) -> Option<()> {
        self.sent += more;
        let gateway = sender("g");
        let answers: Vec<_> = (self.acked + 1..=self.sent)
            .map(|number| {
                let (told, answer) = tokio::sync::oneshot::channel();
                let reply = ReplyHandle::once(move |answer| drop(told.send(answer)));
                node.cluster.submit(&twin("steady"), report(&gateway, number, number), 100, reply);
                answer
            })
            .collect();
        for answer in answers {
            match with_power(&node.disk, answer).await?.ok()? {
                Ok(CommandAnswer::Done | CommandAnswer::Duplicate) => self.acked += 1,
                Err(Refusal::Unavailable { .. } | Refusal::Gap { .. }) => return None,
                other => panic!("{other:?}"),
            }
        }
        Some(())
    }

    /// Runs the workload. Returns `None` if the power was cut.
    async fn script(&mut self, node: &Node, when: &str) -> Option<()> {
        for round in 0..ROUNDS {
            self.made(node, "steady", when).await?;
            if round == 0 {
                let attach = TwinCommand::attach(sender("g"), AttachmentNo::default());
                assert_matches!(call(node, "steady", attach).await?, Ok(CommandAnswer::Attached { .. }), "{when}");
            }
            self.report(node, REPORTS).await?;
            let read = document(call(node, "steady", TwinCommand::Read).await?);
            assert_eq!(value_of(&read), self.sent, "{when}");
            self.steady.saw(&read, when);
            self.made(node, "mortal", when).await?;
            self.mortal.exists = None;
            let deleted = call(node, "mortal", TwinCommand::Delete { precondition: Precondition::None }).await?;
            assert!(deleted.is_ok(), "{when}: {deleted:?}");
            self.mortal.exists = Some(false);
        }
        Some(())
    }

    /// Checks that every acknowledged write is still present, and that no version has decreased.
    async fn verify(&mut self, node: &Node, when: &str) {
        for (id, seen) in [("steady", &mut self.steady), ("mortal", &mut self.mortal)] {
            match call(node, id, TwinCommand::Read).await.expect("answered") {
                Ok(CommandAnswer::Document { document, .. }) => {
                    assert_ne!(seen.exists, Some(false), "{when}: {id} was deleted");
                    seen.saw(&document, when);
                    if id == "steady" {
                        let value = value_of(&document);
                        assert!((self.acked..=self.sent).contains(&value), "{when}: {value}");
                    }
                }
                Err(Refusal::NotFound { .. }) => assert_ne!(seen.exists, Some(true), "{when}: {id} is gone"),
                other => panic!("{when}: {other:?}"),
            }
        }
    }
}

/// Runs the script with a power cut at disk call `call_number`, restarts the node and verifies it. Returns whether the
/// script reached that call.
async fn cut(call_number: u64, fate: PowerCutEffect, seed: u64) -> bool {
    let when = format!("seed {seed}, {fate:?} at call {call_number}");
    let (disk, mut witness) = (FaultyDisk::new(), Witness::default());
    disk.cut_at(call_number, fate, seed ^ call_number);
    if let Some(node) = start(&disk).await {
        let _whole = witness.script(&node, &when).await;
        // Shut the node down explicitly, since it keeps running after its disk has lost power.
        with_power(&disk, node.cluster.node().shutdown()).await;
    }
    let came_so_far = disk.is_off();
    disk.power_on();
    let node = start(&disk).await.unwrap_or_else(|| panic!("{when}: the node does not start"));
    witness.verify(&node, &when).await;

    // The node works again: unacknowledged reports are retried, and each takes effect once.
    witness.made(&node, "steady", &when).await.expect("answered");
    let attach = TwinCommand::attach(sender("g"), AttachmentNo::default());
    assert!(call(&node, "steady", attach).await.expect("answered").is_ok(), "{when}");
    witness.report(&node, 1).await.unwrap_or_else(|| panic!("{when}: {witness:?}"));
    let read = document(call(&node, "steady", TwinCommand::Read).await.expect("answered"));
    witness.steady.saw(&read, &when);
    assert_eq!(read.reported_version.get(), 1 + witness.sent, "{when}: one effect each");
    witness.made(&node, "mortal", &when).await.expect("answered");
    node.cluster.node().shutdown().await;
    came_so_far
}

#[test]
fn power_cut_loses_no_acknowledged_write_and_no_version_goes_back() {
    let cuts = PowerCuts::from_environment(STRIDE);
    let mut number = cuts.first();
    loop {
        let mut came_so_far = true;
        for fate in cuts.fates(number) {
            // Use a new runtime for each cut, so that shutting it down ends the tasks that are stuck on the dead disk.
            let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
            came_so_far &= runtime.block_on(cut(number, fate, cuts.seed));
            runtime.shutdown_timeout(POLL_INTERVAL);
        }
        if !came_so_far {
            break;
        }
        number += cuts.stride;
    }
    println!("the script ends before call {number}");
    assert!(number >= CALLS_MIN, "the script makes {number} calls only");
}
