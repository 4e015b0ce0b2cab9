//! Tests of reports and their sequence numbers.

use std::assert_matches;
use std::sync::Arc;

use bytes::Bytes;
use twin_core::command::{CommandAnswer, StateBody, TwinCommand};
use twin_core::event::TwinEventKind;
use twin_core::numbers::{Seq, Version};
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::report::PackedReport;
use twin_core::rows::RowKind;

use super::{Stored, gateway, json, path, sender, set};

#[test]
fn a_registered_device_attaches_reports_and_is_read() {
    let mut twin = Stored::new();
    let step = twin.put(r#"{"aisle": 4}"#, r#"{"price": 9.5}"#);
    assert_matches!(step.answer, Ok(CommandAnswer::Document { created: true, .. }));
    assert_eq!(step.events.iter().map(|e| &e.kind).collect::<Vec<_>>(), [&TwinEventKind::Created]);
    let document = twin.document();
    assert_eq!(document.steering_etag, "1-1-1");
    assert_eq!(
        (document.version, document.desired_version, document.reported_version),
        (1, Version::new(1), Version::new(1))
    );

    let bs1 = sender("bs1", 1, 1);
    assert_eq!(twin.attach(&bs1, 0), Ok(1));
    let step = twin.state(&bs1, 1, 1, StateBody::Report(vec![set("/battery", 97), set("/screen/on", true)]));
    assert_eq!(step.answer, Ok(CommandAnswer::Done));
    assert_matches!(
        &step.events[0].kind,
        TwinEventKind::Reported { version, ops } if version.get() == 2 && ops.paths().count() == 2
    );
    assert_eq!(step.changed.iter().collect::<Vec<_>>(), [RowKind::Hot], "a report writes the hot row only");
    let document = twin.document();
    assert_eq!(document.gateway, Some(gateway("bs1")));
    assert_eq!(document.version, 2);
    assert_eq!(document.steering_etag, "1-1-1", "reports leave the steering etag alone");
    assert_eq!(
        document.reported,
        json(
            r#"{"battery": 97, "screen": {"on": true}, "$version": 2, "$metadata": {
                "$lastUpdated": "2023-11-14T22:13:23.000Z",
                "battery": {"$lastUpdated": "2023-11-14T22:13:23.000Z"},
                "screen": {"$lastUpdated": "2023-11-14T22:13:23.000Z", "on": {"$lastUpdated": "2023-11-14T22:13:23.000Z"}}}}"#
        )
    );
    assert_eq!(
        document.desired,
        json(
            r#"{"price": 9.5, "$version": 1, "$metadata": {
                "$lastUpdated": "2023-11-14T22:13:21.000Z", "$lastUpdatedVersion": 1,
                "price": {"$lastUpdated": "2023-11-14T22:13:21.000Z", "$lastUpdatedVersion": 1}}}"#
        )
    );
}

#[test]
fn an_unchanged_report_consumes_its_sequence_number_but_no_version() {
    let mut twin = Stored::registered();
    let bs1 = sender("bs1", 1, 1);
    twin.attach(&bs1, 0).unwrap();
    twin.report(&bs1, 1, vec![set("/a", 3)]).unwrap();
    let step = twin.state(&bs1, 2, 2, StateBody::Report(vec![set("/a", 3.0)]));
    assert_eq!((step.answer, step.events.len()), (Ok(CommandAnswer::Done), 0));
    assert!(step.changed.contains(RowKind::Hot), "the number is taken");
    assert_eq!(twin.document().reported_version, Version::new(2));
    assert_eq!(twin.report(&bs1, 2, vec![set("/a", 4)]), Ok(CommandAnswer::Duplicate));
}

