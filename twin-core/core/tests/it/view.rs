//! Checks views against the tree implementation, which is their reference.

use std::assert_matches;

use bytes::Bytes;
use proptest::prelude::*;
use twin_core::command::{ChangeKind, CommandAnswer, DeviceNote, StateBody, TwinCommand};
use twin_core::ids::SiteId;
use twin_core::numbers::Version;
use twin_core::op::Op;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::rows::{ChangedRows, RowKind};
use twin_core::section::SectionKind;
use twin_core::time_text::rfc3339;
use twin_core::twin::Twin;
use twin_core::value::{Number, Value};
use twin_core::view::{Scalar, StoredTwin, TwinView, ViewAudience, ViewError};

use crate::story::{Stored, json, path, sender, set};

fn plain(section: &Value) -> Value {
    let mut members = section.as_object().unwrap().clone();
    members.retain(|key, _| !key.starts_with('$'));
    Value::Object(members)
}

fn written(write: impl FnOnce(&mut Vec<u8>) -> Result<(), ViewError>) -> String {
    let mut out = Vec::new();
    write(&mut out).unwrap();
    String::from_utf8(out).unwrap()
}

/// Asserts that every view of the twin agrees with its document.
pub(crate) fn check(twin: &Twin) {
    let Ok(document) = twin.document() else {
        assert_matches!(twin.view(&ViewAudience::BackOffice), Err(Refusal::NotFound { .. }));
        return;
    };
    check_fields(twin);
    let gateways = twin.view(&ViewAudience::Site(document.site.clone())).unwrap();
    let office = twin.view(&ViewAudience::BackOffice).unwrap();
    let other = ViewAudience::Site(SiteId::new("elsewhere").unwrap());
    assert_eq!(twin.view(&other), Err(Refusal::NotFound { twin: twin.id().to_string() }));
    let text = |value: &Value| serde_json::to_string(value).unwrap();
    for view in [&gateways, &office] {
        assert_eq!(view.version(), Ok(document.version));
        assert_eq!(view.incarnation(), Ok(document.incarnation));
        assert_eq!(view.attachment(), Ok(document.attachment));
        assert_eq!(view.desired_version(), Ok(document.desired_version));
        assert_eq!(view.reported_version(), Ok(document.reported_version));
        assert_eq!(view.reported_at(), Ok(document.reported_at));
        assert_eq!(view.steering_etag().as_ref(), Ok(&document.steering_etag));
        let progress = twin.progress().unwrap();
        assert_eq!((view.delivered(), view.acked()), (Ok(progress.delivered), Ok(progress.acked)));
        assert_eq!(view.reported().as_ref(), Ok(&plain(&document.reported)));
        assert_eq!(view.desired().as_ref(), Ok(&plain(&document.desired)));
        assert_eq!(view.reported_section().unwrap().to_json(), document.reported);
        assert_eq!(view.desired_section().unwrap().to_json(), document.desired);
        assert_eq!(view.convergence().as_ref(), Ok(&document.convergence));
        assert_eq!(written(|out| view.write_desired_json(out)), text(&document.desired));
        assert_eq!(written(|out| view.write_reported_json(out)), text(&document.reported));
        assert_eq!(written(|out| view.write_plain_desired_json(out)), text(&plain(&document.desired)));
        assert_eq!(written(|out| view.write_plain_reported_json(out)), text(&plain(&document.reported)));
        assert_eq!(written(|out| view.write_convergence_json(out)), text(&document.convergence));
        for (at, value) in places(&plain(&document.reported)) {
            assert_eq!(view.reported_value(&at), Ok(Some(value)), "{at}");
        }
        for (at, value) in places(&plain(&document.desired)) {
            assert_eq!(view.desired_value(&at), Ok(Some(value)), "{at}");
        }
        assert_eq!(view.reported_value(&Path::from_keys(["nowhere"])), Ok(None));
        assert_eq!(view.detached(), *view);
    }
    let shown = office.office().unwrap().unwrap();
    assert_eq!((shown.site, shown.gateway), (document.site, document.gateway));
    assert_eq!(written(|out| office.write_tags_json(out)), text(&document.tags));
    assert_eq!(gateways.office(), Ok(None));
    assert!(gateways.write_tags_json(&mut Vec::new()).is_err());
}

