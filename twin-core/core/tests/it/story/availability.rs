//! Tests of availability declarations, and of the time of a device's last activity.

use std::assert_matches;

use twin_core::availability::{AvailabilityState, Declaration, DeviceAvailability, UnknownValue};
use twin_core::provenance::{Provenance, ReportOrigin};
use twin_core::report::PackedReport;
use twin_core::view::{StoredTwin, ViewAudience};

use super::*;

fn offline() -> DeviceAvailability {
    DeviceAvailability::new(Some(AvailabilityState::Offline), "", "no response")
}

impl Stored {
    fn declare(&mut self, name: &str, attachment: u64, number: u64, availability: DeviceAvailability) -> StepResult {
        let attachment = AttachmentNo::new(attachment);
        let declaration = Box::new(Declaration { attachment, number, age_ms: 0, lasted_ms: 0, availability });
        self.step(TwinCommand::Declare { gateway: gateway(name), declaration })
    }

    fn report_as(&mut self, sender: &MessageSender, seq: u64, ops: &[Op], origin: ReportOrigin, age_ms: u64) {
        let report = PackedReport::from(ops).with_provenance(Provenance { age_ms, origin, ..Provenance::default() });
        let seq = Seq::new(seq);
        self.step(TwinCommand::Report { sender: sender.clone(), first: seq, last: seq, report }).answer.unwrap();
    }

    fn in_rows(&self) -> StoredTwin<'_> {
        StoredTwin {
            head: self.rows.head.as_deref(),
            hot: self.rows.hot.as_deref(),
            desired: self.rows.desired.as_deref(),
        }
    }

    /// Returns the declared availability state, and asserts that the twin, its rows and their views agree on the
    /// availability.
    fn declared(&self) -> Option<AvailabilityState> {
        let stored = self.twin.availability().cloned();
        assert_eq!(self.in_rows().availability().unwrap(), stored);
        for view in [self.in_rows().view().unwrap(), self.twin.view(&ViewAudience::BackOffice).unwrap()] {
            assert_eq!(view.open().unwrap().availability().unwrap(), stored);
        }
        stored?.declared.state
    }

    fn last_activity(&self) -> i64 {
        let in_rows = self.in_rows().heard_at().unwrap().unwrap_or_default();
        assert_eq!(self.document().last_activity, in_rows);
        in_rows.get()
    }
}

#[test]
fn only_the_attached_gateway_may_declare_availability_and_only_changes_are_stored() {
    let mut twin = Stored::registered();
    let attachment = twin.attach(&sender("bs1", 1, 1), 0).unwrap();
    assert_eq!(twin.declare("bs2", attachment, 1, offline()).answer, Err(Refusal::NotAttached));
    assert_eq!(twin.declare("bs1", attachment + 1, 1, offline()).answer, Err(Refusal::NotAttached));
    assert_eq!(twin.declare("bs1", attachment, 2, offline()).events.len(), 1);
    let online = DeviceAvailability::new(Some(AvailabilityState::Online), "", "");
    assert!(twin.declare("bs1", attachment, 1, online).changed.is_empty(), "an older declaration");
    assert!(twin.declare("bs1", attachment, 3, offline()).changed.is_empty(), "the same state");
    let mut too_long = offline();
    too_long.reason = "x".repeat(201);
    assert_matches!(twin.declare("bs1", attachment, 4, too_long).answer, Err(Refusal::Invalid { .. }));
    assert_eq!(twin.declared(), Some(AvailabilityState::Offline));
}

