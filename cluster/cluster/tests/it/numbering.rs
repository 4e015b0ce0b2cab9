//! Tests of device attachments and of message sequence numbers, end to end through grain, committer and storage.

use std::assert_matches;
use std::sync::Arc;

use tokio::sync::mpsc;
use twin_cluster_harness::world::{World, report, reported, sender, twin};
use twin_core::command::{CommandAnswer, LatestAttachment, TwinCommand};
use twin_core::grain::{AnswerReceiver, ReplyHandle};
use twin_core::numbers::{AttachmentNo, Seq};
use twin_core::refusal::Refusal;
use twin_transports::server::SubmittedMessage;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_report_resent_after_a_restart_takes_effect_once() {
    let world = World::new().await;
    world.put("s").await;
    let gateway = sender("g");
    assert_matches!(world.report("s", &gateway, 1, 5).await, Err(Refusal::NotAttached));
    assert_matches!(
        world.attach("s", &gateway, 0).await,
        Ok(CommandAnswer::Attached { attachment, .. }) if attachment == AttachmentNo::new(1)
    );
    assert_eq!(world.report("s", &gateway, 1, 5).await, Ok(CommandAnswer::Done));
    assert_eq!(world.report("s", &gateway, 2, 6).await, Ok(CommandAnswer::Done));

    let world = world.restart().await;
    assert_eq!(world.report("s", &gateway, 1, 5).await, Ok(CommandAnswer::Duplicate));
    assert_eq!(world.report("s", &gateway, 4, 9).await, Err(Refusal::Gap { next: Seq::new(3) }));
    assert_eq!(world.report("s", &gateway, 3, 7).await, Ok(CommandAnswer::Done));
    let document = world.read("s").await.unwrap();
    assert_eq!(reported(&document), Some(&7.into()));
    assert_eq!(document.reported_version.get(), 4);
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn report_from_the_previous_gateway_of_a_roamed_device_is_refused() {
    let world = World::new().await;
    world.put("s").await;
    let (old, new) = (sender("old"), sender("newer"));
    world.attach("s", &old, 0).await.unwrap();
    world.report("s", &old, 1, 1).await.unwrap();
    let held = LatestAttachment { last: AttachmentNo::new(1), gateway: old.gateway.clone() };
    assert_eq!(world.attach("s", &new, 0).await, Ok(CommandAnswer::Held(Box::new(held))));
    world.attach("s", &new, 1).await.unwrap();
    world.report("s", &new, 1, 2).await.unwrap();
    assert_eq!(world.report("s", &old, 2, 1).await, Err(Refusal::Superseded));
    assert_eq!(reported(&world.read("s").await.unwrap()), Some(&2.into()));
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn many_reports_in_flight_keep_their_order() {
    let world = World::new().await;
    world.put("s").await;
    let gateway = sender("g");
    world.attach("s", &gateway, 0).await.unwrap();
    let mut answers = Vec::new();
    for number in 1..=2000 {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        world.cluster.submit(
            &twin_cluster_harness::world::twin("s"),
            twin_cluster_harness::world::report(&gateway, number, number),
            100,
            ReplyHandle::once(move |answer| sender.send(answer).unwrap()),
        );
        answers.push(receiver);
    }
    for answer in answers {
        assert_eq!(answer.await.unwrap(), Ok(CommandAnswer::Done));
    }
    let document = world.read("s").await.unwrap();
    assert_eq!(reported(&document), Some(&2000.into()));
    assert_eq!(document.reported_version.get(), 2001);
    assert!(world.cluster.stats().entries < 1000, "changes share entries: {:?}", world.cluster.stats());
}

struct AnswerChannel(mpsc::UnboundedSender<Result<CommandAnswer, Refusal>>);

impl AnswerReceiver for AnswerChannel {
    fn answer(&self, _: u32, answer: Result<CommandAnswer, Refusal>) {
        self.0.send(answer).unwrap();
    }
}

/// One session submits batches with reports for every twin, while several tasks read the same twins. A batch therefore
/// encounters grains that are idle, locked or, early on, still loading.
#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_batches_and_reads_preserve_each_twins_order() {
    const TWINS: u64 = 40;
    const BATCHES: u64 = 150;
    let world = World::new().await;
    let gateway = sender("g");
    for number in 0..TWINS {
        world.put(&format!("s{number}")).await;
        world.attach(&format!("s{number}"), &gateway, 0).await.unwrap();
    }
    let world = world.restart().await;

    let readers: Vec<_> = (0..3)
        .map(|_| {
            let cluster = world.cluster.clone();
            tokio::spawn(async move {
                let mut newest = vec![0; TWINS as usize];
                for round in 0..20 * TWINS {
                    let at = round % TWINS;
                    let read = cluster.call(&twin(&format!("s{at}")), TwinCommand::Read, 0).await;
                    let Ok(CommandAnswer::Document { document, .. }) = read else { panic!("{read:?}") };
                    assert!(document.reported_version.get() >= newest[at as usize], "a reading went back");
                    newest[at as usize] = document.reported_version.get();
                }
            })
        })
        .collect();

    let (told, mut answers) = mpsc::unbounded_channel();
    let told: Arc<dyn AnswerReceiver> = Arc::new(AnswerChannel(told));
    for number in 1..=BATCHES {
        // Each twin appears twice in a batch, so its second report finds the grain locked by the same batch.
        let batch = (0..2 * TWINS).map(|at| SubmittedMessage {
            twin: twin(&format!("s{}", at % TWINS)),
            command: report(&gateway, 2 * number - 1 + at / TWINS, 2 * number + at / TWINS),
            bytes: 100,
            reply: ReplyHandle::shared(told.clone(), at as u32),
        });
        world.cluster.submit_all(batch.collect());
        tokio::task::yield_now().await;
    }
    drop(told);
    let mut count = 0;
    while let Some(answer) = answers.recv().await {
        assert_eq!(answer, Ok(CommandAnswer::Done));
        count += 1;
    }
    assert_eq!(count, 2 * TWINS * BATCHES);
    for reader in readers {
        reader.await.unwrap();
    }
    let document = world.read("s7").await.unwrap();
    assert_eq!(document.reported_version.get(), 1 + 2 * BATCHES);
}
