//! Tests of gateways' `Stay`s (periods of serving a device), attachments, events and method calls.

use std::assert_matches;

use twin_core::command::{CommandAnswer, MessageSender, MethodCallOutcome, StateBody, TwinCommand};
use twin_core::event::TwinEventKind;
use twin_core::ids::SiteId;
use twin_core::limits::{MARKS_MAX, OPEN_CALLS_MAX};
use twin_core::numbers::{AttachmentNo, CallNo, OutboxId, Seq, Version};
use twin_core::refusal::Refusal;
use twin_core::twin::Twin;
use twin_core::value::Value;

use super::{Stored, gateway, json, sender, set};

#[test]
fn a_report_never_creates_a_twin_and_attach_does_only_where_enrolment_is_open() {
    let mut twin = Stored::new();
    let bs1 = sender("bs1", 1, 1);
    assert_matches!(twin.report(&bs1, 1, vec![]), Err(Refusal::NotFound { .. }));
    assert_matches!(twin.attach(&bs1, 0), Err(Refusal::NotFound { .. }));
    assert_matches!(twin.event(&bs1, 1, 1), Err(Refusal::NotFound { .. }));
    let step = twin.step(TwinCommand::Attach {
        sender: bs1,
        saw: AttachmentNo::new(0),
        may_create: true,
        is_new: true,
        knows: <_>::default(),
    });
    assert_matches!(
        step.answer,
        Ok(CommandAnswer::Attached { attachment, desired_version, .. })
            if attachment.get() == 1 && desired_version.get() == 1
    );
    assert_matches!(
        step.events[..],
        [ref a, ref b] if a.kind == TwinEventKind::Created && matches!(b.kind, TwinEventKind::Attached { .. })
    );
    assert_eq!(twin.document().site, SiteId::new("store-1").unwrap());
}

#[test]
fn after_a_device_roams_its_former_gateways_reports_are_superseded() {
    let mut twin = Stored::registered();
    let (bs1, bs2) = (sender("bs1", 1, 1), sender("bs2", 1, 1));
    twin.attach(&bs1, 0).unwrap();
    twin.report(&bs1, 1, vec![set("/a", 1)]).unwrap();
    assert_eq!(twin.attach(&bs2, 0), Err(Refusal::Conflict { last: AttachmentNo::new(1) }));
    assert_eq!(twin.report(&bs2, 1, vec![set("/a", 2)]), Err(Refusal::NotAttached));
    assert_eq!(twin.attach(&bs2, 1), Ok(2));
    assert_eq!(twin.report(&bs1, 2, vec![set("/a", 9)]), Err(Refusal::Superseded));
    assert_eq!(
        twin.report(&bs1, 1, vec![set("/a", 1)]),
        Ok(CommandAnswer::Duplicate),
        "its ack was lost, not its effect"
    );
    assert_eq!(twin.state(&bs1, 2, 2, StateBody::DesiredApplied(Version::new(1))).answer, Err(Refusal::Superseded));
    assert_eq!(twin.state(&bs1, 2, 2, StateBody::Lost).answer, Ok(CommandAnswer::Done));
    assert_eq!(twin.report(&bs2, 1, vec![set("/a", 2)]), Ok(CommandAnswer::Done));
    // The old gateway's retried attach gets its original attachment number, but does not take the device back.
    assert_eq!(twin.attach(&bs1, 0), Ok(1));
    assert_eq!(twin.document().gateway, Some(gateway("bs2")));
    // The device roams back to the first gateway, which opens a new `Stay`. The old stay remains superseded.
    let again = sender("bs1", 1, 2);
    assert_eq!(twin.attach(&again, 2), Ok(3));
    assert_eq!(twin.attach(&bs1, 3), Err(Refusal::Superseded));
    assert_eq!(twin.report(&bs1, 3, vec![]), Err(Refusal::Superseded));
    assert_eq!(twin.report(&again, 1, vec![set("/a", 3)]), Ok(CommandAnswer::Done));
    assert_eq!(twin.report(&sender("bs1", 2, 1), 1, vec![]), Err(Refusal::NotAttached), "a newer stay attaches first");
}

