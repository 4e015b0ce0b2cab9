//! Comparisons of versions.

use twin_query::{ParsedQuery, text_order_warning};

use crate::fleet::{fleet, matching_ids};

#[test]
fn versions_are_ordered_by_their_numbers_and_then_by_their_prerelease() {
    let ascending: [&[&str]; 14] = [
        &["0.9"],
        &["1.0.0-2"],
        &["1.0.0-10"],
        &["1.0.0-alpha"],
        &["1.0.0-alpha.1"],
        &["1.0.0-alpha.beta"],
        &["1.0.0-rc9"],
        &["1.0.0-rc10", "1-rc10+5"],
        &["1", "1.0", "v1.0.0", "V01.00", "1.0.0+build-7"],
        &["1.0.0.1"],
        &["1.9.0"],
        &["1.10.0"],
        &["1.99999999999999999999999"],
        &["10"],
    ];
    let ranked = || (0..).zip(ascending).flat_map(|(rank, equal)| equal.iter().map(move |version| (rank, version)));
    for (rank, version) in ranked() {
        let twins = fleet(&format!(r#"{{"id": "t", "reported": {{"version": "{version}"}}}}"#));
        for (other_rank, other) in ranked() {
            for (operator, holds) in [("<", rank < other_rank), ("=", rank == other_rank), (">", rank > other_rank)] {
                let condition = format!("VERSION(properties.reported.version) {operator} '{other}'");
                assert_eq!(matching_ids(&twins, &condition) == "t", holds, "{version} {operator} {other}");
            }
        }
    }
}

#[test]
fn version_on_either_side_compares_versions_and_non_versions_are_unknown() {
    let twins = fleet(
        r#"
        {"id": "old", "tags": {"v": "1.2.0", "least": "1.10"}}
        {"id": "new", "tags": {"v": "1.10.0", "least": "1.9"}}
        {"id": "number", "tags": {"v": 1.2}}
        {"id": "letter", "tags": {"v": "1.2b"}}
        {"id": "gap", "tags": {"v": "1..2"}}
        {"id": "dash", "tags": {"v": "1.2-"}}
        {"id": "empty", "tags": {"v": ""}}
        {"id": "missing"}
        "#,
    );
    for (condition, ids) in [
        ("VERSION(tags.v) < '1.9.0'", "old"),
        ("NOT (version(tags.v) < '1.9.0')", "new"),
        ("'1.9.0' > VERSION(tags.v)", "old"),
        ("tags.v >= VERSION('1.9.0')", "new"),
        ("VERSION(tags.v) < VERSION(tags.least)", "old"),
        ("VERSION(tags.v) != '1.2'", "new"),
        ("version = 1 OR tags.v = '1.2.0'", "old"),
    ] {
        assert_eq!(matching_ids(&twins, condition), ids, "{condition}");
    }
}

#[test]
fn an_operand_that_cannot_be_a_version_is_refused() {
    for (condition, position, word) in [
        ("VERSION(tags.v) < 1.10", 19, "quotes"),
        ("VERSION(tags.v) < 'latest'", 19, "'1.9.0'"),
        ("VERSION(version) < '1.9.0'", 1, "properties.reported.version"),
        ("VERSION(tags.v + 1) < '2'", 1, "property"),
        ("VERSION(tags.v) IN ['1']", 17, "list"),
        ("VERSION(tags.v)", 16, "comparison"),
        ("VERSION(tags.v < '1'", 16, ")"),
    ] {
        let error = ParsedQuery::parse_condition(condition).expect_err(condition);
        assert!(error.position == position && error.message.contains(word), "{condition}: {error}");
    }
}

#[test]
fn ordering_versions_as_text_gets_a_warning() {
    for (condition, warns) in [
        ("tags.v < '1.9.0'", true),
        ("tags.a = 1 AND NOT (tags.b OR 'v2.1' <= tags.v)", true),
        ("properties.reported.fw > '9'", true),
        ("properties.reported.appVersion < properties.desired.app", true),
        ("tags.a = 1 OR NOT VERSION(tags.v) < '1.9.0'", false),
        ("tags.v = '1.9.0' OR tags.v != '1.9.0'", false),
        ("properties.reported.firmware < 7 AND version < 3", false),
        ("tags.installed < '2026-12-24' AND tags.a < tags.b", false),
        ("tags.note = 'VERSION(tags.v)'", false),
    ] {
        assert_eq!(text_order_warning("where", condition).is_some(), warns, "{condition}");
    }
}
