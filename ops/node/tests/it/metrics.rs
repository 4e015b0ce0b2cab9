//! Generates docs/metrics.md from a running node, and checks both formats of `/metrics`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use serde_json::json;
use twin_testkit::generated::{assert_page, markdown};

use crate::temp_node::TempNode;

const HEAD: &str = "# Metrics

*Generated from a node's `/metrics` by `TWINMESH_UPDATE_DOCS=1 cargo test --test twin-node the_manual_has`. Do not edit.*

`GET /metrics` serves OpenMetrics if `Accept` asks for `application/openmetrics-text`, as Prometheus does, and text format 0.0.4 otherwise.
Labels are bounded: routes are templates such as `/api/v1/twins/{id}`, and unknown methods are `other`. A histogram has the samples `_bucket`,
`_sum` and `_count`.

With [several cells](cluster.md#several-cells), the metrics of twins, Raft entries, elections and connected gateways also have the label `cell`.
Each node counts automation and the problems of sites in the cells that it leads, so sum those over the nodes.

| name | kind | labels | meaning |
|---|---|---|---|
";

/// The metrics that have no sample on a new node, each with the name of its label.
pub const WITHOUT_SAMPLES: [(&str, &str); 4] = [
    ("twinmesh_sessions_refused_total", "code"),
    ("twinmesh_sink_queued_items", "sink"),
    ("twinmesh_sink_queued_bytes", "sink"),
    ("twinmesh_sink_failing_cells", "sink"),
];

/// Labels for which a new node already exports every possible value, so that docs/metrics.md can list the values.
const ENUMERATED_LABELS: [&str; 5] = ["certificate", "dbm", "event", "kind", "reason"];

/// Renders docs/metrics.md from metrics in Prometheus text format 0.0.4.
fn page(text: &str) -> String {
    let mut rows = BTreeSet::new();
    for family in text.split("# HELP ").skip(1) {
        let mut lines = family.lines();
        let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
        let kind = lines.next().unwrap().rsplit(' ').next().unwrap();
        let mut labels: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        labels.extend(WITHOUT_SAMPLES.iter().filter(|late| late.0 == name).map(|late| (late.1, BTreeSet::new())));
        let pairs = lines.filter_map(|line| Some(line.split_once('{')?.1.rsplit_once("\"}")?.0));
        for (label, value) in pairs.flat_map(|pairs| pairs.split("\",")).map(|pair| pair.split_once("=\"").unwrap()) {
            labels.entry(label).or_default().insert(value);
        }
        labels.remove("le");
        let mut meaning = format!("{}.", markdown(help.trim_end_matches('.')));
        for (label, values) in labels.iter().filter(|(label, _)| ENUMERATED_LABELS.contains(label)) {
            write!(meaning, " `{label}` is one of `{}`.", values.iter().copied().collect::<Vec<_>>().join("`, `"))
                .unwrap();
        }
        let labels: Vec<String> = labels.keys().map(|label| format!("`{label}`")).collect();
        rows.insert(format!("| `{name}` | {kind} | {} | {meaning} |\n", labels.join(", ")));
    }
    HEAD.to_owned() + &String::from_iter(rows)
}

fn documented() -> BTreeSet<String> {
    let text = include_str!("../../../../docs/metrics.md");
    text.lines().filter_map(|line| line.strip_prefix("| `")?.split_once('`')).map(|(name, _)| name.to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_are_those_that_are_documented() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("twins/t", json!({"desired": {"a": 1}})).expect(201);
    client.get("twins/t/desired/a").expect(200);
    client.get("nothing").problem(404);
    client.send("BREW", "twins", &[], None).problem(405);
    let open = [("Accept", "application/openmetrics-text; version=1.0.0")];
    let response = client.send_bare("GET", "/metrics", &open, None).expect(200);
    assert_eq!(response.header("content-type"), Some("application/openmetrics-text; version=1.0.0; charset=utf-8"));
    let text = String::from_utf8(response.body).unwrap();
    let shown: BTreeSet<String> = text
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '))
        .map(|(name, kind)| if kind == "counter" { format!("{name}_total") } else { name.to_owned() })
        .collect();
    assert_eq!(shown, documented());

    for line in [
        "twinmesh_ready 1",
        "twinmesh_http_requests_total{method=\"PUT\",route=\"/api/v1/twins/{id}\",status=\"201\"} 1",
        "twinmesh_http_requests_total{method=\"GET\",route=\"/api/v1/twins/{id}/desired/{pointer}\",status=\"200\"} 1",
        "twinmesh_http_requests_total{method=\"GET\",route=\"unmatched\",status=\"404\"} 1",
        "twinmesh_http_requests_total{method=\"other\",route=\"/api/v1/twins\",status=\"405\"} 1",
    ] {
        assert!(text.lines().any(|shown| shown == line), "{line} is not in\n{text}");
    }
    let histograms = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" histogram"));
    for name in histograms {
        let is_last = |line: &&str| line.starts_with(&format!("{name}_bucket{{")) && line.contains("le=\"+Inf\"");
        assert!(text.lines().any(|line| is_last(&line)), "{name} has no bucket for all");
    }
    assert!(text.ends_with("# EOF\n"));
    world.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_format_is_plain_text_and_the_manual_has_its_help() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("twins/t", json!({})).expect(201);
    let response = client.send_bare("GET", "/metrics", &[], None).expect(200);
    assert_eq!(response.header("content-type"), Some("text/plain; version=0.0.4; charset=utf-8"));
    let text = String::from_utf8(response.body).unwrap();
    assert_page("metrics.md", &page(&text));
    assert!(!text.contains("# EOF"));
    assert!(text.lines().any(|line| line == "# TYPE twinmesh_commands_total counter"), "{text}");
    world.node.shutdown().await;
}
