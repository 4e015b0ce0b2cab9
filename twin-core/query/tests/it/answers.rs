//! Tests of result rows, grouping and sorting.

use std::collections::BTreeSet;

use twin_query::limits::{ANSWER_BYTES_MAX, GROUPS_MAX};
use twin_query::{ParsedQuery, QueryResultError, ScanScope};

use crate::fleet::{Twin, answer, fleet, json, result_json};

const STORES: &str = r#"
    {"id": "a", "site": "store-1", "convergence": {"/price": "applied"}, "reported": {"battery": 80}}
    {"id": "b", "site": "store-1", "convergence": {"/price": "pending"}, "reported": {"battery": 10.5}}
    {"id": "c", "site": "store-2", "convergence": {"/price": "rejected"}, "reported": {"battery": "low"}}
    {"id": "d", "site": "store-2", "convergence": {"/price": "delivered"}}
    {"id": "e", "site": "store-3", "reported": {"battery": 80.0}}
"#;

#[test]
fn one_query_counts_unapplied_prices_per_site() {
    let late = "SELECT site, COUNT() AS late FROM devices WHERE convergence./price != 'applied' GROUP BY site ORDER BY late DESC";
    assert_eq!(result_json(&fleet(STORES), late), r#"[{"late":2,"site":"store-2"},{"late":1,"site":"store-1"}]"#);
}

#[test]
fn aggregates_are_computed_per_group_and_sorted() {
    let fleet = fleet(STORES);
    for (query, rows) in [
        ("SELECT COUNT() AS n FROM devices", r#"[{"n":5}]"#),
        ("SELECT COUNT() FROM devices WHERE site = 'none'", r#"[{"count":0}]"#),
        ("SELECT COUNT() AS n FROM devices WHERE site = 'none' GROUP BY site", "[]"),
        (
            "SELECT SUM(properties.reported.battery) AS sum, AVG(properties.reported.battery) AS avg, \
             MIN(properties.reported.battery) AS min, MAX(deviceId) AS last FROM devices",
            r#"[{"avg":56.833333333333336,"last":"e","min":10.5,"sum":170.5}]"#,
        ),
        ("SELECT SUM(tags.nothing) FROM devices", "[{}]"),
        (
            "SELECT properties.reported.battery, COUNT() AS n FROM devices GROUP BY properties.reported.battery",
            r#"[{"battery":10.5,"n":1},{"battery":80,"n":2},{"battery":"low","n":1},{"n":1}]"#,
        ),
        (
            "SELECT site FROM devices GROUP BY site ORDER BY site DESC",
            r#"[{"site":"store-3"},{"site":"store-2"},{"site":"store-1"}]"#,
        ),
        ("SELECT TOP 1 site, COUNT() AS n FROM devices GROUP BY site ORDER BY n ASC", r#"[{"n":1,"site":"store-3"}]"#),
        ("SELECT COUNT() AS n FROM devices GROUP BY site ORDER BY n DESC, site DESC", r#"[{"n":2},{"n":2},{"n":1}]"#),
    ] {
        assert_eq!(result_json(&fleet, query), rows, "{query}");
    }
}

#[test]
fn rows_have_the_selected_fields_under_azures_column_names() {
    let fleet = fleet(STORES);
    for (query, rows) in [
        (
            "SELECT DeviceId, properties.reported.battery FROM devices WHERE site = 'store-2'",
            r#"[{"battery":"low","deviceId":"c"},{"deviceId":"d"}]"#,
        ),
        ("SELECT TOP 2 deviceId AS DeviceId FROM devices", r#"[{"DeviceId":"a"},{"DeviceId":"b"}]"#),
        (
            "SELECT TOP 3 deviceId FROM devices ORDER BY properties.reported.battery DESC",
            r#"[{"deviceId":"c"},{"deviceId":"a"},{"deviceId":"e"}]"#,
        ),
        ("SELECT TOP 2 deviceId AS id FROM devices ORDER BY id DESC", r#"[{"id":"e"},{"id":"d"}]"#),
        ("SELECT TOP 1 properties.reported FROM devices", r#"[{"reported":{"battery":80}}]"#),
    ] {
        assert_eq!(result_json(&fleet, query), rows, "{query}");
    }
}

fn numbered(count: usize, text: &str) -> Vec<Twin> {
    (0..count).map(|n| Twin(json(&format!(r#"{{"id": "{n}", "tags": {{"text": "{n}{text}"}}}}"#)))).collect()
}

#[test]
fn a_result_over_a_limit_fails_instead_of_being_truncated() {
    let by_id = "SELECT deviceId, COUNT() AS n FROM devices GROUP BY deviceId";
    assert_eq!(answer(&numbered(GROUPS_MAX, ""), by_id).map(|rows| rows.len()), Ok(GROUPS_MAX));
    assert_eq!(answer(&numbered(GROUPS_MAX + 1, ""), by_id), Err(QueryResultError::Groups));
    let long = "x".repeat(8000);
    let by_text = "SELECT tags.text FROM devices GROUP BY tags.text";
    assert_eq!(answer(&numbered(ANSWER_BYTES_MAX / 8000, &long), by_text), Err(QueryResultError::Bytes));
    let largest = fleet("{\"id\": \"a\", \"tags\": {\"n\": 1e308}}\n{\"id\": \"b\", \"tags\": {\"n\": 1e308}}");
    let sum = answer(&largest, "SELECT SUM(tags.n) AS total FROM devices");
    assert_eq!(sum, Err(QueryResultError::Sum { name: "total".to_owned() }));
}

#[test]
fn conditions_on_id_and_site_narrow_the_scan() {
    let twins = |ids: &[&str]| ScanScope::Twins(ids.iter().map(ToString::to_string).collect::<BTreeSet<_>>());
    for (condition, reach) in [
        ("tags.a = 1", ScanScope::All),
        ("site = 'store-1'", ScanScope::Site("store-1".to_owned())),
        ("tags.a = 1 AND 'store-1' = site AND STARTSWITH(deviceId, 'x')", ScanScope::Site("store-1".to_owned())),
        ("STARTSWITH(devices.deviceId, 'shelf-')", ScanScope::Prefix("shelf-".to_owned())),
        ("deviceId IN ['b', 'a'] AND site = 'store-1'", twins(&["a", "b"])),
        ("deviceId = 'a'", twins(&["a"])),
        ("deviceId != 'a'", ScanScope::All),
        ("NOT deviceId = 'a'", ScanScope::All),
        ("deviceId NIN ['a']", ScanScope::All),
        ("deviceId = 'a' OR site = 'store-1'", ScanScope::All),
        ("site > 'store-1'", ScanScope::All),
    ] {
        assert_eq!(ParsedQuery::parse_condition(condition).unwrap().reach(), reach, "{condition}");
    }
}
