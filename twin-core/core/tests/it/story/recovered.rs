//! Tests of a twin restored from a backup, whose gateways have seen later state.

use std::assert_matches;

use twin_core::command::{ChangeKind, CommandAnswer, Precondition, StateBody, TwinCommand};
use twin_core::numbers::{Floor, OutboxId, Seq, Version};
use twin_core::recovery::{CounterRaise, LINEAGE_SPAN};
use twin_core::refusal::Refusal;
use twin_core::rows::{RowKind, TwinRows};
use twin_core::twin::Twin;
use twin_core::value::Value;

use super::{Stored, json, sender, set};

/// Restores the twin from `backup` into the next lineage.
pub(super) fn restored(backup: &Stored) -> Stored {
    let raise = CounterRaise::past(1).unwrap();
    let mut rows = TwinRows::default();
    for kind in RowKind::ALL {
        rows.set(kind, backup.rows.get(kind).map(|row| raise.row(kind, row).unwrap()));
    }
    let twin = Twin::load(backup.twin.id().clone(), rows.clone()).unwrap();
    Stored { twin, rows, floor: raise.floor(backup.floor), now: backup.now, holder_is_offline: false }
}

fn copy(of: &Stored) -> Stored {
    Stored { twin: of.twin.clone(), rows: of.rows.clone(), floor: of.floor, now: of.now, holder_is_offline: false }
}

fn merge(text: &str) -> ChangeKind {
    ChangeKind::Merge(json(text))
}