/// Asserts that each field that `StoredTwin` reads from the rows agrees with the document.
fn check_fields(twin: &Twin) {
    let document = twin.document().unwrap();
    let images = twin.clone().encode(ChangedRows::ALL);
    let row = |kind| images.iter().find(|(of, _)| *of == kind).and_then(|(_, row)| row.as_deref());
    let stored = StoredTwin { head: row(RowKind::Head), hot: row(RowKind::Hot), desired: row(RowKind::Desired) };
    assert_eq!(stored.view().as_ref(), Ok(&twin.view(&ViewAudience::BackOffice).unwrap()));
    assert_eq!(stored.site(), Ok(document.site.as_str()));
    assert_eq!(stored.incarnation(), Ok(document.incarnation));
    let gateway = document.gateway.as_ref().map(|gateway| (gateway.site.as_str(), gateway.name.as_str()));
    assert_eq!(stored.gateway(), Ok(gateway));
    assert_eq!(stored.heard_at().unwrap().unwrap_or_default(), document.last_activity);
    assert_eq!(stored.notes(), Ok((&*document.model_id, &*document.status_reason)));
    for (kind, shown) in [
        (SectionKind::Tags, &document.tags),
        (SectionKind::Desired, &document.desired),
        (SectionKind::Reported, &document.reported),
    ] {
        let paths: Vec<_> = places(&plain(shown)).into_iter().flat_map(|(at, _)| [at.child("m"), at]).collect();
        let mut walk = stored.walk(kind).unwrap();
        // Look up paths out of order: one in the middle, then all in reverse, then all forwards.
        for at in paths[paths.len() / 2..].iter().take(1).chain(paths.iter().rev()).chain(&paths) {
            assert_eq!(walk.scalar(at), stored.scalar(kind, at), "{kind:?} {at}");
        }
        for (at, value) in places(&plain(shown)) {
            let scalar = match &value {
                Value::Bool(value) => Scalar::Bool(*value),
                Value::Number(Number::Integer(value)) => Scalar::Integer(*value),
                Value::Number(Number::Float(value)) => Scalar::Float(*value),
                Value::String(text) => Scalar::Text(text),
                _ => Scalar::Other,
            };
            assert_eq!(stored.scalar(kind, &at), Ok(Some(scalar)), "{kind:?} {at}");
            assert_eq!(stored.value(kind, &at), Ok(Some(value.clone())), "{kind:?} {at}");
            let below = at.child("nowhere");
            assert_eq!((stored.scalar(kind, &below), stored.value(kind, &below)), (Ok(None), Ok(None)));
            let metadata = at.keys().iter().try_fold(shown.as_object().unwrap().get("$metadata"), |node, key| {
                node.map(|node| node.as_object().unwrap().get(key))
            });
            let Some(Some(metadata)) = metadata else { continue };
            let metadata = metadata.as_object().unwrap();
            let time = stored.changed_at(kind, &at).unwrap().map(|at| rfc3339(at).as_str().into());
            assert_eq!(metadata.get("$lastUpdated"), time.as_ref());
            let version = stored.changed_by(kind, &at).unwrap().map(|version| version.get().cast_signed().into());
            assert_eq!(metadata.get("$lastUpdatedVersion"), version.as_ref());
        }
    }
    assert_eq!(stored.version(SectionKind::Desired), Ok(document.desired_version));
    assert_eq!(stored.version(SectionKind::Reported), Ok(document.reported_version));
    let states = document.convergence.as_object().unwrap();
    for (at, _) in places(&plain(&document.desired)) {
        let state = stored.convergence(&at).unwrap();
        let shown = states.get(at.to_string().as_str()).map(|state| &state.as_object().unwrap()["state"]);
        assert_eq!(state.map(|state| state.name().into()).as_ref(), shown, "{at}");
    }
    assert_eq!(stored.convergence(&Path::from_keys(["nowhere"])), Ok(None));
}

/// Every path in an object with its value, including the root.
fn places(value: &Value) -> Vec<(Path, Value)> {
    let mut found = vec![(Path::root(), value.clone())];
    if let Value::Object(members) = value {
        for (key, member) in members {
            found.extend(places(member).into_iter().map(|(below, value)| {
                (Path::from_keys(std::iter::once(key.clone()).chain(below.keys().iter().cloned())), value)
            }));
        }
    }
    found
}

