//! Device events that are stored for reconnecting observers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use twin_cluster::ClusterOptions;
use twin_cluster::event_ring::{EventId, StoredEventCursor};
use twin_cluster::limits::{KEPT_EVENTS_BYTES_MAX, KEPT_EVENTS_FREED_PART};
use twin_cluster::replay::EventReplay;
use twin_cluster_harness::world::{World, sender};
use twin_core::alarm::{Alarm, Severity};
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::event::{EventNo, TwinEventKind};
use twin_core::numbers::{Boot, Seq, WallTime};
use twin_core::refusal::Refusal;
use twin_testkit::until;

/// The timeout for every wait in these tests.
const PATIENCE: Duration = Duration::from_secs(120);

/// The size limit on stored events in these tests: a fraction of the default, so that the tests reach it quickly.
const BYTES_MAX: u64 = KEPT_EVENTS_BYTES_MAX / 8;
/// The payload size of a large event: larger than a replay page, but smaller than the space freed by one round of
/// deleting old events.
const EVENT_BYTES: usize = 75_000;

fn options() -> ClusterOptions {
    ClusterOptions { kept_events_bytes_max: BYTES_MAX, ..ClusterOptions::default() }
}

/// Sends an event named after its number, and retries like a gateway until it is acknowledged.
async fn send_event(world: &World, number: u64, payload_bytes: usize) {
    let payload = "x".repeat(payload_bytes);
    let begun = Instant::now();
    loop {
        let (sender, boot, seq) = (sender("g"), Boot::new(1), Seq::new(number));
        let (name, payload) = (number.to_string(), payload.as_str().into());
        match world
            .submit("label", TwinCommand::Event { sender, boot, seq, name, payload, provenance: <_>::default() })
            .await
        {
            Ok(CommandAnswer::Done | CommandAnswer::Duplicate) => return,
            Err(Refusal::Busy { retry_after_ms, .. } | Refusal::Unavailable { retry_after_ms, .. })
                if begun.elapsed() < PATIENCE =>
            {
                tokio::time::sleep(Duration::from_millis(retry_after_ms)).await;
            }
            answer => panic!("{answer:?}"),
        }
    }
}

/// Raises an alarm named after its number.
async fn alarm(world: &World, twin: &str, number: u64) {
    let (sender, seq) = (sender("g"), Seq::new(number));
    let (name, payload) = (number.to_string(), "open".into());
    let alarm = Alarm { name, severity: Severity::Major, raised_at: WallTime::new(1), payload };
    let alarm =
        TwinCommand::Alarm { sender, first: seq, last: seq, alarm: Some(Box::new(alarm)), provenance: <_>::default() };
    assert_eq!(world.submit(twin, alarm).await, Ok(CommandAnswer::Done));
}

/// The number of the last stored event at or before `id`.
fn place(id: EventId) -> EventNo {
    id.kept.unwrap().no
}

fn replay(world: &World, twin: &'static str, after: EventNo) -> EventReplay {
    world.cluster.replay(Some(after), Arc::new(move |of, _| of.as_str() == twin))
}

/// Reads the next page. Returns its events' numbers, whether events are missing, and whether more may follow.
async fn next(replay: &mut EventReplay) -> (Vec<u64>, bool, bool) {
    let page = replay.next_page().await.unwrap();
    let numbers = page.events.into_iter().map(|event| match event.kind {
        TwinEventKind::Event { name, .. } => name.parse().unwrap(),
        TwinEventKind::Alarm { alarm } => alarm.alarm.name.parse().unwrap(),
        other => panic!("{other:?}"),
    });
    (numbers.collect(), page.lacks_some, page.more)
}

