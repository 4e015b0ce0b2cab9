//! Invalid and unsupported queries are refused with an explanation and a position.

use twin_query::ParsedQuery;
use twin_query::limits::{FIELDS_MAX, NESTING_MAX, QUERY_CHARACTERS_MAX, TOP_MAX};

#[test]
fn parse_errors_name_the_mistake_and_its_position() {
    for (text, position, word) in [
        ("", 1, "SELECT"),
        ("SHOW devices", 1, "SELECT"),
        ("SELECT *", 9, "FROM"),
        ("SELECT * FROM twins", 15, "devices"),
        ("SELECT deviceId site FROM devices", 17, "comma"),
        ("SELECT TOP 0 * FROM devices", 12, "10000"),
        ("SELECT TOP 10001 * FROM devices", 12, "10000"),
        ("SELECT DISTINCT site FROM devices", 8, "DISTINCT"),
        ("SELECT COUNT(*) FROM devices", 14, "COUNT()"),
        ("SELECT reported.price FROM devices", 8, "properties.reported"),
        ("SELECT properties.reported.a, properties.desired.a FROM devices", 31, "AS"),
        ("SELECT site, deviceId FROM devices GROUP BY site", 14, "GROUP BY"),
        ("SELECT * FROM devices GROUP BY site", 8, "GROUP BY"),
        ("SELECT * FROM devices ORDER BY deviceId", 23, "TOP"),
        ("SELECT COUNT() AS n FROM devices GROUP BY site ORDER BY tags.a", 48, "GROUP BY"),
        ("SELECT * FROM devices LIMIT 3", 23, "LIMIT"),
        ("SELECT * FROM devices WHERE", 28, "field"),
        ("SELECT * FROM devices WHERE site", 33, "comparison"),
        ("SELECT * FROM devices WHERE tags.a LIKE 'x%'", 36, "LIKE"),
        ("SELECT * FROM devices WHERE tags.a = null", 38, "IS_DEFINED"),
        ("SELECT * FROM devices WHERE site + 1 = 2", 29, "arithmetic"),
        ("SELECT * FROM devices WHERE tags.day = 2026-12-24", 40, "quotes"),
        ("SELECT * FROM devices WHERE tags.kind = label", 41, "'label'"),
        ("SELECT * FROM devices WHERE tags.a == 1", 36, "single"),
        ("SELECT * FROM devices WHERE connectionState = 'offline'", 47, "'Disconnected'"),
        ("SELECT * FROM devices WHERE convergence./price NIN ['Applied', 'done']", 64, "'applied'"),
        ("SELECT * FROM devices WHERE CONTAINS(status, 'off')", 46, "'disabled'"),
        ("SELECT * FROM devices WHERE ARRAY_CONTAINS(parentScopes, 'x')", 29, "ARRAY_CONTAINS"),
        ("SELECT * FROM devices WHERE tags.a IN []", 40, "constants"),
        ("SELECT * FROM devices WHERE tags.a IN ('x')", 39, "square"),
        ("SELECT * FROM devices WHERE (tags.a = 1", 40, "parenthesis"),
        ("SELECT * FROM devices WHERE color = 'red'", 29, "color"),
        ("SELECT * FROM devices WHERE convergence.price = 'applied'", 29, "convergence./price"),
        ("SELECT * FROM devices WHERE lastActivityTime > 'yesterday'", 48, "2026"),
        ("SELECT * FROM devices WHERE tags.a = 'x' tags.b = 'y'", 42, "end"),
        ("SELECT * FROM devices.jobs WHERE devices.jobs.color = 'red'", 34, "jobId"),
        ("SELECT COUNT() FROM devices.jobs", 8, "SELECT *"),
    ] {
        let error = ParsedQuery::parse(text).expect_err(text);
        assert_eq!(error.position, position, "{text}: {error}");
        assert!(error.message.contains(word), "{text}: {error}");
    }
    let error = ParsedQuery::parse_condition("SELECT * FROM devices").unwrap_err();
    assert!(error.message.contains("only a condition"), "{error}");
}

#[test]
fn queries_over_a_limit_are_refused_without_overflowing_the_stack() {
    let limit = |text: &str| ParsedQuery::parse_condition(text).err().and_then(|error| error.limit);
    let nested = |open: &str, depth: usize, close: &str| format!("{}1=1{}", open.repeat(depth), close.repeat(depth));
    assert_eq!(limit(&nested("(", NESTING_MAX, ")")), None);
    assert_eq!(limit(&nested("NOT ", NESTING_MAX, "")), None);
    assert_eq!(limit(&nested("(", 4000, ")")), Some(NESTING_MAX));
    assert_eq!(limit(&nested("NOT ", 2000, "")), Some(NESTING_MAX));
    assert_eq!(limit(&nested("(", 100_000, ")")), Some(QUERY_CHARACTERS_MAX));
    assert_eq!(limit(&format!("{}1{} = 1", "(".repeat(4000), ")".repeat(4000))), Some(NESTING_MAX));
    // Sibling parentheses do not count as nesting.
    assert_eq!(limit(&vec!["(1=1)"; 900].join(" OR ")), None);
    let fields = |count: usize| (0..count).map(|n| format!("tags.t{n}=1")).collect::<Vec<_>>().join(" OR ");
    assert_eq!((limit(&fields(FIELDS_MAX)), limit(&fields(FIELDS_MAX + 1))), (None, Some(FIELDS_MAX)));
    let longest = format!("deviceId = '{}'", "\u{e9}".repeat(QUERY_CHARACTERS_MAX - 13));
    assert_eq!((limit(&longest), limit(&(longest.clone() + " "))), (None, Some(QUERY_CHARACTERS_MAX)));
    assert_eq!(ParsedQuery::parse("SELECT TOP 10001 * FROM devices").unwrap_err().limit, Some(TOP_MAX));
}