#[test]
fn sequence_numbers_apply_once_in_order_and_ranges_may_overlap() {
    let mut twin = Stored::registered();
    let bs1 = sender("bs1", 1, 1);
    twin.attach(&bs1, 0).unwrap();
    let report = |value: i64| StateBody::Report(vec![set("/a", value)]);
    assert_eq!(twin.state(&bs1, 2, 2, report(2)).answer, Err(Refusal::Gap { next: Seq::new(1) }));
    assert_eq!(twin.state(&bs1, 1, 3, report(3)).answer, Ok(CommandAnswer::Done));
    assert_eq!(twin.state(&bs1, 2, 3, report(9)).answer, Ok(CommandAnswer::Duplicate));
    assert_eq!(twin.state(&bs1, 5, 5, report(5)).answer, Err(Refusal::Gap { next: Seq::new(4) }));
    assert_eq!(twin.state(&bs1, 2, 5, report(5)).answer, Ok(CommandAnswer::Done));
    assert_eq!(twin.document().reported.as_object().unwrap()["a"], 5.into());
    for (first, last) in [(0, 1), (7, 6), (1, u64::MAX)] {
        assert_matches!(twin.state(&bs1, first, last, report(0)).answer, Err(Refusal::Invalid { .. }));
    }
}

#[test]
fn a_refused_report_blocks_later_ones_until_it_is_declared_lost() {
    let mut twin = Stored::registered();
    let bs1 = sender("bs1", 1, 1);
    twin.attach(&bs1, 0).unwrap();
    assert_matches!(twin.report(&bs1, 1, vec![set("/a.b", 1)]), Err(Refusal::Rule(_)));
    assert_eq!(twin.report(&bs1, 2, vec![set("/a", 1)]), Err(Refusal::Gap { next: Seq::new(1) }));
    assert_eq!(twin.state(&bs1, 1, 1, StateBody::Lost).answer, Ok(CommandAnswer::Done));
    assert_eq!(twin.report(&bs1, 2, vec![set("/a", 1)]), Ok(CommandAnswer::Done));
}

#[test]
fn the_hot_row_of_a_usual_report_stays_small() {
    let mut twin = Stored::registered();
    let bs1 = sender("bs1", 1, 1);
    twin.attach(&bs1, 0).unwrap();
    // About 300 B of JSON in 20 properties.
    let ops = (0..20).map(|i| set(&format!("/group{}/metric{i:02}", i % 4), 1000 + i64::from(i))).collect();
    twin.report(&bs1, 1, ops).unwrap();
    let json_bytes = twin_core::json::compact_len(&twin.twin.document().unwrap().reported);
    let row_bytes = twin.rows.hot.as_ref().unwrap().len();
    assert!(row_bytes < 600, "{row_bytes} B for {json_bytes} B with metadata");
}

/// The event ring buffer keeps up to 65,536 events for observers that resume their stream, so an event must not keep
/// the whole frame of its report in memory.
#[test]
fn a_reported_event_retains_neither_the_frame_nor_the_path_table() {
    let (mut twin, g1) = (Stored::registered(), sender("g1", 1, 0));
    twin.attach(&g1, 0).unwrap();
    let table: Arc<[Path]> = ["/a", "/b", "/c"].map(path).into();
    // The first report adds a property, so it is applied to the decoded tree. The second is merged into the stored
    // bytes.
    for (seq, value) in [(1, 5), (2, 6)] {
        let mut frame = vec![0xc1; 68 * 1024];
        let report = [0x91, 0x92, 0x01, 0x81, 0xa1, b's', value];
        frame[1000..][..report.len()].copy_from_slice(&report);
        let frame = Bytes::from(frame);
        let report = PackedReport::new(Arc::clone(&table), &frame.slice(1000..1000 + report.len())).unwrap();
        let (first, last) = (Seq::new(seq), Seq::new(seq));
        let step = twin.step(TwinCommand::Report { sender: g1.clone(), first, last, report });
        let [event] = &step.events[..] else { panic!("{step:?}") };
        let TwinEventKind::Reported { ops, .. } = &event.kind else { panic!("{event:?}") };
        assert_eq!(ops.unpack(), [set("/b", i64::from(value))]);
        assert!(frame.try_into_mut().is_ok(), "report {seq}: somebody keeps the frame");
        assert_eq!(Arc::strong_count(&table), 1, "report {seq}: somebody keeps the table");
    }
}