#[test]
fn views_match_the_document_for_unusual_keys() {
    let who = sender("gw", 1, 1);
    let mut stored = Stored::new();
    check(&stored.twin);
    // These keys sort before `$metadata`, sort around '/', or need escaping in a pointer.
    let desired = r##"{"!": 1, "#\"": {"x": 2}, "a": {"x": 3, "!": 4}, "a!": 5, "a~": {"k": [3]}, "a0": 7, "zz": {}, "ü": "é\n"}"##;
    stored.put(r##"{"shelf": {"row": 4}, "#!": [1.5, null]}"##, desired).answer.unwrap();
    check(&stored.twin);
    stored.attach(&who, 0).unwrap();
    check(&stored.twin);
    let slash = Op::Set { path: Path::from_keys(["a/", "b"]), value: 2.5.into() };
    let ops = vec![set("/!", 1.0), set("/a/x", 4), set("/a~0/k", json("[3.0]")), set("/zz/in", 1), slash.clone()];
    stored.report(&who, 1, ops).unwrap();
    check(&stored.twin);
    assert_eq!(stored.convergence("/a~0/k"), "applied", "3 is 3.0, in an array too");
    assert_eq!(stored.convergence("/zz"), "applied");
    stored.patch("/a~1", ChangeKind::Replace(json(r#"{"b": 2.5, "c": 1}"#))).answer.unwrap();
    check(&stored.twin);
    let body = StateBody::DesiredRejected { path: path("/a"), version: Version::new(1), reason: "too \"dim\"".into() };
    stored.state(&who, 2, 2, body).answer.unwrap();
    check(&stored.twin);
    assert_eq!(stored.convergence("/a/x"), "rejected");
    stored.state(&who, 3, 3, StateBody::DesiredApplied(Version::new(2))).answer.unwrap();
    check(&stored.twin);
    for note in [DeviceNote::Model("dtmi:store:Label;1".to_owned()), DeviceNote::StatusReason("sold".to_owned())] {
        stored.step(TwinCommand::Note(note)).answer.unwrap();
        check(&stored.twin);
    }
}

#[test]
fn the_view_command_is_read_only() {
    let mut stored = Stored::registered();
    let step = stored.step(TwinCommand::View { audience: ViewAudience::BackOffice });
    assert!(step.changed.is_empty() && step.events.is_empty());
    let Ok(CommandAnswer::View { view, last_activity }) = step.answer else { panic!("no view: {:?}", step.answer) };
    assert_eq!(view, stored.twin.view(&ViewAudience::BackOffice).unwrap());
    assert_eq!(last_activity, stored.document().last_activity);
    assert!(TwinCommand::View { audience: ViewAudience::BackOffice }.is_read());
}

fn read_all(view: &TwinView) {
    let _ = (view.version(), view.convergence(), view.office(), view.reported(), view.desired());
    let _ = (view.reported_section(), view.desired_section(), view.reported_value(&path("/a/b")));
    let _ = view.open().and_then(|view| view.availability());
    let out = &mut Vec::new();
    let _ = (view.write_tags_json(out), view.write_desired_json(out));
    let _ = (view.write_reported_json(out), view.write_convergence_json(out));
    let _ = (view.write_plain_desired_json(out), view.write_plain_reported_json(out));
}

#[test]
fn truncated_views_give_errors_and_corrupted_views_do_not_panic() {
    let who = sender("gw", 1, 1);
    let mut stored = Stored::new();
    stored.put(r#"{"a": [1]}"#, r#"{"a": {"b": "text"}, "c": [1, {"d": 2.5}]}"#).answer.unwrap();
    stored.attach(&who, 0).unwrap();
    stored.report(&who, 1, vec![set("/a/b", "other"), set("/c", 1.5)]).unwrap();
    let whole = stored.twin.view(&ViewAudience::BackOffice).unwrap().packed().to_vec();
    for length in 0..whole.len() {
        let cut = TwinView::new(Bytes::copy_from_slice(&whole[..length]));
        let has_availability = cut.open().and_then(|view| view.availability()).is_ok();
        assert!(
            cut.reported().is_err() || cut.write_tags_json(&mut Vec::new()).is_err() || !has_availability,
            "{length}"
        );
        read_all(&cut);
    }
    for at in 0..whole.len() {
        for byte in [0, 0x7f, 0x80, 0x8f, 0x9f, 0xc0, 0xc1, 0xc6, 0xcb, 0xdb, 0xdd, 0xdf, 0xff] {
            let mut bytes = whole.clone();
            bytes[at] = byte;
            read_all(&TwinView::new(bytes.into()));
        }
    }
}

#[test]
fn a_deeply_nested_view_is_refused_without_stack_overflow() {
    let stored = Stored::registered();
    let whole = stored.twin.view(&ViewAudience::Site(SiteId::new("store-1").unwrap())).unwrap().packed().to_vec();
    // Replace `reported` with a deeply nested section. It is the view's last field before the final nil, and has a
    // 4-byte length prefix.
    let section = [&[0x93, 1, 1][..], &[0x82, 0xa1, b'$', 0, 0xa1, b'a'].repeat(100_000), &[0x92, 0, 1]].concat();
    let old =
        rmp_serde::to_vec(&stored.twin.view(&ViewAudience::BackOffice).unwrap().reported_section().unwrap()).unwrap();
    let mut bytes = whole[..whole.len() - 1 - old.len() - 4].to_vec();
    bytes.extend_from_slice(&(section.len() as u32).to_be_bytes());
    bytes.extend_from_slice(&section);
    bytes.push(0xc0);
    let view = TwinView::new(bytes.into());
    assert_eq!(view.reported(), Err(ViewError::Nesting));
    assert_eq!(view.write_reported_json(&mut Vec::new()), Err(ViewError::Nesting));
    assert_matches!(view.reported_section(), Err(ViewError::Record(_)));
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
        read_all(&TwinView::new(bytes.into()));
    }
}
