//! Tests of a full or nearly full outbox, and of bodies that do not fit in the row cache.

use super::harness::{Bench, NaiveNode};
use crate::core::admission::AppendError;

#[test]
fn nearly_full_outbox_merges_unsent_reports_and_keeps_the_latest_value() {
    let mut bench = Bench::new(2_000, true);
    for n in 0..1000 {
        bench.report("a", "v", n).unwrap();
        bench.commit();
    }
    assert!(bench.core.used_bytes() < 2_000);
    assert!(bench.core.counters.coalesced > 900);
    let mut node = NaiveNode::default();
    bench.drain(&mut node);
    assert_eq!(node.effects.len(), 1000, "the ranges cover every number");
    assert_eq!(twin_core::json::to_compact(node.document("a").unwrap()), r#"{"v":999}"#);
}

#[test]
fn full_outbox_refuses_reports_until_acks_free_space() {
    let mut bench = Bench::new(2_000, false);
    let mut taken = 0;
    let error = loop {
        match bench.report("a", "v", taken) {
            Ok(_) => taken += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(error, AppendError::Full { cap_bytes: 1_875, .. }), "{error}");
    assert!(bench.core.used_bytes() <= 1_875 && taken > 5);
    assert_eq!(bench.core.counters.coalesced, 0, "told not to");
    let mut node = NaiveNode::default();
    bench.drain(&mut node);
    bench.report("a", "v", -1).unwrap();
    assert_eq!(bench.core.messages(), 1);
}

#[test]
fn message_larger_than_the_cap_is_refused_as_too_large() {
    let mut bench = Bench::new(200, true);
    let text = "x".repeat(150);
    assert!(bench.report("a", "k", text.as_str()).is_err_and(|error| matches!(error, AppendError::TooLarge { .. })));
    assert!(bench.report("a", "k", 1).is_ok());
}

#[test]
fn backlog_larger_than_the_row_cache_is_read_from_disk_in_order() {
    let mut bench = Bench::new(64 << 20, false);
    let text = "x".repeat(1000);
    let reports = i64::try_from(crate::limits::WINDOW_BYTES_MAX / 1000 + 500).unwrap();
    for n in 0..reports {
        bench.report("a", "v", format!("{n}-{text}").as_str()).unwrap();
        if n % 500 == 0 {
            bench.commit();
        }
    }
    bench.commit();
    let mut node = NaiveNode::default();
    bench.drain(&mut node);
    assert_eq!(i64::try_from(node.effects.len()).unwrap(), reports);
    assert!(bench.read >= 300, "{} came from the disk", bench.read);
    assert_eq!(
        node.document("a").unwrap().as_object().unwrap()["v"].as_str().unwrap(),
        format!("{}-{text}", reports - 1)
    );
}

#[test]
fn session_with_a_stale_term_is_rejected() {
    use twin_core::numbers::OwnerOrder;

    use crate::core::SessionState;

    let mut bench = Bench::new(1 << 20, true);
    let session = |term| SessionState {
        owner: OwnerOrder { term, ..OwnerOrder::default() },
        ..super::harness::session(u64::MAX)
    };
    assert!(bench.core.connected(session(2), bench.now));
    bench.core.disconnected();
    assert!(!bench.core.connected(session(1), bench.now));
    assert!(bench.core.connected(session(2), bench.now));
}
