//! Tests that traces reach a collector, and that the last spans are exported at shutdown.

use std::ffi::OsStr;
use std::time::Duration;

use twin_testkit::blocking::wait_for;

use crate::collector::Collector;
use crate::process::Twind;
use crate::simulator::Simulator;
use crate::spans::{Span, spans};

/// The timeout for an export to arrive.
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn request_continues_callers_trace_and_shutdown_exports_it() {
    let Collector { url, exports, .. } = Collector::start();
    let dir = tempfile::tempdir().unwrap();
    // With a ratio of 0 the node samples no trace of its own, so only the caller's decision counts.
    let node = Twind::start_with(dir.path(), &["--otlp-endpoint", &url, "--trace-ratio", "0"]);
    let trace: [u8; 16] = *b"\x4b\xf9\x2f\x35\x77\xb3\x4d\xa6\xa3\xce\x92\x9d\x0e\x0e\x47\x36";
    let header = "traceparent: 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    assert_eq!(node.request_with("GET", "twins/none", None, header).0, 404);
    node.signal("-TERM");
    assert!(node.wait().0.success());
    let export = exports.recv_timeout(Duration::from_secs(60)).expect("an export before the node exits");
    assert!(export.starts_with(b"POST /v1/traces "));
    let holds = |needle: &[u8]| export.windows(needle.len()).any(|window| window == needle);
    assert!(holds(&trace), "the trace id");
    assert!(holds(b"/api/v1/twins/{id}"), "the route of the span");
}

#[test]
fn read_without_traceparent_gets_a_span_when_traces_are_exported() {
    let Collector { url, exports, .. } = Collector::start();
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start_with(dir.path(), &["--otlp-endpoint", &url, "--trace-ratio", "1"]);
    node.expect(404, "GET", "twins/none", None);
    node.signal("-TERM");
    assert!(node.wait().0.success());
    let mut exported = exports.recv_timeout(Duration::from_secs(60)).expect("an export before the node exits");
    exported.extend(exports.try_iter().flatten());
    let route = b"/api/v1/twins/{id}";
    assert!(exported.windows(route.len()).any(|window| window == route), "the route of the span");
}

/// The spans called `name`. Panics if there is none.
fn named<'a>(spans: &'a [Span], name: &str) -> Vec<&'a Span> {
    let found: Vec<&Span> = spans.iter().filter(|span| span.name == name).collect();
    assert!(!found.is_empty(), "no span {name:?} in {spans:?}");
    found
}

#[test]
fn one_trace_covers_gateway_batch_grain_and_commit() {
    let Collector { url, exports, .. } = Collector::start();
    let dir = tempfile::tempdir().unwrap();
    // With a ratio of 0 the node samples no trace of its own, so the gateway decides what is traced.
    let node = Twind::start_with(dir.path(), &["--otlp-endpoint", &url, "--trace-ratio", "0"]);
    let simulator = Simulator::new(&node, "store-1", "gw-1");
    simulator.recording("s.csv", "timestamp,value\nt1,1\nt2,2\nt3,3\n");
    let ended = simulator.traced("1", &url, &["s.csv"]).ended();
    assert_eq!(ended.stdout, "rows=3 acked=3\n", "{}", ended.stderr);
    let ended = simulator.traced("0", &url, &["s.csv"]).ended();
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    node.signal("-TERM");
    assert!(node.wait().0.success());
    let all: Vec<Span> = exports.try_iter().flat_map(|export| spans(&export)).collect();
    let commit = named(&all, "commit")[0];
    let trace: Vec<Span> = all.iter().filter(|span| span.trace == commit.trace).cloned().collect();
    let batch = named(&trace, "batch").into_iter().find(|span| span.id == commit.parent).expect("the commit's batch");
    let turn = named(&trace, "turn").into_iter().find(|span| span.parent == batch.id).expect("the batch's turn");
    let send = named(&trace, "send").into_iter().find(|span| span.id == batch.parent).expect("the batch's gateway");
    assert!(send.parent.is_empty(), "the trace begins at the gateway: {send:?}");
    assert_eq!(
        (send.service.as_str(), batch.service.as_str(), commit.service.as_str()),
        ("twin-sim", "twind", "twind")
    );
    assert_eq!(batch.attributes.get("twinmesh.gateway").map(String::as_str), Some("store-1/gw-1"), "{batch:?}");
    // Spans start in call order. The spans that wait for the commit end after it.
    let begun = [send, batch, turn, commit].map(|span| span.begun_ns);
    assert!(begun.is_sorted(), "{begun:?}");
    assert!(commit.ended_ns > commit.begun_ns, "{commit:?}");
    for waits in [batch, send] {
        assert!(waits.ended_ns >= commit.ended_ns, "{waits:?} {commit:?}");
    }
}

