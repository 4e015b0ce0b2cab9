//! Tests measurement timestamps in the local API.

use serde_json::json;
use twin_core::clock::{Clock as _, SystemClock};
use twin_core::time_text::{parse_time, rfc3339};

use crate::store::AgentSite;

#[test]
fn a_program_dates_its_reports_and_implausible_times_are_counted() {
    let store = AgentSite::start(&[]);
    let measured = SystemClock::new().wall().minus_ms(3_600_000);
    let report = format!("PATCH /v1/twins/fridge/reported?at={}", rfc3339(measured));
    assert_eq!(store.ask(&report, r#"{"temperature": 4}"#).0, 202);
    store.until_reported("fridge", |reported| reported["temperature"] == 4);
    let twin = store.client().twin("fridge").unwrap().unwrap();
    let active = parse_time(&twin.last_activity_time.unwrap()).unwrap();
    assert!(active.get().abs_diff(measured.get()) < 600_000, "{}", rfc3339(active));

    let reports = ["1970-01-01T00:00:09Z", "2999-01-01T00:00:00+01:00"]
        .map(|at| json!({"twin": "fridge", "reported": {"temperature": 5}, "at": at}));
    assert_eq!(store.ask("POST /v1/reports", &json!(reports).to_string()).0, 202);
    store.until_reported("fridge", |reported| reported["temperature"] == 5);
    assert_eq!(store.ask("GET /v1/status", "").1["ignoredTimes"], 2);
    for at in ["yesterday", "2026-12-24T18:00:00", "2026-12-24"] {
        assert_eq!(store.ask(&format!("PATCH /v1/twins/fridge/reported?at={at}"), "{}").0, 400, "{at}");
    }
}
