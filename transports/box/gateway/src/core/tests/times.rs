//! Tests of the timestamps and origins of messages, across process restarts and machine reboots.

use std::sync::Arc;
use std::time::Duration;

use twin_core::clock::Clock;
use twin_core::ids::TwinId;
use twin_core::numbers::WallTime;
use twin_core::provenance::{Provenance, ReportOrigin};
use twin_core::refusal::Refusal;
use twin_core::value::Value;

use super::harness::{Bench, NaiveNode};
use crate::core::CLASSES;
use crate::core::append::MessageDrafts;
use crate::draft::{Observation, Report};
use crate::limits::MACHINE_BOOTS_MAX;
use crate::outbox::body::Body;
use crate::outbox::dead_letters::DeadLetterId;
use crate::outbox::disk::{DirectoryDisk, OUTBOX_FILE};
use crate::outbox::format::MachineBootsRow;

/// The clocks of a machine at one moment. Its wall clock starts at the Unix epoch on each boot.
struct Machine {
    boot: u32,
    uptime_s: u64,
    monotonic: Duration,
}

impl Clock for Machine {
    fn wall(&self) -> WallTime {
        WallTime::new(0).plus(Duration::from_secs(self.uptime_s))
    }

    fn monotonic(&self) -> Duration {
        self.monotonic
    }

    fn boot_id(&self) -> Option<String> {
        Some(self.boot.to_string())
    }

    fn uptime(&self) -> Option<Duration> {
        Some(Duration::from_secs(self.uptime_s))
    }
}

/// A time on the cluster's clock.
fn cluster(seconds: i64) -> WallTime {
    WallTime::new((1_790_000_000 + seconds) * 1000)
}

fn start(bench: &mut Bench, boot: u32, uptime_s: u64) {
    bench.commit();
    bench.now = Duration::ZERO;
    bench.restart_by(&Machine { boot, uptime_s, monotonic: bench.now }).unwrap();
}

fn started(boot: u32, uptime_s: u64) -> Bench {
    let mut bench = Bench::new(1 << 20, true);
    start(&mut bench, boot, uptime_s);
    bench
}

fn pass(bench: &mut Bench, seconds: u64) {
    bench.now += Duration::from_secs(seconds);
}

pub(super) fn observe(bench: &mut Bench, twin: &str, key: &str, origin: ReportOrigin, time: Option<WallTime>) {
    let report = Report::new(TwinId::new(twin).unwrap(), Value::Object([(key.into(), Value::from(1))].into()));
    let mut drafts = MessageDrafts::default();
    Observation::new(report).with_origin(origin).with_time(time).draft(&bench.core.dictionary, &mut drafts).unwrap();
    bench.append(drafts).unwrap();
}

/// Delivers all messages in the outbox without advancing time, and returns each message with its provenance.
pub(super) fn deliver(bench: &mut Bench) -> Vec<(Body, Provenance)> {
    let mut node = NaiveNode::default();
    let mut sent = Vec::new();
    bench.connect();
    for _ in 0..20 {
        bench.commit();
        bench.core.tick(bench.now);
        bench.attach(&mut node);
        for class in CLASSES {
            while let Some(batch) = bench.take_of(class) {
                bench.core.batch_acked(class, batch.batch, node.take(&batch), bench.now);
                sent.extend(batch.bodies.into_iter().zip(batch.messages.iter().map(|message| message.provenance)));
            }
        }
    }
    assert_eq!(bench.core.messages(), 0);
    sent
}

/// Connects at cluster time `time`, and returns each message's age in seconds and whether the age is approximate.
fn ages_at(bench: &mut Bench, time: WallTime) -> Vec<(u64, bool)> {
    bench.core.ages.set_cluster_time(time, bench.now);
    deliver(bench).into_iter().map(|(_, provenance)| (provenance.age_ms / 1000, provenance.is_approximate)).collect()
}

#[test]
fn alarms_reports_and_events_keep_their_ages_across_a_restart() {
    let mut bench = started(1, 100);
    bench.alarm("a", "door").unwrap();
    pass(&mut bench, 10);
    bench.report("a", "v", 1).unwrap();
    pass(&mut bench, 10);
    let event = Body::Event("opened".into(), Value::Null);
    bench.append(MessageDrafts::one(TwinId::new("a").unwrap(), &event, &bench.core.dictionary)).unwrap();
    start(&mut bench, 1, 1000);
    assert_eq!(bench.core.next_heartbeat(bench.now).health.oldest_message_ms, Some(900_000));
    bench.report("a", "v", 2).unwrap();
    pass(&mut bench, 1);
    assert_eq!(ages_at(&mut bench, cluster(0)), [(901, false), (891, false), (881, false), (0, false)]);
}

#[test]
fn ages_are_exact_for_a_boot_that_connected_and_estimated_for_one_with_an_unset_clock() {
    let mut bench = started(1, 100);
    bench.report("a", "v", 1).unwrap();
    bench.commit();
    pass(&mut bench, 50);
    bench.core.ages.set_cluster_time(cluster(0), bench.now);
    start(&mut bench, 2, 30);
    bench.report("a", "v", 2).unwrap();
    pass(&mut bench, 600);
    bench.report("a", "v", 3).unwrap();
    start(&mut bench, 3, 20);
    start(&mut bench, 3, 40);
    assert_eq!(ages_at(&mut bench, cluster(10_000)), [(10_050, false), (640, true), (40, true)]);
}