#[test]
fn a_restore_raises_versions_incarnation_and_attachment_and_keeps_the_values() {
    let mut live = Stored::registered();
    let bs1 = sender("bs1", 1, 1);
    live.attach(&bs1, 0).unwrap();
    live.report(&bs1, 1, vec![set("/a", 1)]).unwrap();
    live.patch("", merge(r#"{"price": 1, "deep": {"x": 1}}"#)).answer.unwrap();
    let backup = copy(&live);
    for n in 2..50 {
        live.report(&bs1, n, vec![set("/a", n.cast_signed())]).unwrap();
        live.patch("", merge(&format!(r#"{{"price": {n}}}"#))).answer.unwrap();
    }
    let (before, lost, now) = (backup.document(), live.document(), restored(&backup).document());
    // Compare the sections without `$version` and `$metadata`.
    for (section, now, before) in
        [("desired", &now.desired, &before.desired), ("reported", &now.reported, &before.reported)]
    {
        let plain = |value: &Value| {
            let members = value.as_object().unwrap();
            let plain = members.iter().filter(|(key, _)| !key.starts_with('$'));
            plain.map(|(key, value)| (key.to_string(), value.clone())).collect::<Vec<_>>()
        };
        assert_eq!(plain(now), plain(before), "{section}");
    }
    assert_eq!(now.tags, before.tags);
    assert!(now.version > lost.version && now.desired_version > lost.desired_version, "{now:?}");
    assert!(now.reported_version > lost.reported_version && now.tags_version > lost.tags_version);
    assert!(now.incarnation > lost.incarnation && now.attachment > lost.attachment);
    // Versions also stay higher if the restored twin is deleted and recreated.
    let mut again = restored(&backup);
    again.step(TwinCommand::Delete { precondition: Precondition::None }).answer.unwrap();
    again.put("{}", "{}").answer.unwrap();
    assert!(again.document().desired_version > now.desired_version);
}

#[test]
fn a_desired_version_of_an_older_lineage_gets_a_snapshot() {
    let mut live = Stored::registered();
    live.patch("", merge(r#"{"a": 1}"#)).answer.unwrap();
    let mut now = restored(&live);
    let version = now.document().desired_version;
    for since in [0, 1, 2, 3, 1_000_000, LINEAGE_SPAN - 1] {
        let Ok(CommandAnswer::Delta(delta)) = now.step(TwinCommand::ReadDelta { since: Version::new(since) }).answer
        else {
            panic!()
        };
        assert!(delta.snapshot && delta.to == version, "{since}: {delta:?}");
    }
    now.patch("", merge(r#"{"b": 2}"#)).answer.unwrap();
    let Ok(CommandAnswer::Delta(delta)) = now.step(TwinCommand::ReadDelta { since: version }).answer else { panic!() };
    assert!(!delta.snapshot && delta.ops == [set("/b", 2)], "{delta:?}");
}

#[test]
fn a_restore_resets_acknowledgements_until_the_device_acknowledges_again() {
    let mut live = Stored::registered();
    let bs1 = sender("bs1", 1, 1);
    live.attach(&bs1, 0).unwrap();
    live.patch("", merge(r#"{"price": 1}"#)).answer.unwrap();
    live.state(&bs1, 1, 1, StateBody::DesiredApplied(Version::new(2))).answer.unwrap();
    assert_eq!(live.convergence("/price"), "applied");
    let mut now = restored(&live);
    assert_eq!(now.convergence("/price"), "pending");
    // An acknowledgement that was queued in the gateway's outbox refers to a version of the older lineage.
    now.state(&bs1, 2, 2, StateBody::DesiredApplied(Version::new(7))).answer.unwrap();
    now.step(TwinCommand::Release).answer.unwrap();
    assert_eq!(now.convergence("/price"), "pending");
    let version = now.document().desired_version;
    now.state(&bs1, 3, 3, StateBody::DesiredApplied(version)).answer.unwrap();
    assert_eq!(now.convergence("/price"), "applied");
}

#[test]
fn a_gateway_resumes_after_declaring_the_gap_lost() {
    let mut live = Stored::registered();
    let bs1 = sender("bs1", 1, 1);
    live.attach(&bs1, 0).unwrap();
    live.report(&bs1, 1, vec![set("/a", 1)]).unwrap();
    let mut now = restored(&live);
    // A repeated attach of the same `Stay` gets its attachment number translated to the new lineage, and the gateway
    // still serves the device.
    assert_eq!(now.attach(&bs1, 1), Ok(LINEAGE_SPAN + 1));
    assert_eq!(now.report(&bs1, 9, vec![set("/a", 9)]), Err(Refusal::Gap { next: Seq::new(2) }));
    assert_eq!(now.state(&bs1, 2, 8, StateBody::Lost).answer, Ok(CommandAnswer::Done));
    assert_eq!(now.report(&bs1, 9, vec![set("/a", 9)]), Ok(CommandAnswer::Done));
    assert_eq!(now.report(&bs1, 1, vec![set("/a", 1)]), Ok(CommandAnswer::Duplicate));
}

#[test]
fn a_stay_that_attached_after_the_backup_can_attach_again() {
    let mut live = Stored::registered();
    let (before, after) = (sender("bs1", 1, 1), sender("bs1", 1, 2));
    live.attach(&before, 0).unwrap();
    let mut now = restored(&live);
    assert_eq!(live.attach(&after, 1), Ok(2));
    // The gateway had attachment number 2 in the older lineage, and still has reports to send.
    assert_eq!(now.attach(&after, 2), Ok(LINEAGE_SPAN + 3));
    assert_eq!(now.report(&after, 4, vec![]), Err(Refusal::Gap { next: Seq::new(1) }));
    assert_eq!(now.state(&after, 1, 3, StateBody::Lost).answer, Ok(CommandAnswer::Done));
    assert_eq!(now.report(&after, 4, vec![set("/a", 4)]), Ok(CommandAnswer::Done));
}

#[test]
fn of_two_gateways_that_attached_after_the_backup_the_later_one_wins_whichever_comes_first() {
    let mut live = Stored::registered();
    live.attach(&sender("bs0", 1, 1), 0).unwrap();
    let (earlier, later) = (sender("bs1", 1, 1), sender("bs2", 1, 1));
    // After the backup, bs1 got attachment number 4, and bs2 got attachment number 7.
    for order in [[(&earlier, 4), (&later, 7)], [(&later, 7), (&earlier, 4)]] {
        let mut now = restored(&live);
        for (gateway, saw) in order {
            let answer = now.attach(gateway, saw);
            assert!(answer.is_ok() || (saw == 4 && matches!(answer, Err(Refusal::Conflict { .. }))), "{answer:?}");
        }
        assert_eq!(now.document().gateway, Some(later.gateway.clone()));
        // The gateway that was attached in the backup cannot take the device back either.
        let _ = now.attach(&sender("bs0", 1, 1), 1);
        assert_eq!(now.document().gateway, Some(later.gateway.clone()));
    }
    // A gateway that saw an older attachment than the backup's gets a conflict, as usual.
    let mut now = restored(&live);
    assert_matches!(now.attach(&later, 0), Err(Refusal::Conflict { .. }));
}

#[test]
fn the_later_gateway_also_wins_for_a_twin_created_after_the_backup() {
    let (earlier, later) = (sender("bs1", 1, 1), sender("bs2", 1, 1));
    for order in [[(&earlier, 1), (&later, 2)], [(&later, 2), (&earlier, 1)]] {
        let mut now = Stored::new();
        now.floor = CounterRaise::past(1).unwrap().floor(Floor::default());
        for (sender, saw) in order {
            let (sender, saw) = (sender.clone(), twin_core::numbers::AttachmentNo::new(saw));
            let _ =
                now.step(TwinCommand::Attach { sender, saw, may_create: true, is_new: true, knows: <_>::default() });
        }
        assert_eq!(now.document().gateway, Some(later.gateway.clone()));
        assert!(now.document().desired_version.get() > LINEAGE_SPAN);
    }
}

#[test]
fn only_the_first_new_event_after_a_recovery_may_skip_numbers() {
    let mut live = Stored::registered();
    let bs1 = sender("bs1", 1, 1);
    live.event(&bs1, 1, 1).unwrap();
    live.event(&bs1, 1, 2).unwrap();
    let mut now = restored(&live);
    assert_eq!(now.event(&bs1, 1, 2), Ok(CommandAnswer::Duplicate), "its ack was lost, not its effect");
    assert_eq!(now.event(&bs1, 1, 9), Ok(CommandAnswer::Done), "3 to 8 are lost");
    assert_eq!(now.event(&bs1, 1, 9), Ok(CommandAnswer::Duplicate));
    assert_eq!(now.event(&bs1, 1, 11), Err(Refusal::Gap { next: Seq::new(10) }), "and no more");
    // The first new event may also skip numbers if the gateway has restarted since the backup.
    let mut now = restored(&live);
    assert_eq!(now.event(&bs1, 3, 5), Ok(CommandAnswer::Done));
    assert_eq!(now.event(&bs1, 3, 7), Err(Refusal::Gap { next: Seq::new(6) }));
    // A gateway without a mark has to attach first.
    let mut unknown = sender("bs9", 1, 1);
    unknown.outbox = OutboxId([9; 16]);
    assert_eq!(restored(&live).event(&unknown, 1, 5), Err(Refusal::NotAttached));
}

#[test]
fn two_consecutive_restores_raise_counters_by_two_lineages() {
    let live = Stored::registered();
    let twice = restored(&restored(&live));
    assert_eq!(twice.document().desired_version.get(), 2 * LINEAGE_SPAN + 1);
    let past = CounterRaise::past(2).unwrap();
    let row = past.row(RowKind::Head, live.rows.get(RowKind::Head).unwrap()).unwrap();
    assert_eq!(Some(&row), twice.rows.get(RowKind::Head));
}