/// Replays all stored events of a twin after `after`. Returns their numbers, and whether events are missing.
async fn replayed(world: &World, twin: &'static str, after: EventNo) -> (Vec<u64>, bool) {
    let (mut replay, mut numbers, mut lacks_some) = (replay(world, twin, after), Vec::new(), 0);
    loop {
        let (of_page, lacks, more) = next(&mut replay).await;
        numbers.extend(of_page);
        lacks_some += u32::from(lacks);
        if !more {
            assert!(lacks_some <= 1, "it is said once");
            return (numbers, lacks_some == 1);
        }
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn oldest_events_are_deleted_over_the_limit_and_replays_report_the_gap() {
    let most = BYTES_MAX / EVENT_BYTES as u64;
    let world = World::with(options()).await;
    world.put("label").await;
    world.put("freezer").await;
    world.attach("freezer", &sender("g"), 0).await.unwrap();
    let observation = world.cluster.observe(None).await;
    let place = place(observation.begun_at);
    alarm(&world, "freezer", 1).await;
    for number in 1..=most {
        send_event(&world, number, EVENT_BYTES).await;
    }
    assert_eq!(replayed(&world, "label", place).await, ((1..=most).collect(), false), "there is room for all of them");
    let last = most + 20;
    for number in most + 1..=last {
        send_event(&world, number, EVENT_BYTES).await;
    }
    let bytes = |world: &World| world.cluster.stats().kept_event_bytes;
    until("the oldest are deleted", || bytes(&world) <= BYTES_MAX).await;
    let (kept, lacks_some) = replayed(&world, "label", place).await;
    let first = kept[0];
    assert_eq!((&kept, lacks_some), (&(first..=last).collect(), true));
    let weight = kept.len() as u64 * EVENT_BYTES as u64;
    assert!(weight <= BYTES_MAX, "{kept:?}");
    let freed = BYTES_MAX / KEPT_EVENTS_FREED_PART;
    assert!(weight + 2 * freed > BYTES_MAX, "no more than has to go: {kept:?}");

    // After a restart, the new leader knows the total size of the stored events, and which stored event is the oldest.
    let before = bytes(&world);
    let world = world.restart_with(options()).await;
    until("what is kept is known", || bytes(&world) == before).await;
    let mut slow = replay(&world, "label", place);
    assert_eq!(next(&mut slow).await, (vec![first], true, true));
    for number in last + 1..=last + 5 {
        send_event(&world, number, EVENT_BYTES).await;
    }
    until("it goes on", || bytes(&world) <= BYTES_MAX).await;
    let (heard, is_said_again, _) = next(&mut slow).await;
    assert!(heard[0] > first + 1 && !is_said_again, "{heard:?}");
    assert_eq!(replayed(&world, "freezer", place).await, (vec![1], true), "events push no alarm out");
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn event_storage_starts_with_the_first_observer_and_stops_if_it_overflows_without_one() {
    let world = World::with(options()).await;
    world.put("label").await;
    let bytes = |world: &World| world.cluster.stats().kept_event_bytes;
    send_event(&world, 1, 10).await;
    assert_eq!(bytes(&world), 0, "nobody will ask for it");
    let observation = world.cluster.observe(None).await;
    let last = observation.begun_at;
    send_event(&world, 2, 10).await;
    drop(observation);
    // The next leader knows that there was an observer, and keeps storing events.
    let world = world.restart_with(options()).await;
    send_event(&world, 3, 10).await;
    assert_eq!(replayed(&world, "label", place(last)).await, (vec![2, 3], false));
    // Send twice `BYTES_MAX` of events: the first half triggers the first deletion of old events, and the second half
    // displaces everything stored by then.
    let end = 20 + 2 * BYTES_MAX / EVENT_BYTES as u64;
    for number in 4..=end {
        send_event(&world, number, EVENT_BYTES).await;
    }
    until("nothing is kept", || bytes(&world) == 0).await;
    send_event(&world, end + 1, 10).await;
    assert_eq!(bytes(&world), 0);
    let back = world.cluster.observe(Some(Ok(last))).await;
    send_event(&world, end + 2, 10).await;
    assert_eq!(replayed(&world, "label", back.heard.unwrap()).await, (vec![end + 2], true));
    assert_eq!(replayed(&world, "label", place(back.begun_at)).await, (vec![end + 2], false));
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn replay_resumes_after_an_event_id_across_leader_changes() {
    let world = World::new().await;
    world.put("label").await;
    let mut observation = world.cluster.observe(None).await;
    for number in 1..=3 {
        send_event(&world, number, 10).await;
    }
    let first = observation.events.recv().await.unwrap();
    world.cluster.usurp().await;
    send_event(&world, 4, 10).await;
    let world = world.restart().await;
    send_event(&world, 5, 10).await;
    let back = world.cluster.observe(Some(Ok(first.id))).await;
    assert!(back.reset.is_some() && back.missed.is_empty());
    assert_eq!(replayed(&world, "label", back.heard.unwrap()).await, (vec![2, 3, 4, 5], false));
    // An event id cannot be mapped to a position in the stored events if it lacks that position, if another cluster
    // issued it, or if it is ahead of the log, as after a disk rollback.
    let kept = first.id.kept.unwrap();
    let of_another = StoredEventCursor { life: !kept.life, ..kept };
    let to_come = StoredEventCursor { no: EventNo { term: kept.no.term + 100, ..kept.no }, ..kept };
    for kept in [None, Some(of_another), Some(to_come)] {
        let id = EventId { kept, ..first.id };
        assert_eq!(world.cluster.observe(Some(Ok(id))).await.heard, None);
    }
}