#[test]
fn machine_suspend_counts_towards_message_age() {
    let mut bench = started(1, 100);
    bench.report("a", "v", 1).unwrap();
    pass(&mut bench, 5);
    bench.core.ages.read_clock(&Machine { boot: 1, uptime_s: 3700, monotonic: bench.now }, bench.now);
    assert_eq!(ages_at(&mut bench, cluster(0)), [(3600, false)]);
}

#[test]
fn application_time_is_used_unless_in_the_future_or_before_2020() {
    for is_time_known in [true, false] {
        let mut bench = started(1, 100);
        if is_time_known {
            bench.core.ages.set_cluster_time(cluster(0), bench.now);
        }
        for time in [cluster(-500), cluster(300), cluster(301), WallTime::new(1_577_836_799_999)] {
            observe(&mut bench, "a", "v", ReportOrigin::Device, Some(time));
        }
        let at_once = bench.core.ages.ignored_times();
        start(&mut bench, 1, 1100);
        assert_eq!(ages_at(&mut bench, cluster(1000)), [(1500, false), (700, false), (1000, false), (1000, false)]);
        assert_eq!((at_once, bench.core.ages.ignored_times()), if is_time_known { (2, 0) } else { (1, 1) });
    }
}

#[test]
fn a_replayed_dead_letter_keeps_its_time_and_its_origin() {
    let mut bench = started(1, 100);
    bench.core.ages.set_cluster_time(cluster(0), bench.now);
    observe(&mut bench, "a", "v", ReportOrigin::Retained, None);
    let refuse = |_: &str, body: &Body| {
        let is_report = matches!(body, Body::State(twin_core::command::StateBody::Report(_)));
        is_report.then_some(Refusal::Superseded)
    };
    bench.drain(&mut NaiveNode::refusing(refuse));
    start(&mut bench, 2, 10);
    bench.core.ages.set_cluster_time(cluster(5000), bench.now);
    start(&mut bench, 3, 10);
    bench.core.replay(DeadLetterId(1), bench.now).unwrap();
    start(&mut bench, 4, 10);
    bench.core.ages.set_cluster_time(cluster(9000), bench.now);
    let expected = Provenance { age_ms: 9_000_000, is_approximate: false, origin: ReportOrigin::Retained };
    assert_eq!(deliver(&mut bench)[0].1, expected);
}

#[test]
fn stored_machine_boots_are_capped_and_dropped_once_no_message_needs_them() {
    let mut bench = started(0, 10);
    bench.report("a", "v", 1).unwrap();
    let boots = |bench: &mut Bench| {
        rmp_serde::from_slice::<MachineBootsRow>(&bench.core.ages.take_unsaved().unwrap()).unwrap().boots.len()
    };
    for boot in 1..=MACHINE_BOOTS_MAX as u32 + 5 {
        let machine = Machine { boot, uptime_s: 10, monotonic: bench.now };
        let run = twin_core::numbers::Boot::new(bench.core.boot.get() + u64::from(boot));
        bench.core.ages.start(run, Some(bench.core.boot), &machine);
    }
    assert_eq!(boots(&mut bench), MACHINE_BOOTS_MAX);
    assert!(ages_at(&mut bench, cluster(0))[0].1, "its boot is forgotten");

    let mut bench = started(0, 10);
    for boot in 1..5 {
        bench.core.ages.set_cluster_time(cluster(i64::from(boot) * 100), bench.now);
        bench.report("a", "v", 1).unwrap();
        deliver(&mut bench);
        start(&mut bench, boot, 10);
    }
    assert_eq!(boots(&mut bench), 2, "the last that connected, and this one");
}

/// An outbox of format 3: a dead letter, then three reports, an event and an alarm from an outage. Run-length encoded:
/// each run is a 16-bit length followed by the byte.
const FORMAT_3: &[u8] = include_bytes!("outbox-format-3.rle");

#[test]
fn an_outbox_of_format_3_opens_and_its_messages_are_approximate() {
    let dir = tempfile::tempdir().unwrap();
    let runs = FORMAT_3.chunks(3).map(|run| vec![run[2]; usize::from(u16::from_le_bytes([run[0], run[1]]))]);
    std::fs::write(dir.path().join(OUTBOX_FILE), runs.collect::<Vec<_>>().concat()).unwrap();
    let mut bench = Bench::on(Arc::new(DirectoryDisk::new(dir.path())), 1 << 20, true).unwrap();
    assert_eq!(bench.core.dead.list()[0].code, "too-large");
    let waiting = bench.core.messages() as usize;
    assert!(waiting >= 5, "{waiting}");
    pass(&mut bench, 60);
    bench.report("other", "v", 1).unwrap();
    pass(&mut bench, 60);
    let mut provenances = Vec::new();
    for lane in bench.core.twins.iter().flat_map(|twin| &twin.lanes) {
        provenances.extend(lane.iter().map(|message| bench.core.ages.provenance(message, bench.now)));
    }
    let aged = |age_ms, is_approximate| Provenance { age_ms, is_approximate, ..Provenance::default() };
    assert_eq!(provenances, [vec![aged(121_000, true); waiting], vec![aged(60_000, false)]].concat());
}
