//! A sink that was notified of an alarm is also notified when that alarm ends.

use twin_automation::{
    Alarm, AlarmAction, AlarmSelector, AlarmSource, DefinitionKind, Definitions, Item, ItemContent, TwinFields,
    TwinRequest,
};
use twin_core::alarm::Severity;
use twin_core::command::{Precondition, TwinCommand};
use twin_core::numbers::WallTime;

use crate::fridge::Fridge;

const WARM: &str = r#"{"when": "properties.reported.temperature > 8", "alarm": {}}"#;
const FOR_FRIDGES: &str = r#"{"format": "webhook", "where": "tags.kind = 'fridge'"}"#;

/// A fridge with an open alarm and a single sink, named `all`, whose definition is `sink`.
fn warm_fridge(sink: &str) -> Fridge {
    let mut fridge = Fridge::with_rule(WARM);
    fridge.define(DefinitionKind::Sink, "all", sink);
    fridge.report(9);
    fridge
}

fn retag(fridge: &mut Fridge) {
    fridge.patch(r#"{"kind": "spare"}"#, "{}").unwrap();
}

fn acknowledge(fridge: &mut Fridge) {
    let selector = AlarmSelector { name: "warm".to_owned(), source: None, number: None };
    fridge
        .ask(TwinRequest::Alarm {
            action: AlarmAction::Acknowledge,
            selector,
            by: "admin".to_owned(),
            text: String::new(),
        })
        .unwrap();
}

#[test]
fn a_sink_that_no_longer_selects_an_alarm_gets_its_end_and_no_later_alarm() {
    let edits = [
        r#"{"format": "webhook", "where": "tags.kind = 'oven'"}"#,
        r#"{"format": "webhook", "send": ["event"]}"#,
        r#"{"format": "webhook", "readings": ["properties.reported.door"]}"#,
    ];
    for edit in edits.map(Some).into_iter().chain([None]) {
        let mut fridge = warm_fridge(FOR_FRIDGES);
        match edit {
            Some(sink) => drop(fridge.define(DefinitionKind::Sink, "all", sink)),
            None => retag(&mut fridge),
        }
        acknowledge(&mut fridge);
        fridge.report(4);
        fridge.report(9);
        assert_eq!(fridge.sent(), ["0: warm opened", "0: warm acknowledged", "0: warm cleared"], "{edit:?}");
    }
}

#[test]
fn a_retagged_twins_deletion_is_sent_as_a_clearing() {
    let mut fridge = warm_fridge(FOR_FRIDGES);
    retag(&mut fridge);
    fridge.turn(TwinCommand::Delete { precondition: Precondition::None }).unwrap();
    assert_eq!(fridge.sent(), ["0: warm opened", "0: warm cleared"]);
}

#[test]
fn a_sink_that_learns_of_an_alarm_late_gets_its_end() {
    let mut fridge = warm_fridge(r#"{"format": "webhook", "send": ["event"]}"#);
    fridge.define(DefinitionKind::Sink, "all", FOR_FRIDGES);
    acknowledge(&mut fridge);
    retag(&mut fridge);
    fridge.report(4);
    assert_eq!(fridge.sent(), ["0: warm acknowledged", "0: warm cleared"]);
}

#[test]
fn a_sites_own_alarms_go_to_every_sink_that_its_id_does_not_rule_out() {
    for (condition, is_selected) in [("site = 'store-17'", true), ("site = 'hq'", false), ("tags.kind = 'oven'", true)]
    {
        let mut fridge = Fridge::new();
        let sink = format!(r#"{{"format": "webhook", "where": "{condition}"}}"#);
        let number = fridge.define(DefinitionKind::Sink, "all", &sink);
        let definitions = Definitions::compile(&fridge.set).unwrap();
        assert_eq!(definitions.sink(number).unwrap().selects(TwinFields::Site("store-17")), is_selected, "{condition}");
    }
}

#[test]
fn alarms_items_and_targets_without_their_optional_fields_are_read() {
    /// Removes the last field, which is empty, from an encoded record.
    fn without_last<T: serde::Serialize + serde::de::DeserializeOwned>(record: &T) -> T {
        let mut bytes = rmp_serde::to_vec(record).unwrap();
        // A MessagePack array of 16 or more elements has its length in the two bytes after its marker.
        let length_at = if bytes[0] == 0xdc { 2 } else { 0 };
        bytes[length_at] -= 1;
        bytes.pop();
        rmp_serde::from_slice(&bytes).unwrap()
    }
    let alarm = Alarm::new(1, AlarmSource::Rule, "warm".to_owned(), Severity::Major, WallTime::new(1));
    assert_eq!(without_last(&alarm), alarm);
    let item = Item::new(None, WallTime::new(1), ItemContent::Test);
    assert_eq!(without_last(&item), item);
    let target = rmp_serde::to_vec(&("http://a", "http://a/b", None::<String>, "whsec_AAAA")).unwrap();
    assert!(rmp_serde::from_slice::<twin_automation::SinkTarget>(&target).unwrap().former_secrets.is_empty());
}