#[test]
fn a_new_outbox_of_a_gateway_replaces_its_mark_by_attaching() {
    let mut twin = Stored::registered();
    let old = sender("bs1", 5, 7);
    twin.attach(&old, 0).unwrap();
    twin.report(&old, 1, vec![set("/a", 1)]).unwrap();
    let new = MessageSender { outbox: OutboxId([2; 16]), ..sender("bs1", 1, 1) };
    assert_eq!(twin.report(&new, 1, vec![set("/a", 2)]), Err(Refusal::NotAttached));
    assert_eq!(twin.attach(&new, 1), Ok(2));
    assert_eq!(twin.report(&new, 1, vec![set("/a", 2)]), Ok(CommandAnswer::Done));
    assert_eq!(twin.report(&old, 2, vec![set("/a", 1)]), Err(Refusal::NotAttached));
}

#[test]
fn a_gateway_that_lost_its_state_takes_its_devices_over_at_once() {
    let mut twin = Stored::registered();
    let old = sender("bs1", 5, 7);
    twin.attach(&old, 0).unwrap();
    let new = MessageSender { outbox: OutboxId([2; 16]), ..sender("bs1", 1, 1) };
    assert_eq!(twin.attach(&new, 0), Ok(2), "it has seen no number");
    assert_eq!(twin.report(&new, 1, vec![set("/a", 2)]), Ok(CommandAnswer::Done));
    // An attach from an earlier boot and another outbox, as on a copied disk, cannot take over the device.
    let copied = MessageSender { outbox: OutboxId([3; 16]), ..sender("bs1", 1, 1) };
    assert_eq!(twin.attach_as(&copied, 0, false), Err(Refusal::Superseded));
}

#[test]
fn another_gateway_takes_over_if_the_holder_is_offline_or_has_detached() {
    let mut twin = Stored::registered();
    let (bs1, bs2, bs3) = (sender("bs1", 1, 1), sender("bs2", 1, 1), sender("bs3", 1, 1));
    twin.attach(&bs1, 0).unwrap();
    assert_eq!(twin.attach(&bs2, 0), Err(Refusal::Conflict { last: AttachmentNo::new(1) }), "it has a gateway");
    twin.holder_is_offline = true;
    assert_eq!(twin.attach(&bs2, 0), Ok(2));
    twin.holder_is_offline = false;
    assert_eq!(twin.attach(&bs3, 1), Err(Refusal::Conflict { last: AttachmentNo::new(2) }));
    twin.step(TwinCommand::Detach { sender: bs2 }).answer.unwrap();
    assert_eq!(twin.attach(&bs3, 1), Ok(3), "its gateway let go of it");
}

#[test]
fn a_stay_of_an_earlier_boot_cannot_take_over_from_another_gateway() {
    let mut twin = Stored::registered();
    let (bs1, bs2) = (sender("bs1", 1, 1), sender("bs2", 1, 1));
    twin.attach(&bs1, 0).unwrap();
    twin.holder_is_offline = true;
    for saw in [0, 1] {
        assert_eq!(twin.attach_as(&bs2, saw, false), Err(Refusal::Superseded), "what it holds may be weeks old");
    }
    assert_eq!(twin.document().gateway, Some(gateway("bs1")));
    // An attach from an earlier boot succeeds if no other gateway has served the device since, because its data is then
    // the latest.
    assert_eq!(twin.attach_as(&sender("bs1", 1, 2), 1, false), Ok(2));
    assert_eq!(twin.attach_as(&sender("bs1", 2, 1), 0, false), Ok(3), "nor where a crash forgot the number");
    assert_eq!(Stored::registered().attach_as(&bs2, 0, false), Ok(1));
}