#[test]
fn a_takeover_clears_offline_but_a_gateway_restart_keeps_it_until_the_device_reports() {
    let mut twin = Stored::registered();
    let first = twin.attach(&sender("bs1", 1, 1), 0).unwrap();
    twin.declare("bs1", first, 9, offline());
    let restarted = sender("bs1", 2, 1);
    let second = twin.attach(&restarted, first).unwrap();
    twin.report_as(&restarted, 1, &[set("/online", false)], ReportOrigin::Notice, 0);
    assert_eq!(twin.declared(), Some(AvailabilityState::Offline));
    twin.report_as(&restarted, 2, &[set("/temperature", 4)], ReportOrigin::Device, 0);
    assert_eq!(twin.declared(), None);

    twin.declare("bs1", second, 1, DeviceAvailability::new(Some(AvailabilityState::Polled), "", ""));
    let third = twin.attach(&sender("bs1", 3, 1), second).unwrap();
    assert_eq!(twin.declared(), None, "an earlier run vouches for nothing");
    twin.declare("bs1", third, 1, offline());
    twin.attach(&sender("bs2", 1, 1), third).unwrap();
    assert_eq!(twin.declared(), None);
}

#[test]
fn a_device_that_only_a_replaced_box_has_polled_is_offline_until_it_reports() {
    let mut twin = Stored::registered();
    let first = twin.attach(&sender("bs1", 1, 1), 0).unwrap();
    twin.declare("bs1", first, 1, DeviceAvailability::new(Some(AvailabilityState::Polled), "", ""));

    let mut replacement = sender("bs1", 1, 1);
    replacement.outbox.0 = [2; 16];
    twin.attach(&replacement, first).unwrap();
    assert_eq!(twin.declared(), Some(AvailabilityState::Offline));

    twin.report_as(&replacement, 1, &[set("/temperature", 4)], ReportOrigin::Device, 0);
    assert_eq!(twin.declared(), None);
}

#[test]
fn last_activity_ignores_retained_reports_and_notices_and_does_not_go_back() {
    let mut twin = Stored::registered();
    let bs1 = sender("bs1", 1, 1);
    let attachment = twin.attach(&bs1, 0).unwrap();
    twin.report_as(&bs1, 1, &[set("/battery", 90)], ReportOrigin::Retained, 0);
    assert_eq!(twin.last_activity(), 0);
    twin.report_as(&bs1, 2, &[set("/temperature", 4)], ReportOrigin::Device, 60_000);
    assert_eq!(twin.last_activity(), twin.now - 60_000);
    twin.report_as(&bs1, 3, &[set("/temperature", 4)], ReportOrigin::Device, 0);
    let heard = twin.now;
    assert_eq!(twin.last_activity(), heard, "an unchanged value");
    twin.report_as(&bs1, 4, &[set("/online", false)], ReportOrigin::Notice, 0);
    twin.report_as(&bs1, 5, &[set("/temperature", 5)], ReportOrigin::Device, 3_600_000);
    twin.attach(&sender("bs2", 1, 1), attachment).unwrap();
    twin.now -= 1_000_000;
    twin.report_as(&sender("bs2", 1, 1), 1, &[set("/temperature", 6)], ReportOrigin::Device, 0);
    assert_eq!(twin.last_activity(), heard);
}

#[test]
fn retained_values_fill_only_missing_properties_without_a_fault() {
    let mut twin = Stored::registered();
    let bs1 = sender("bs1", 1, 1);
    let attachment = twin.attach(&bs1, 0).unwrap();
    twin.report(&bs1, 1, vec![set("/temperature", 14), set("/mode", "eco")]).unwrap();
    let mut faulty = DeviceAvailability::default();
    faulty.unknown.push(UnknownValue::new(path("/humidity"), "null", true));
    twin.declare("bs1", attachment, 1, faulty);
    let ops = [
        set("/temperature", 3),
        set("/humidity", 40),
        set("/mode/night", true),
        set("/battery", 90),
        Op::Remove { path: path("/mode") },
    ];
    twin.report_as(&bs1, 2, &ops, ReportOrigin::Retained, 0);
    assert_eq!(twin.twin.reported().unwrap().to_value(), json(r#"{"battery": 90, "mode": "eco", "temperature": 14}"#));
}