#[test]
fn otel_variables_set_service_name_and_tls_collector() {
    let (collector, of_all_signals) = (Collector::start_tls(), Collector::start());
    let dir = tempfile::tempdir().unwrap();
    let ca = dir.path().join("collector.pem");
    std::fs::write(&ca, &collector.ca_pem).unwrap();
    let endpoint = format!("{}/own/path", collector.url);
    // An empty variable counts as unset. The endpoint for traces takes precedence over the general one.
    let node = Twind::start_with_env(
        &dir.path().join("data"),
        &[
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", OsStr::new(&endpoint)),
            ("OTEL_EXPORTER_OTLP_ENDPOINT", OsStr::new(&of_all_signals.url)),
            ("OTEL_EXPORTER_OTLP_CERTIFICATE", ca.as_os_str()),
            ("OTEL_SERVICE_NAME", OsStr::new("store-nodes")),
            ("OTEL_TRACES_SAMPLER", OsStr::new("always_on")),
            ("OTEL_TRACES_SAMPLER_ARG", OsStr::new("")),
        ],
    );
    node.expect(404, "GET", "twins/none", None);
    node.signal("-TERM");
    assert!(node.wait().0.success());
    let export = collector.exports.recv_timeout(TIMEOUT).expect("an export before the node exits");
    assert!(export.starts_with(b"POST /own/path "), "{}", String::from_utf8_lossy(&export));
    assert!(of_all_signals.exports.try_recv().is_err());
    let services: Vec<String> = spans(&export).into_iter().map(|span| span.service).collect();
    assert!(!services.is_empty() && services.iter().all(|service| service == "store-nodes"), "{services:?}");
}

/// The result of [`trace_requests`].
struct Traced {
    exports: Vec<Vec<u8>>,
    log: String,
}

impl Traced {
    fn request_spans(&self) -> Vec<Span> {
        let all = self.exports.iter().flat_map(|export| spans(export));
        all.filter(|span| span.name == "GET /api/v1/twins/{id}").collect()
    }
}

/// Starts a node with a collector and these variables, sends it `requests` requests without a `traceparent`, and stops
/// it.
fn trace_requests(requests: usize, variables: &[(&str, &str)]) -> Traced {
    let collector = Collector::start();
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let mut variables: Vec<_> = variables.iter().map(|(name, value)| (*name, OsStr::new(value))).collect();
    variables.push(("OTEL_EXPORTER_OTLP_ENDPOINT", OsStr::new(&collector.url)));
    let node =
        Twind::start_logging_with_env(&dir.path().join("data"), std::fs::File::create(&log).unwrap(), &variables);

    for _ in 0..requests {
        node.expect(404, "GET", "twins/none", None);
    }
    node.signal("-TERM");
    assert!(node.wait().0.success());
    Traced { exports: collector.exports.try_iter().collect(), log: std::fs::read_to_string(log).unwrap() }
}