#[test]
fn after_a_detach_method_calls_are_refused_but_reports_still_apply() {
    let mut twin = Stored::registered();
    let bs1 = sender("bs1", 1, 1);
    twin.attach(&bs1, 0).unwrap();
    let detach = TwinCommand::Detach { sender: bs1.clone() };
    let step = twin.step(detach.clone());
    assert_eq!(step.events[0].kind, TwinEventKind::Detached { gateway: gateway("bs1") });
    assert_eq!(twin.document().gateway, None);
    assert_eq!(twin.step(detach).answer, Ok(CommandAnswer::Duplicate));
    assert_eq!(twin.report(&bs1, 1, vec![set("/a", 1)]), Ok(CommandAnswer::Done));
    assert_eq!(twin.document().gateway, None);
    let call = TwinCommand::CallMethod { method: "blink".into(), payload: Value::Null.into(), timeout_ms: 1 };
    assert_matches!(twin.step(call).answer, Err(Refusal::NotConnected { .. }));
    assert_eq!(twin.attach(&sender("bs2", 1, 1), 1), Ok(2));
    assert_eq!(twin.step(TwinCommand::Detach { sender: bs1 }).answer, Err(Refusal::Superseded));
}

#[test]
fn another_sites_gateway_is_refused() {
    let mut twin = Stored::registered();
    let mut other = sender("bs1", 1, 1);
    other.gateway.site = SiteId::new("store-2").unwrap();
    let refusal = Err(Refusal::OtherSite { site: SiteId::new("store-1").unwrap() });
    assert_eq!(twin.attach(&other, 0), refusal.clone().map(|_: CommandAnswer| 0));
    assert_eq!(twin.event(&other, 1, 1), refusal);
    let put = TwinCommand::put(Some(SiteId::new("store-2").unwrap()), json("{}"), json("{}"));
    assert_eq!(twin.step(put).answer, refusal);
}

#[test]
fn events_are_numbered_per_boot_and_need_no_attachment() {
    let mut twin = Stored::registered();
    let bs1 = sender("bs1", 1, 1);
    assert_eq!(twin.event(&bs1, 1, 2), Err(Refusal::Gap { next: Seq::new(1) }));
    assert_eq!(twin.event(&bs1, 1, 1), Ok(CommandAnswer::Done));
    assert_eq!(twin.event(&bs1, 1, 1), Ok(CommandAnswer::Duplicate));
    assert_eq!(twin.event(&bs1, 1, 3), Err(Refusal::Gap { next: Seq::new(2) }));
    // Event numbers continue across attaching and roaming, and restart with each boot.
    twin.attach(&bs1, 0).unwrap();
    assert_eq!(twin.event(&bs1, 1, 2), Ok(CommandAnswer::Done));
    twin.attach(&sender("bs2", 1, 1), 1).unwrap();
    assert_eq!(twin.event(&bs1, 1, 2), Ok(CommandAnswer::Duplicate));
    assert_eq!(twin.event(&bs1, 1, 3), Ok(CommandAnswer::Done));
    assert_eq!(twin.event(&bs1, 2, 1), Ok(CommandAnswer::Done));
    assert_eq!(twin.event(&bs1, 1, 4), Err(Refusal::Superseded));
    // Unlike events, reports require the gateway to have attached the device.
    assert_eq!(twin.report(&sender("bs3", 0, 0), 1, vec![]), Err(Refusal::NotAttached));
}

