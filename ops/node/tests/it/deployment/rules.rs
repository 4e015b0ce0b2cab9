//! Parses the alert rules. Only a minimal subset of YAML is supported, and anything else fails the test. If `promtool`
//! is installed, the tests also use it to check that the rules are valid and that every alert fires.

use std::assert_matches;
use std::process::Command;

use twin_visible_skip::skipped;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/prometheus");
const RULES: &str = include_str!("../../../../deploy/prometheus/alerts.yml");
/// The test cases for the alert rules.
const TESTS: &str = include_str!("../../../../deploy/prometheus/alerts_test.yml");

/// A parsed alert rule.
#[derive(Debug, Default)]
pub struct Alert {
    pub name: String,
    pub expr: String,
    severity: String,
    summary: String,
    description: String,
}

/// Parses and checks all alert rules.
pub fn read() -> Vec<Alert> {
    let mut alerts: Vec<Alert> = Vec::new();
    for (number, line) in RULES.lines().enumerate() {
        let at = format!("line {}: {line}", number + 1);
        let text = line.trim_start();
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        let depth = line.len() - text.len();
        let (key, value) = text.split_once(':').unwrap_or_else(|| panic!("{at}"));
        let value = value.trim();
        if depth == 6 && key == "- alert" {
            assert!(value.starts_with("Twinmesh") && !alerts.iter().any(|alert| alert.name == value), "{at}");
            alerts.push(Alert { name: value.to_owned(), ..Alert::default() });
            continue;
        }
        let Some(alert) = alerts.last_mut() else {
            assert_matches!((depth, key), (0, "groups") | (2, "- name") | (4, "rules"), "{at}");
            continue;
        };
        match (depth, key) {
            (8, "expr") => {
                // In YAML, ` #` would end a plain scalar, and `: ` would turn it into a mapping.
                assert!(
                    !value.contains(" #") && !value.contains(": ") && !value.starts_with(['"', '\'', '{', '[']),
                    "{at}"
                );
                value.clone_into(&mut alert.expr);
            }
            (8, "for") => {
                assert!(value.strip_suffix(['s', 'm', 'h']).is_some_and(|n| n.parse::<u32>().is_ok()), "{at}");
            }
            (8, "labels" | "annotations") => assert!(value.is_empty(), "{at}"),
            (10, "severity") => {
                assert_matches!(value, "page" | "ticket", "{at}");
                value.clone_into(&mut alert.severity);
            }
            (10, "summary") => alert.summary = quoted(value, &at),
            (10, "description") => alert.description = quoted(value, &at),
            _ => panic!("{at}"),
        }
    }
    for alert in &alerts {
        for said in [&alert.expr, &alert.severity, &alert.summary, &alert.description] {
            assert!(!said.is_empty(), "{alert:?}");
        }
        assert!(
            TESTS.contains(&format!("alertname=\"{}\"", alert.name)),
            "alerts_test.yml does not expect {}",
            alert.name
        );
    }
    promtool();
    alerts
}

/// Returns the content of a double-quoted scalar, and checks that its `{{` templates are closed.
fn quoted(value: &str, at: &str) -> String {
    let inside = value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).unwrap_or_else(|| panic!("{at}"));
    assert!(!inside.contains(['"', '\\']) && inside.matches("{{").count() == inside.matches("}}").count(), "{at}");
    inside.to_owned()
}

/// Returns the input series of the alerts' test cases.
pub fn input_series() -> Vec<&'static str> {
    let quoted = |line: &'static str| line.trim().strip_prefix("- series: '")?.strip_suffix('\'');
    TESTS.lines().filter_map(quoted).collect()
}

fn promtool() {
    for (what, file) in [("check", "alerts.yml"), ("test", "alerts_test.yml")] {
        match Command::new("promtool").args([what, "rules", file]).current_dir(FOLDER).output() {
            Ok(output) => assert!(output.status.success(), "{output:?}"),
            Err(error) => skipped(&format!("promtool {what} rules: {error}")),
        }
    }
}
