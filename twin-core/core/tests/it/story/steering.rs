//! Tests of the back office's writes, and of the device's convergence on them.

use std::assert_matches;

use twin_core::command::{ChangeKind, CommandAnswer, Precondition, SectionChange, StateBody, TwinCommand};
use twin_core::event::TwinEventKind;
use twin_core::ids::SiteId;
use twin_core::numbers::Version;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::rows::RowKind;
use twin_core::view::ViewAudience;

use super::{Stored, gateway, json, path, sender, set};

#[test]
fn a_desired_property_goes_from_pending_to_delivered_to_applied() {
    let mut twin = Stored::registered();
    let bs1 = sender("bs1", 1, 1);
    twin.attach(&bs1, 0).unwrap();
    let step = twin.patch("", ChangeKind::Merge(json(r#"{"price": 5, "led": {"on": true}, "empty": {}}"#)));
    assert_matches!(
        &step.events[0].kind,
        TwinEventKind::Desired { version, gateway: Some(to), .. } if version.get() == 2 && *to == gateway("bs1")
    );
    assert_eq!(step.changed.iter().collect::<Vec<_>>(), [RowKind::Desired]);
    assert_eq!(twin.convergence("/price"), "pending");
    let delivered = |version: u64, name: &str| TwinCommand::DesiredDelivered {
        gateway: gateway(name),
        version: Version::new(version),
    };
    assert_eq!(twin.step(delivered(2, "bs9")).answer, Err(Refusal::NotAttached));
    assert_eq!(twin.step(delivered(99, "bs1")).events[0].kind, TwinEventKind::Delivered { version: Version::new(2) });
    assert_eq!(twin.step(delivered(1, "bs1")).answer, Ok(CommandAnswer::Duplicate));
    assert_eq!(twin.convergence("/price"), "delivered");
    // A property is applied once the device reports the same value at the same path.
    twin.report(&bs1, 1, vec![set("/price", 5.0), set("/empty/inside", 1)]).unwrap();
    assert_eq!(twin.convergence("/price"), "applied");
    assert_eq!(twin.convergence("/empty"), "applied");
    assert_eq!(twin.convergence("/led/on"), "delivered");
    // A property is also applied once the device acknowledges its version.
    let step = twin.state(&bs1, 2, 2, StateBody::DesiredApplied(Version::new(2)));
    assert_eq!(step.events[0].kind, TwinEventKind::Applied { version: Version::new(2) });
    assert_eq!(twin.convergence("/led/on"), "applied");
    twin.patch("/price", ChangeKind::Replace(6.into())).answer.unwrap();
    assert_eq!(twin.convergence("/price"), "pending");
    assert_eq!(twin.convergence("/led/on"), "applied");
    let progress = twin.twin.progress().unwrap();
    assert_eq!(progress.state_of(&path("/price"), Version::new(2)).name(), "superseded");
    assert_eq!(progress.state_of(&path("/price"), Version::new(3)).name(), "pending");
    assert_eq!(progress.state_of(&path("/gone"), Version::new(1)).name(), "superseded");
}

#[test]
fn device_subscriptions_are_stored_in_the_twin() {
    let mut twin = Stored::registered();
    twin.attach(&sender("bs1", 1, 1), 0).unwrap();
    let listens = |listens: u32, name: &str| TwinCommand::Listens { gateway: gateway(name), listens };
    assert_eq!(twin.step(listens(5, "bs9")).answer, Err(Refusal::NotAttached));
    let step = twin.step(listens(5, "bs1"));
    assert_eq!((step.changed.iter().collect::<Vec<_>>(), step.events.len()), (vec![RowKind::Head], 0));
    assert_eq!(twin.step(listens(5, "bs1")).answer, Ok(CommandAnswer::Duplicate));
    let Ok(CommandAnswer::View { view, .. }) =
        twin.step(TwinCommand::View { audience: ViewAudience::BackOffice }).answer
    else {
        panic!("no view")
    };
    assert_eq!(view.office().unwrap().unwrap().listens, 5);
}

#[test]
fn a_rejection_survives_acknowledgements_until_the_value_is_changed_or_reported() {
    let mut twin = Stored::registered();
    let bs1 = sender("bs1", 1, 1);
    twin.attach(&bs1, 0).unwrap();
    twin.patch("", ChangeKind::Merge(json(r#"{"price": -5, "name": "x"}"#))).answer.unwrap();
    let reject = |version: u64| StateBody::DesiredRejected {
        path: path("/price"),
        version: Version::new(version),
        reason: "negative".into(),
    };
    let step = twin.state(&bs1, 1, 1, reject(2));
    assert_matches!(&step.events[0].kind, TwinEventKind::Rejected { reason, .. } if reason == "negative");
    assert_eq!(
        twin.document().convergence,
        json(
            r#"{"/price": {"state": "rejected", "version": 2, "reason": "negative"}, "/name": {"state": "delivered", "version": 2}}"#,
        )
    );
    twin.state(&bs1, 2, 2, StateBody::DesiredApplied(Version::new(2))).answer.unwrap();
    assert_eq!((twin.convergence("/price"), twin.convergence("/name")), ("rejected".into(), "applied".into()));
    twin.patch("", ChangeKind::Merge(json(r#"{"price": 5}"#))).answer.unwrap();
    assert_eq!(twin.convergence("/price"), "pending");
    // Rejecting a value that has since been overwritten has no effect, apart from consuming the message's sequence
    // number.
    let step = twin.state(&bs1, 3, 3, reject(2));
    assert_eq!((step.answer, step.events.len()), (Ok(CommandAnswer::Done), 0));
    assert_eq!(twin.convergence("/price"), "pending");
    twin.state(&bs1, 4, 4, reject(3)).answer.unwrap();
    assert_eq!(twin.convergence("/price"), "rejected");
    twin.report(&bs1, 5, vec![set("/price", 5)]).unwrap();
    assert_eq!(twin.convergence("/price"), "applied");
    let long = StateBody::DesiredRejected { path: path("/price"), version: Version::new(3), reason: "r".repeat(2000) };
    assert_matches!(twin.state(&bs1, 6, 6, long).answer, Err(Refusal::TooLarge { .. }));
}

#[test]
fn preconditions_compare_the_steering_etag() {
    let mut twin = Stored::new();
    let steer = |etag: &str| TwinCommand::Steer {
        tags: Some(SectionChange { at: Path::root(), kind: ChangeKind::Merge(json(r#"{"a": 1}"#)) }),
        desired: None,
        precondition: Precondition::AnyOf(vec![etag.into(), "x".into()]),
    };
    assert_matches!(twin.step(steer("1-1-1")).answer, Err(Refusal::PreconditionFailed { .. }));
    let delete = |precondition| TwinCommand::Delete { precondition };
    assert_matches!(twin.step(delete(Precondition::Exists)).answer, Err(Refusal::PreconditionFailed { .. }));
    assert_matches!(twin.step(delete(Precondition::None)).answer, Err(Refusal::NotFound { .. }));
    let put =
        |precondition| TwinCommand::Put { site: None, tags: Some(json("{}")), desired: Some(json("{}")), precondition };
    assert_matches!(twin.step(put(Precondition::Exists)).answer, Err(Refusal::PreconditionFailed { .. }));
    assert!(twin.step(put(Precondition::Absent)).answer.is_ok());
    assert_matches!(twin.step(put(Precondition::Absent)).answer, Err(Refusal::PreconditionFailed { .. }));
    assert_eq!(twin.document().site, SiteId::default_site());
    assert!(twin.step(steer("1-1-1")).answer.is_ok());
    assert_eq!(twin.document().steering_etag, "1-2-1");
    assert_matches!(
        twin.step(steer("1-1-1")).answer,
        Err(Refusal::PreconditionFailed { message }) if message.contains("the etag is \"1-2-1\": get the twin again")
    );
    assert_matches!(
        twin.step(delete(Precondition::AnyOf(vec!["1-1-1".into()]))).answer,
        Err(Refusal::PreconditionFailed { .. })
    );
    assert!(twin.step(delete(Precondition::AnyOf(vec!["1-2-1".into()]))).answer.is_ok());
}

#[test]
fn last_served_by_matches_only_the_last_gateway() {
    let delete = |name| TwinCommand::Delete { precondition: Precondition::LastServedBy(gateway(name)) };
    let mut twin = Stored::registered();
    assert_matches!(twin.step(delete("bs1")).answer, Err(Refusal::PreconditionFailed { .. }), "none ever did");
    let first = twin.attach(&sender("bs1", 1, 1), 0).unwrap();
    twin.attach(&sender("bs2", 1, 1), first).unwrap();
    assert_matches!(twin.step(delete("bs1")).answer, Err(Refusal::PreconditionFailed { .. }), "it moved on");
    assert!(twin.step(delete("bs2")).answer.is_ok());
}

#[test]
fn steer_briefly_has_the_same_effect_as_steer() {
    let (mut long, mut brief) = (Stored::registered(), Stored::registered());
    let change = |text: &str| Some(SectionChange { at: Path::root(), kind: ChangeKind::Merge(json(text)) });
    for (tags, desired, etag) in [
        (Some(r#"{"a": 1}"#), Some(r#"{"p": 3}"#), None),
        (None, Some(r#"{"p": 3}"#), None),
        (None, Some(r#"{"p": null, "q": {"r": [1]}}"#), Some("1-2-2")),
        (Some(r#"{"a": 2}"#), Some(r#"{"bad.key": 3}"#), None),
        (None, None, Some("1-9-9")),
    ] {
        let precondition = etag.map_or(Precondition::None, |etag| Precondition::AnyOf(vec![etag.to_owned()]));
        let (tags, desired) = (tags.and_then(change), desired.and_then(change));
        let told = brief.step(TwinCommand::SteerBriefly {
            tags: tags.clone(),
            desired: desired.clone(),
            precondition: precondition.clone(),
        });
        let whole = long.step(TwinCommand::Steer { tags, desired, precondition });
        assert_eq!((told.changed, &told.events), (whole.changed, &whole.events));
        assert_eq!(brief.twin, long.twin);
        let whole = whole.answer.map(|answer| match answer {
            CommandAnswer::Document { document, created: false } => CommandAnswer::Steered {
                created: false,
                version: document.version,
                desired_version: document.desired_version,
                steering_etag: document.steering_etag,
            },
            other => panic!("{other:?}"),
        });
        assert_eq!(told.answer, whole);
    }
}

#[test]
fn put_briefly_has_the_same_effect_as_put() {
    let (mut long, mut brief) = (Stored::new(), Stored::new());
    let no_condition = || Precondition::None;
    for (site, tags, desired) in [
        (Some("store-1"), r#"{"a": 1}"#, r#"{"p": 3}"#),
        (None, r#"{"a": 1}"#, r#"{"p": 3}"#),
        (Some("store-1"), "{}", r#"{"q": 4}"#),
        (Some("store-2"), "{}", "{}"),
        (None, r#"{"bad.key": 1}"#, "{}"),
    ] {
        let site = site.map(|site| SiteId::new(site).unwrap());
        let (tags, desired) = (json(tags), json(desired));
        let (tags_again, desired_again, site_again) = (tags.clone(), desired.clone(), site.clone());
        let told = brief.step(TwinCommand::PutBriefly {
            site,
            tags: Some(tags),
            desired: Some(desired),
            precondition: no_condition(),
            credentials: None,
        });
        let (site, tags, desired) = (site_again, tags_again, desired_again);
        let whole = long.step(TwinCommand::put(site, tags, desired));
        assert_eq!((told.changed, &told.events), (whole.changed, &whole.events));
        assert_eq!(brief.twin, long.twin);
        let whole = whole.answer.map(|answer| match answer {
            CommandAnswer::Document { document, created } => CommandAnswer::Steered {
                created,
                version: document.version,
                desired_version: document.desired_version,
                steering_etag: document.steering_etag,
            },
            other => panic!("{other:?}"),
        });
        assert_eq!(told.answer, whole);
    }
}

#[test]
fn put_briefly_leaves_omitted_sections_unchanged() {
    let mut twin = Stored::new();
    let mut put = |tags: Option<&str>, desired: Option<&str>| {
        let (tags, desired) = (tags.map(json), desired.map(json));
        let step = twin.step(TwinCommand::PutBriefly {
            site: None,
            tags,
            desired,
            precondition: Precondition::None,
            credentials: None,
        });
        assert!(step.answer.is_ok(), "{:?}", step.answer);
        let document = twin.twin.document().unwrap();
        [document.tags, document.desired].map(|section| {
            let names = section.as_object().unwrap().keys().filter(|name| !name.starts_with('$'));
            names.map(ToString::to_string).collect::<String>()
        })
    };
    assert_eq!(put(None, Some(r#"{"p":1}"#)), ["", "p"], "a new twin");
    assert_eq!(put(Some(r#"{"a":1}"#), None), ["a", "p"]);
    assert_eq!(put(None, Some("{}")), ["a", ""]);
    assert_eq!(put(None, None), ["a", ""]);
}

#[test]
fn a_put_with_one_bad_section_changes_neither() {
    let mut twin = Stored::registered();
    let before = twin.twin.clone();
    assert_matches!(twin.put(r#"{"a": 1}"#, r#"{"b.c": 1}"#).answer, Err(Refusal::Rule(_)));
    assert_matches!(twin.put(r#"{"a.": 1}"#, r#"{"b": 1}"#).answer, Err(Refusal::Rule(_)));
    assert_matches!(twin.put("[]", "{}").answer, Err(Refusal::Rule(_)));
    assert_eq!(twin.twin, before);
    let mut absent = Stored::new();
    assert!(absent.put("{}", r#"{"b.c": 1}"#).answer.is_err());
    assert!(!absent.twin.exists());
}

#[test]
fn putting_back_the_current_document_changes_nothing() {
    let mut twin = Stored::new();
    twin.put(r#"{"t": 1}"#, r#"{"a": {"b": 1, "gone": null}, "c": [null, {"d": null}]}"#).answer.unwrap();
    let document = twin.document();
    let step = twin.step(TwinCommand::put(None, document.tags, document.desired));
    assert_matches!(step.answer, Ok(CommandAnswer::Document { created: false, .. }));
    assert!(step.changed.is_empty() && step.events.is_empty());
    assert_eq!(twin.document().steering_etag, "1-1-1");
}

#[test]
fn rejecting_an_object_rejects_each_property_until_it_changes() {
    let mut twin = Stored::registered();
    let bs1 = sender("bs1", 1, 1);
    twin.attach(&bs1, 0).unwrap();
    twin.patch("", ChangeKind::Merge(json(r#"{"wifi": {"channel": 1, "power": 9}}"#))).answer.unwrap();
    let rejected =
        StateBody::DesiredRejected { path: path("/wifi"), version: Version::new(2), reason: "no radio".into() };
    twin.state(&bs1, 1, 1, rejected).answer.unwrap();
    assert_eq!(
        (twin.convergence("/wifi/channel"), twin.convergence("/wifi/power")),
        ("rejected".into(), "rejected".into())
    );
    twin.patch("/wifi/channel", ChangeKind::Replace(6.into())).answer.unwrap();
    assert_eq!(
        (twin.convergence("/wifi/channel"), twin.convergence("/wifi/power")),
        ("pending".into(), "rejected".into())
    );
    // Once all of the rejected properties have been changed, the rejection is dropped.
    let step = twin.patch("/wifi/power", ChangeKind::Remove);
    assert!(step.changed.contains(RowKind::Head));
    assert!(twin.twin.progress().unwrap().rejections.is_empty());
}