#[test]
fn a_gateway_whose_mark_was_evicted_must_attach_again() {
    let mut twin = Stored::registered();
    let first = sender("bs0", 1, 1);
    twin.attach(&first, 0).unwrap();
    twin.report(&first, 1, vec![set("/a", 1)]).unwrap();
    for seq in 1..=5 {
        twin.event(&first, 1, seq).unwrap();
    }
    for i in 1..=MARKS_MAX as u64 {
        assert_eq!(twin.attach(&sender(&format!("bs{i}"), 1, 1), i), Ok(i + 1));
    }
    assert_eq!(twin.report(&first, 2, vec![]), Err(Refusal::NotAttached));
    assert_eq!(twin.event(&first, 1, 6), Err(Refusal::NotAttached));
    assert_eq!(
        twin.report(&sender("bs1", 1, 1), 1, vec![]),
        Err(Refusal::Superseded),
        "the next oldest is still known"
    );
    assert_eq!(twin.attach(&sender("bs0", 1, 2), 17), Ok(18));
    assert_eq!(twin.event(&first, 1, 6), Ok(CommandAnswer::Done));
    assert_eq!(twin.event(&first, 1, 6), Ok(CommandAnswer::Duplicate));
    assert_eq!(twin.event(&first, 1, 8), Err(Refusal::Gap { next: Seq::new(7) }));
}

#[test]
fn method_calls_are_numbered_bounded_and_stale_after_a_load() {
    let mut twin = Stored::registered();
    let call = || TwinCommand::CallMethod { method: "blink".into(), payload: Value::Null.into(), timeout_ms: 1000 };
    assert_matches!(twin.step(call()).answer, Err(Refusal::NotConnected { .. }));
    twin.attach(&sender("bs1", 1, 1), 0).unwrap();
    for number in 1..=OPEN_CALLS_MAX as u64 {
        assert_eq!(
            twin.step(call()).answer,
            Ok(CommandAnswer::CallOpened { call: CallNo::new(number), gateway: gateway("bs1") })
        );
    }
    assert_matches!(twin.step(call()).answer, Err(Refusal::Busy { .. }));
    let loaded = Twin::load(twin.twin.id().clone(), twin.rows.clone()).unwrap();
    assert_eq!(loaded.stale_calls().len(), OPEN_CALLS_MAX);
    let close = TwinCommand::CloseCall { call: CallNo::new(3), end: MethodCallOutcome::Unknown };
    assert_eq!(twin.step(close.clone()).answer, Ok(CommandAnswer::Done));
    assert_eq!(twin.step(close).answer, Ok(CommandAnswer::Duplicate));
    assert_matches!(twin.step(call()).answer, Ok(CommandAnswer::CallOpened { call, .. }) if call.get() == 9);
}

/// Each step of the scenario advances the clock by one second.
#[test]
fn the_answer_to_a_takeover_has_the_age_of_the_latest_reading() {
    let age = |twin: &mut Stored, sender: &MessageSender, saw| {
        let attach = TwinCommand::attach(sender.clone(), AttachmentNo::new(saw));
        let Ok(CommandAnswer::Attached { reading_age_ms, .. }) = twin.step(attach).answer else {
            panic!("not attached")
        };
        reading_age_ms
    };
    let mut twin = Stored::registered();
    assert_eq!(age(&mut twin, &sender("bs1", 1, 1), 0), None);
    let bs2 = sender("bs2", 1, 1);
    assert_eq!(age(&mut twin, &bs2, 1), None, "the device was never heard");
    twin.report(&bs2, 1, vec![set("/a", 1)]).unwrap();
    twin.report(&bs2, 2, vec![set("/a", 1)]).unwrap();
    let bs1 = sender("bs1", 1, 2);
    assert_eq!(age(&mut twin, &bs1, 2), Some(1000), "an unchanged value is a reading");
    assert_eq!(age(&mut twin, &bs1, 2), Some(2000), "the answer was lost");
    twin.report(&bs1, 1, vec![set("/a", 2)]).unwrap();
    assert_eq!(age(&mut twin, &sender("bs1", 1, 3), 3), None, "the same gateway");
    twin.event(&bs2, 1, 1).unwrap();
    assert_eq!(age(&mut twin, &sender("bs2", 1, 2), 4), Some(3000), "its own event is no reading");
    twin.now -= 60_000;
    assert_eq!(age(&mut twin, &sender("bs1", 1, 4), 5), None, "the clock was set back");
}