#[test]
fn otel_variables_may_be_empty_zero_or_upper_case() {
    let traced = trace_requests(
        3,
        &[
            ("OTEL_TRACES_SAMPLER", "ALWAYS_ON"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "x-key=a%20b"),
            ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", ""),
            ("OTEL_EXPORTER_OTLP_TIMEOUT", "0"),
            ("OTEL_BSP_EXPORT_TIMEOUT", "0"),
            ("OTEL_SERVICE_NAME", "store-nodes"),
            ("OTEL_RESOURCE_ATTRIBUTES", "service.name=other, region=north%2Ceast"),
        ],
    );

    let services: Vec<_> = traced.request_spans().into_iter().map(|span| span.service).collect();
    assert_eq!(services, ["store-nodes"; 3]);
    let export = String::from_utf8_lossy(&traced.exports[0]);
    assert!(export.contains("x-key: a b\r\n") && export.contains("north,east"), "{export}");
    assert!(!traced.log.contains("OTEL_"), "{}", traced.log);
}

#[test]
fn invalid_otel_variables_are_logged_and_ignored() {
    let invalid = [
        ("OTEL_SDK_DISABLED", "yes"),
        ("OTEL_TRACES_EXPORTER", "zipkin"),
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "me:s3cret@collector"),
        ("OTEL_EXPORTER_OTLP_HEADERS", "Bearer s3cret"),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "-1"),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "brotli"),
        ("OTEL_RESOURCE_ATTRIBUTES", "service.name=other,north"),
        ("OTEL_BSP_MAX_QUEUE_SIZE", "0"),
        ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "18446744073709551615"),
        ("OTEL_BSP_SCHEDULE_DELAY", "5s"),
        ("OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT", "many"),
        ("OTEL_TRACES_SAMPLER_ARG", "2"),
    ];
    // This sampler's default ratio is 1.
    let traced = trace_requests(3, &[&invalid[..], &[("OTEL_TRACES_SAMPLER", "traceidratio")]].concat());

    let services: Vec<_> = traced.request_spans().into_iter().map(|span| span.service).collect();
    assert_eq!(services, ["twind"; 3]);
    for (name, _) in invalid {
        assert_eq!(traced.log.matches(name).count(), 1, "{name}: {}", traced.log);
    }
    assert!(!traced.log.contains("s3cret"), "{}", traced.log);
}

#[test]
fn an_unknown_sampler_is_logged_and_counts_as_unset() {
    let traced = trace_requests(3, &[("OTEL_TRACES_SAMPLER", "jaeger_remote"), ("OTEL_TRACES_SAMPLER_ARG", "0")]);
    assert_eq!(traced.request_spans(), []);
    assert!(traced.log.contains("OTEL_TRACES_SAMPLER") && traced.log.contains("jaeger_remote"), "{}", traced.log);
}

#[test]
fn export_failure_and_recovery_are_each_logged_once() {
    const REFUSED: usize = 3;
    let collector = Collector::refusing(REFUSED);
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let node = Twind::start_logging_with_env(
        &dir.path().join("data"),
        std::fs::File::create(&log).unwrap(),
        &[
            ("OTEL_EXPORTER_OTLP_ENDPOINT", OsStr::new(&collector.url)),
            ("OTEL_TRACES_SAMPLER_ARG", OsStr::new("1")),
            ("OTEL_BSP_SCHEDULE_DELAY", OsStr::new("50")),
        ],
    );
    let count = |what: &str| std::fs::read_to_string(&log).unwrap().matches(what).count();
    let log_after_request = || {
        node.request("GET", "twins/none", None);
        std::fs::read_to_string(&log).unwrap()
    };
    wait_for("the export recovers", log_after_request, |log| log.contains("trace export has recovered"));
    assert!(collector.exports.try_iter().count() > REFUSED);
    assert_eq!(count("failed to export traces"), 1);
    assert_eq!(count("400 Bad Request"), 1);
    node.signal("-TERM");
    assert!(node.wait().0.success());
    assert_eq!(count("trace export has recovered"), 1);
}
