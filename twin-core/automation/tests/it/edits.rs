//! Edits from the store: the conflict table, guards, filters, changes and tokens.

use twin_automation::DefinitionKind;
use twin_automation::limits::{PEOPLES_EDITS_MAX, SYNC_TWINS_MAX};
use twin_automation::store::{BoxRequest, DeviceAnswer, PolicyChange, TokenRefusal};
use twin_core::command::TwinCommand;
use twin_core::fleet_change::{FleetChangeAction, FleetChangeStep};
use twin_core::later_writes::OpenChanges;
use twin_core::numbers::ChangeOrder;

use crate::fridge::{Fridge, json, sender};
use crate::store_box::{StoreBox, TOKEN};

const CHEAP: &str = r#"{"price": 1.49}"#;
const CHEAPER: &str = r#"{"price": 1.29}"#;
const DEAR: &str = r#"{"price": 2.49}"#;

/// Makes edits offline while the cluster patches `tags` and `desired`. Returns the outcomes, and the prices that the
/// label showed.
fn story(edits: &[&str], tags: &str, desired: &str) -> (String, String) {
    let mut store = StoreBox::new(Fridge::new());
    for patch in edits {
        store.edit(patch);
    }
    store.cell.patch(tags, desired).unwrap();
    let outcomes = store.reconnect();
    let is_overruled = outcomes.iter().any(|outcome| outcome != "accepted");
    assert_eq!(store.cell.open_alarms(), if is_overruled { vec!["edit-overruled"] } else { vec![] });
    assert_eq!(store.cell.edits.len(), edits.len(), "each edit is listed once");
    assert!(!store.shown().contains("promotion"));
    (outcomes.join(" "), store.prices.join(" "))
}

