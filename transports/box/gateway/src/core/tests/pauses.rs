//! Tests of the retry delays that a node requests.

use twin_core::refusal::Refusal;

use super::harness::{Bench, NaiveNode};

#[test]
fn retry_delay_ends_with_its_session() {
    let mut bench = Bench::new(16 << 20, true);
    let mut node = NaiveNode::refusing(|_, _| Some(Refusal::Busy { what: "disk".into(), retry_after_ms: 2_000 }));
    bench.report("d1", "v", 1).unwrap();
    bench.commit();
    bench.connect();
    bench.attach(&mut node);
    assert!(bench.exchange(&mut node));
    node.refuse = None;
    assert!(!bench.exchange(&mut node), "the report waits");

    // Reconnect without any time passing.
    bench.core.disconnected();
    bench.connect();
    bench.attach(&mut node);
    assert!(bench.exchange(&mut node), "the next node gets it at once");
    assert_eq!(bench.core.messages(), 0);
}
