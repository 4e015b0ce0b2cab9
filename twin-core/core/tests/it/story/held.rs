//! Tests of a label that is held, because it may show a newer price than its twin has.

use twin_core::command::{ChangeKind, DeviceNote, StateBody, TwinCommand};
use twin_core::numbers::{AttachmentNo, Version};
use twin_core::rows::RowKind;
use twin_core::view::{StoredTwin, ViewAudience};

use super::recovered::restored;
use super::{Stored, json, path, sender, set};

/// A restored label that had applied and reported the price 1.
fn restored_label() -> Stored {
    let mut live = Stored::new();
    live.put("{}", r#"{"price": 1, "font": 1}"#).answer.unwrap();
    let own = sender("box", 1, 1);
    live.attach(&own, 0).unwrap();
    live.report(&own, 1, vec![set("/price", 1), set("/font", 1)]).unwrap();
    restored(&live)
}

/// The states of the price and the font, on which the twin, its view and its rows must agree.
fn states(label: &Stored) -> [&'static str; 2] {
    let row = |kind| label.rows.get(kind).map(|row| &row[..]);
    let rows = StoredTwin { head: row(RowKind::Head), hot: row(RowKind::Hot), desired: row(RowKind::Desired) };
    let view = label.twin.view(&ViewAudience::BackOffice).unwrap();
    let convergence = label.document().convergence;
    assert_eq!(
        (view.convergence().unwrap(), rows.view().unwrap().convergence().unwrap()),
        (convergence.clone(), convergence.clone())
    );

    ["/price", "/font"].map(|pointer| {
        let state = rows.convergence(&path(pointer)).unwrap().unwrap().name();
        assert_eq!(convergence.as_object().unwrap()[pointer].as_object().unwrap()["state"].as_str(), Some(state));
        state
    })
}

fn attach(label: &mut Stored, knows: u64) {
    let (saw, knows) = (AttachmentNo::new(1), Version::new(knows));
    let attach = TwinCommand::Attach { sender: sender("box", 2, 1), saw, may_create: false, is_new: true, knows };
    label.step(attach).answer.unwrap();
}

fn acknowledge(label: &mut Stored, number: u64, version: Version) {
    label.state(&sender("box", 2, 1), number, number, StateBody::DesiredApplied(version)).answer.unwrap();
}

#[test]
fn a_held_price_is_applied_only_once_the_device_confirms_its_release() {
    let mut label = restored_label();
    assert_eq!(states(&label), ["pending", "pending"], "the backup's reports prove nothing");

    attach(&mut label, 5);
    label.patch("", ChangeKind::Merge(json(r#"{"font": 2}"#))).answer.unwrap();
    let during_hold = label.document().desired_version;
    acknowledge(&mut label, 1, during_hold);
    assert_eq!(states(&label), ["pending", "applied"]);

    label.step(TwinCommand::Release).answer.unwrap();
    acknowledge(&mut label, 2, during_hold);
    assert_eq!(states(&label)[0], "pending");

    let released = label.document().desired_version;
    acknowledge(&mut label, 3, released);
    assert_eq!(states(&label), ["applied", "applied"]);
}

#[test]
fn a_device_without_a_copy_reads_everything_but_its_price() {
    let mut label = restored_label();
    attach(&mut label, 0);
    assert_eq!(states(&label), ["pending", "applied"]);

    let view = label.twin.view(&ViewAudience::Device).unwrap();
    assert_eq!(view.desired().unwrap(), json(r#"{"font": 1}"#));
    assert_eq!(view.desired_version().unwrap(), label.document().desired_version);
}

#[test]
fn an_aws_client_that_attaches_no_thing_starts_the_hold_too() {
    let mut live = Stored::new();
    live.put("{}", r#"{"price": 1, "font": 1}"#).answer.unwrap();
    let mut label = restored(&live);

    label.step(TwinCommand::Note(DeviceNote::OwnShadowVersions)).answer.unwrap();
    assert_eq!(label.twin.view(&ViewAudience::Device).unwrap().desired().unwrap(), json(r#"{"font": 1}"#));
}