#[test]
fn the_conflict_table() {
    for (edits, desired, outcomes, prices) in [
        (vec![CHEAP], "{}", "accepted", "1.99 1.49"),
        (vec![CHEAP], r#"{"fan": true}"#, "accepted", "1.99 1.49"),
        (vec![CHEAP], r#"{"ean": "4002"}"#, "twin-changed", "1.99 1.49 1.99"),
        (vec![CHEAP], CHEAP, "accepted", "1.99 1.49"),
        (vec![CHEAP, CHEAPER], "{}", "accepted accepted", "1.99 1.49 1.29"),
        (vec![CHEAP, CHEAPER], DEAR, "conflict conflict", "1.99 1.49 1.29 2.49"),
        (vec![r#"{"price": 1.49, "promotion": true}"#], DEAR, "conflict", "1.99 1.49 2.49"),
    ] {
        assert_eq!(story(&edits, "{}", desired), (outcomes.to_owned(), prices.to_owned()), "{edits:?} {desired}");
    }
}

#[test]
fn a_label_that_was_reassigned_at_the_same_price_overrules_the_edit() {
    let overruled = ("twin-changed".to_owned(), "1.99 1.49 1.99".to_owned());
    assert_eq!(story(&[CHEAP], r#"{"product": "tea"}"#, "{}"), overruled);
    assert_eq!(story(&[CHEAP], "{}", r#"{"sku": "B"}"#), overruled);

    let mut store = StoreBox::new(Fridge::new());
    store.edit(CHEAP);
    store.cell.patch("{}", r#"{"sku": "B"}"#).unwrap();
    store.pull();
    assert_eq!(store.shown(), store.cell.desired(), "the other product never shows the edited price");
}

#[test]
fn by_default_every_other_property_guards_an_edit_except_contents_and_the_values_of_rules() {
    let outcome = |guards: &str, meanwhile: &dyn Fn(&mut StoreBox)| {
        let mut cell = Fridge::with_rule(r#"{"when": "properties.reported.temperature > 8", "desired": {"light": 1}}"#);
        cell.patch("{}", r#"{"product": {"ean": "4001"}}"#).unwrap();
        let mut store = StoreBox::new(cell);
        store.policy = PolicyChange::parse(&json(guards)).unwrap().apply(store.policy.clone());
        store.sync();

        store.edit(CHEAP);
        meanwhile(&mut store);
        store.pull();
        (store.shown().contains("1.49"), store.reconnect().join(" "))
    };
    let reassign = |store: &mut StoreBox| store.cell.patch("{}", r#"{"product": {"ean": "4002"}}"#).unwrap();
    let image = format!(r#"{{"image": "content/{}"}}"#, "ab".repeat(32));

    assert_eq!(outcome("{}", &reassign), (false, "twin-changed".to_owned()));
    assert_eq!(outcome(r#"{"guards": ["/shelf"]}"#, &reassign), (true, "accepted".to_owned()));
    assert_eq!(outcome("{}", &|store| store.cell.report(12)).1, "accepted");
    assert_eq!(outcome("{}", &|store| store.cell.patch("{}", &image).unwrap()), (true, "accepted".to_owned()));
}

#[test]
fn the_cell_judges_by_the_tokens_and_the_policy_that_it_has_when_the_edit_arrives() {
    let mut store = StoreBox::new(Fridge::new());
    store.edit(CHEAP);
    store.is_token_revoked = true;
    assert_eq!(store.reconnect(), ["token-revoked"]);

    store.edit(CHEAPER);
    store.is_token_revoked = false;
    store.policy.editable.clear();
    assert_eq!(store.reconnect(), ["not-editable"]);
    assert_eq!(store.prices, ["1.99", "1.49", "1.99", "1.29", "1.99"]);
}

#[test]
fn the_box_refuses_bad_edits_and_the_cell_checks_what_needs_tags() {
    let mut cell = Fridge::new();
    cell.patch(r#"{"lowest": 1.4}"#, r#"{"price": 2}"#).unwrap();
    let filter = r#"{"desired": {"properties": {"price": {"minimum": 0}}}, "require": "properties.desired.price >= tags.lowest"}"#;
    cell.define(DefinitionKind::Filter, "label", filter);
    let mut store = StoreBox::new(cell);
    for (patch, reason) in [
        (r#"{"price": -1}"#, "filter"),
        (r#"{"price": "1,49"}"#, "wrong-type"),
        (r#"{"price": {"net": 1}}"#, "wrong-type"),
        (r#"{"sku": "B"}"#, "not-editable"),
        (r#"{"promotion": {"a.b": 1}}"#, "invalid"),
        ("{}", "invalid"),
        ("1.49", "invalid"),
    ] {
        assert_eq!(store.queue(patch, None, None).unwrap_err().reason, reason, "{patch}");
    }
    let long = format!(r#"{{"promotion": "{}"}}"#, "x".repeat(5000));
    assert_eq!(store.queue(&long, None, None).unwrap_err().reason, "too-large");
    store.edit(CHEAPER);
    assert_eq!(store.reconnect(), ["refused"]);

    for cents in 0..PEOPLES_EDITS_MAX {
        store.edit(&format!(r#"{{"price": {cents}}}"#));
    }
    assert_eq!(store.queue(CHEAP, None, None).unwrap_err().reason, "busy");
    for body in [r#"{"editable": [""]}"#, r#"{"guards": ["sku"]}"#, r#"{"offlineFor": "P8D"}"#] {
        assert!(PolicyChange::parse(&json(body)).is_err(), "{body}");
    }
}

#[test]
fn a_later_wave_overwrites_an_offline_edit_but_not_a_live_one() {
    for (is_connected, price) in [(false, "2.49"), (true, "1.49")] {
        let (mut store, order) = (StoreBox::new(Fridge::new()), ChangeOrder::new(1));
        store.site.is_connected = is_connected;
        store.edit(CHEAP);
        store.cell.open_changes = OpenChanges { oldest: Some(order), latest: order };
        assert_eq!(store.reconnect(), ["accepted"]);
        let work = FleetChangeAction::Merge { tags: None, desired: Some(json(DEAR)) };
        let step = FleetChangeStep { change: 1, order: Some(order), site: sender().gateway.site, work };
        store.cell.turn(TwinCommand::FleetStep(Box::new(step))).unwrap();
        assert!(store.cell.desired().contains(price), "{}", store.cell.desired());
    }
}

#[test]
fn an_edit_is_shown_only_once_it_is_saved_and_its_key_makes_it_idempotent() {
    let mut store = StoreBox::new(Fridge::new());
    let seen = Some(store.twin.queue.revision());
    let id = store.queue(CHEAP, Some("k"), seen).unwrap();
    store.twin.queue.refresh(|| json("{}"), store.cell.twin.desired().unwrap().version().get(), false);
    assert!(store.twin.queue.shown().is_none() && store.twin.queue.next().is_none());
    store.save();
    store.kill();
    assert_eq!(store.queue(CHEAPER, None, seen).unwrap_err().reason, "precondition-failed");
    assert_eq!(store.queue(CHEAPER, Some("k"), None).unwrap_err().reason, "key-reused");
    assert_eq!(store.reconnect(), ["accepted"]);
    assert_eq!(store.queue(CHEAP, Some("k"), seen), Ok(id));
}

#[test]
fn an_acknowledgement_waits_until_the_device_has_a_version_of_the_cell() {
    for (cluster, is_sent) in [("{}", true), (DEAR, false)] {
        let mut store = StoreBox::new(Fridge::new());
        store.edit(CHEAP);
        assert_eq!(store.twin.queue.answer(store.twin.queue.revision(), &DeviceAnswer::Applied), None);
        store.cell.patch("{}", cluster).unwrap();
        store.reconnect();
        let version = store.cell.twin.desired().unwrap().version();
        assert_eq!(store.answers, if is_sent { vec![(DeviceAnswer::Applied, version)] } else { vec![] });

        let revision = store.twin.queue.revision();
        store.cell.patch("{}", r#"{"price": 3}"#).unwrap();
        store.pull();
        assert_eq!(store.twin.queue.answer(revision, &DeviceAnswer::Applied), Some(version));
    }
}

#[test]
fn a_token_ends_with_its_lifetime_a_block_or_the_time_without_contact_across_restarts() {
    let mut store = StoreBox::new(Fridge::new());
    assert_eq!(store.site.admit(&[8; 32]), Err(TokenRefusal::Invalid));
    // Each restart counts as ten minutes offline.
    store.site.pass_time(store.policy.offline_for_ms - 600_000);
    assert!(store.site.admit(&TOKEN).is_ok());
    store.save();
    store.kill();
    assert_eq!(store.site.admit(&TOKEN), Err(TokenRefusal::OfflineTooLong));

    assert!(store.site.block("manager", true) && !store.site.block("nobody", true));
    store.sync();
    store.kill();
    assert_eq!(store.site.admit(&TOKEN), Err(TokenRefusal::Invalid));
    store.site.block("manager", false);

    let mut terms = store.site.terms().clone();
    terms.tokens[0].remaining_ms = Some(1000);
    store.site.update(terms, Vec::new());
    assert!(store.site.admit(&TOKEN).is_ok());
    store.site.pass_time(1000);
    assert_eq!(store.site.admit(&TOKEN), Err(TokenRefusal::Invalid));
}

#[test]
fn an_edit_has_up_to_4_kib() {
    let mut store = StoreBox::new(Fridge::new());
    store.edit(&format!(r#"{{"promotion": "{}"}}"#, "x".repeat(1000)));
    let mut edit = store.twin.queue.next().unwrap().clone();
    let room = 4096 - rmp_serde::to_vec(&edit).unwrap().len();
    for (more, is_accepted) in [(room, true), (room + 1, false)] {
        edit.changes[0].to = "x".repeat(1000 + more).as_str().into();
        assert_eq!(edit.check_shape().is_ok(), is_accepted);
    }
}

#[test]
fn a_request_names_a_bounded_number_of_twins() {
    let is_accepted =
        |twins| BoxRequest::decode(&BoxRequest::Presence(vec!["a".parse().unwrap(); twins]).encode()).is_ok();
    assert_eq!([SYNC_TWINS_MAX, SYNC_TWINS_MAX + 1].map(is_accepted), [true, false]);
}

#[test]
fn the_list_of_edits_leaves_out_a_long_value_of_the_cluster() {
    let mut store = StoreBox::new(Fridge::new());
    store.edit(CHEAP);
    store.cell.patch("{}", &format!(r#"{{"price": "{}"}}"#, "x".repeat(1000))).unwrap();
    assert_eq!(store.reconnect(), ["conflict"]);
    assert_eq!(store.cell.edits[0].changes[0].1, "…".into());
}

#[test]
fn a_device_gets_no_update_while_the_version_is_unchanged() {
    let mut store = StoreBox::new(Fridge::new());
    let (desired, version) = store.copy.clone();
    assert_eq!(
        [version, version + 1].map(|version| store.twin.queue.refresh(|| desired.clone(), version, false)),
        [false, true]
    );
}
