//! Tests of which reports a nearly full outbox merges.

use twin_core::command::StateBody;
use twin_core::ids::TwinId;
use twin_core::provenance::ReportOrigin;

use super::harness::{Bench, NaiveNode};
use super::times::{deliver, observe};
use crate::core::merging::MERGED_ALARM;
use crate::outbox::body::Body;

fn with_monitored_fridge() -> Bench {
    let mut bench = Bench::new(50_000, true);
    bench.core.set_monitored(&TwinId::new("fridge").unwrap(), true).unwrap();
    bench
}

fn gap_alarms(sent: &[(Body, twin_core::provenance::Provenance)]) -> usize {
    sent.iter().filter(|(body, _)| matches!(body, Body::Alarm(Some(alarm)) if alarm.name == MERGED_ALARM)).count()
}

#[test]
fn a_monitored_device_keeps_its_readings_while_others_can_be_merged() {
    let mut bench = with_monitored_fridge();
    // Attach the labels first, because a device may fill the outbox only after the node has accepted it.
    for label in 0..5 {
        bench.core.attach(&TwinId::new(&format!("label-{label}")).unwrap(), bench.now).unwrap();
    }
    bench.connect();
    bench.commit();
    bench.attach(&mut NaiveNode::default());
    bench.core.disconnected();
    for n in 0..300 {
        bench.report("fridge", "temperature", n).unwrap();
        for label in 0..5 {
            bench.report(&format!("label-{label}"), "battery", n).unwrap();
        }
        bench.commit();
    }
    assert!(bench.core.counters.coalesced > 1000);
    let sent = deliver(&mut bench);
    let is_reading =
        |body: &Body| matches!(body, Body::State(StateBody::Report(ops)) if &*ops[0].path().keys()[0] == "temperature");
    assert_eq!(sent.iter().filter(|(body, provenance)| is_reading(body) && !provenance.is_approximate).count(), 300);
    assert_eq!(gap_alarms(&sent), 0);
}

#[test]
fn merging_a_monitored_devices_readings_is_announced_once() {
    let mut bench = with_monitored_fridge();
    for n in 0..1000 {
        bench.report("fridge", "temperature", n).unwrap();
        if n % 10 == 0 {
            bench.commit();
        }
    }
    bench.commit();
    bench.crash();
    let sent = deliver(&mut bench);
    assert_eq!(gap_alarms(&sent), 1);
    assert!(sent.len() < 1000);
}

#[test]
fn reports_of_different_origins_are_not_merged() {
    let mut bench = Bench::new(50_000, true);
    for n in 0.. {
        if bench.core.is_near_cap() {
            break;
        }
        bench.report(&format!("label-{n}"), "battery", 1).unwrap();
    }
    let reports = [
        ("a", ReportOrigin::Retained),
        ("b", ReportOrigin::Retained),
        ("c", ReportOrigin::Device),
        ("d", ReportOrigin::Notice),
    ];
    for (key, origin) in reports {
        observe(&mut bench, "fridge", key, origin, None);
    }
    let sent = deliver(&mut bench);
    let last: Vec<_> = sent[sent.len() - 3..].iter().map(|(_, sent)| (sent.origin, sent.is_approximate)).collect();
    assert_eq!(last, [(ReportOrigin::Retained, true), (ReportOrigin::Device, false), (ReportOrigin::Notice, false)]);
}
