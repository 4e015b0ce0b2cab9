//! The lapses of binding limits, which coverage finds regardless of the rules.

use twin_automation::{CoveragePair, DefinitionKind, DeviceLink, Lapse, LapseCause, Side};
use twin_core::availability::AvailabilityState;

use crate::coverage::Case;
use crate::fridge::Fridge;

const HOUR_S: u64 = 3600;
const HOUR_MS: u64 = 1000 * HOUR_S;
const COLD: &str = r#""unit": "°C", "decimals": 1, "max": 8, "maxTag": "limit", "limitRange": [2, 10]"#;

fn unwatched(members: &str) -> Case {
    let mut fridge = Fridge::with_limit(members);
    fridge.report(4);
    Case::of(fridge)
}

fn watched(members: &str) -> Case {
    unwatched(&format!(r#"{COLD}, "watch": true{members}"#))
}

/// A fridge with an explicit rule instead of a watch. The parameter `when` is a comparison such as `> 8`, which the
/// rule applies to the temperature.
fn guarded(when: &str, members: &str) -> Case {
    let mut case = unwatched(COLD);
    let rule =
        format!(r#"{{"when": "properties.reported.temperature {when}", "alarm": {{"severity": "major"}}{members}}}"#);
    case.fridge.define(DefinitionKind::Rule, "warm", &rule);
    case
}

impl Case {
    /// The lapse cause of one side of the limit, or `watched`; `None` if that side is not binding.
    fn limit(&self, side: Side) -> Option<&'static str> {
        let pair = self.pairs().into_iter().find(|pair| pair.limit.as_ref().is_some_and(|limit| limit.side == side))?;
        Some(pair.cause().map_or("watched", LapseCause::name))
    }

    fn maximum(&self) -> &'static str {
        self.limit(Side::Max).unwrap()
    }

    fn lapse(&self) -> Lapse {
        self.pairs().into_iter().filter(|pair| pair.limit.is_some()).find_map(|pair| pair.lapse).unwrap()
    }
}

#[test]
fn a_limit_without_a_watch_binds_only_for_chilled_or_frozen_goods() {
    for unit in ["°C", "℃", "C", "deg C", "degC", "Cel", "º c", "degrees Celsius", "Grad Celsius"] {
        assert_eq!(unwatched(&format!(r#""unit": "{unit}", "max": 8"#)).maximum(), "unguarded", "{unit}");
    }
    assert_eq!(unwatched(r#""unit": "°F", "max": 46"#).maximum(), "unguarded");

    for displayed in [
        r#""unit": "°C", "max": 24"#,
        r#""unit": "°F", "max": 60"#,
        r#""unit": "V", "max": 4.2"#,
        r#""max": 8"#,
        r#""unit": "°C", "max": 8, "absolute": true"#,
        r#""unit": "°C", "max": 8, "watch": false"#,
    ] {
        assert_eq!(unwatched(displayed).pairs(), [], "{displayed}");
    }
    assert_eq!(unwatched(r#""unit": "V", "max": 4.2, "watch": true"#).maximum(), "watched");
}

#[test]
fn a_rule_guards_a_limit_only_if_it_would_open_just_beyond_it_and_in_time() {
    for (when, members) in
        [("> 8", ""), (">= 8.1", ""), ("> 8", r#", "for": "2h""#), ("> 8 AND properties.reported.door = false", "")]
    {
        assert_eq!(guarded(when, members).maximum(), "watched", "{when}{members}");
    }
    for (when, members) in [("> 8.1", ""), ("> 80", ""), ("< 0", ""), ("> 8", r#", "for": "15h""#)] {
        assert_eq!(guarded(when, members).maximum(), "unguarded", "{when}{members}");
    }
}

#[test]
fn the_twins_own_limit_must_be_guarded() {
    let mut case = guarded("> 8", "");
    case.fridge.retag(r#"{"limit": 5}"#);
    assert_eq!(case.maximum(), "unguarded");
}

#[test]
fn a_missing_route_is_one_cause_for_the_rule_and_its_limit() {
    let case = Case { route_fault: Some("no policy"), ..watched("") };
    let causes: Vec<_> = case.pairs().iter().filter_map(CoveragePair::cause).collect();
    assert_eq!(causes, [LapseCause::Unrouted; 2]);
}

#[test]
fn a_limit_tag_that_is_not_a_number_or_too_loose_is_unreadable() {
    let mut case = watched("");
    for (tag, expected) in
        [(r#""8""#, "unreadable"), ("80", "unreadable"), ("10", "watched"), ("-5", "watched"), ("null", "watched")]
    {
        case.fridge.retag(&format!(r#"{{"limit": {tag}}}"#));
        assert_eq!(case.maximum(), expected, "{tag}");
    }

    let only_tag = unwatched(r#""unit": "°C", "maxTag": "limit", "watch": true"#);
    assert_eq!(only_tag.lapse().reason, "tags.limit is missing");
}

#[test]
fn a_value_is_silent_after_its_max_age_although_the_device_is_heard() {
    let mut case = watched("");
    case.fridge.wait(2 * HOUR_S);
    case.fridge.report_aged(r#"{"battery": 90}"#, 0);
    assert_eq!(case.maximum(), "watched");

    case.fridge.wait(301);
    assert_eq!((case.maximum(), case.lapse().delay_ms), ("silent", Some(75 * 60_000)));

    // A report of an unchanged value confirms it, but an old report does not.
    case.fridge.report_aged(r#"{"temperature": 4}"#, 3 * 3600);
    assert_eq!(case.maximum(), "silent");
    case.fridge.report(4);
    assert_eq!(case.maximum(), "watched");
}

#[test]
fn a_template_sets_its_own_max_age_or_none() {
    let mut daily = watched(r#", "maxAge": "26h""#);
    daily.fridge.wait(26 * HOUR_S);
    assert_eq!(daily.maximum(), "watched");
    daily.fridge.wait(HOUR_S);
    assert_eq!((daily.maximum(), daily.lapse().delay_ms), ("silent", Some(26 * HOUR_MS)));

    let mut unlimited = watched(r#", "maxAge": "none""#);
    unlimited.fridge.wait(100 * HOUR_S);
    assert_eq!(unlimited.maximum(), "watched");
}

#[test]
fn without_a_kept_series_the_last_heard_time_is_used_with_a_warning() {
    let mut case = Case { unheard_ms: Some(3 * HOUR_MS), ..guarded("> 8", "") };
    assert_eq!(case.maximum(), "silent");

    case.availability.state = Some(AvailabilityState::Polled);
    assert_eq!(case.maximum(), "watched");
    let warnings = case.pairs().pop().unwrap().limit.unwrap().warnings;
    assert!(warnings[0].starts_with("no series with `keep`"), "{warnings:?}");
}

#[test]
fn an_implausible_reading_is_unknown() {
    let mut case = watched("");
    for reading in [-127, 85] {
        case.fridge.report(reading);
        assert_eq!(case.lapse().reason, format!("temperature is unknown: {reading} is not plausible"));
    }
}

#[test]
fn a_warm_fridge_is_outside_unless_a_rule_has_opened_or_is_about_to() {
    let mut case = watched("");
    case.fridge.report(12);
    assert_eq!(case.maximum(), "watched");
    case.fridge.wait(900);
    assert_eq!((case.maximum(), case.fridge.open_alarms().len()), ("watched", 1));

    for when in ["> 8 AND properties.reported.defrost = false", "> 8 AND properties.reported.temperature < 11"] {
        let mut case = guarded(when, "");
        case.fridge.report_aged(r#"{"temperature": 12, "defrost": true}"#, 0);
        assert_eq!((case.maximum(), case.lapse().delay_ms), ("outside", None), "{when}");
    }
}

#[test]
fn a_delay_that_a_door_can_restart_does_not_postpone_the_backstop() {
    let mut case = guarded("> 8 AND properties.reported.door = false", r#", "for": "30m""#);
    case.fridge.report_aged(r#"{"temperature": 20, "door": false}"#, 0);
    assert_eq!(case.maximum(), "outside");
    case.fridge.wait(1800);
    assert_eq!(case.maximum(), "watched");
}

#[test]
fn a_template_that_loosens_the_limit_of_another_templates_watch_is_named() {
    let mut case = watched("");
    case.fridge.define(DefinitionKind::Template, "all", r#"{"properties": {"temperature": {"max": 30}}}"#);
    let warnings = case.pairs().into_iter().find_map(|pair| pair.limit).unwrap().warnings;
    assert_eq!(warnings, ["template all comes first by name, and loosens the maximum of temperature"]);
}

#[test]
fn outside_never_alarms_for_an_unguarded_minimum_or_outside_the_guards_hours() {
    let mut frosty = guarded("> 8", "");
    frosty.fridge.describe(&format!(r#"{COLD}, "min": 0"#));
    assert_eq!(frosty.limit(Side::Min), Some("watched"));
    frosty.fridge.report(-3);
    assert_eq!((frosty.limit(Side::Min), frosty.lapse().delay_ms), (Some("outside"), Some(Lapse::NEVER)));

    // The clock shows 08:00.
    let mut at_night = guarded("> 8", r#", "during": {"from": "22:00", "to": "06:00"}"#);
    at_night.fridge.set_zone(0, 0, 0);
    at_night.fridge.report(12);
    assert_eq!((at_night.maximum(), at_night.lapse().delay_ms), ("outside", Some(Lapse::NEVER)));
}

#[test]
fn a_new_twin_may_be_pending_for_longer_the_less_is_known_of_it() {
    let mut case = Case { unheard_ms: None, ..Case::of(Fridge::with_limit(&format!(r#"{COLD}, "watch": true"#))) };
    assert_eq!((case.maximum(), case.lapse().delay_ms), ("pending", Some(14 * 24 * HOUR_MS)));

    case.fridge.retag(r#"{"lastApplied": {"row": true}}"#);
    assert_eq!(case.lapse().delay_ms, Some(25 * HOUR_MS));

    case.unheard_ms = Some(0);
    assert_eq!((case.maximum(), case.lapse().delay_ms), ("pending", Some(2 * HOUR_MS)));
}

#[test]
fn a_listed_device_whose_name_fits_no_template_is_unguarded() {
    let mut case = watched("");
    let template = r#"{"id": "frigde-*", "properties": {"temperature": {"max": 8, "watch": true}}}"#;
    case.fridge.define(DefinitionKind::Template, "fridge", template);
    assert_eq!(case.maximum(), "unguarded", "the twin remembers its limit");
    case.fridge.retag(r#"{"title": "Spare"}"#);
    assert_eq!(case.pairs(), []);

    case.fridge.retag(r#"{"lastApplied": {"row": true}}"#);
    assert_eq!(case.maximum(), "unguarded");

    case.fridge.define(DefinitionKind::Template, "room", r#"{"id": "fridge-*"}"#);
    assert_eq!(case.pairs(), []);
}

#[test]
fn a_removed_row_is_watched_only_while_its_readings_arrive() {
    let mut case = Case { link: DeviceLink::Abandoned, ..watched("") };
    assert_eq!(case.maximum(), "unserved");
    case.fridge.retag(r#"{"lastApplied": {"removed": "fridge-2"}}"#);
    assert_eq!(case.maximum(), "unserved", "a replacement inherits the tag");
    case.fridge.retag(r#"{"lastApplied": {"removed": "fridge-3"}}"#);
    assert_eq!(case.pairs(), []);

    case.link = DeviceLink::Offline;
    assert_eq!(case.pairs(), []);

    case.link = DeviceLink::Served;
    case.fridge.report(4);
    assert_ne!(case.pairs(), []);
}

#[test]
fn a_disabled_device_is_unserved() {
    assert_eq!(Case { link: DeviceLink::Disabled, ..watched("") }.maximum(), "unserved");
}
