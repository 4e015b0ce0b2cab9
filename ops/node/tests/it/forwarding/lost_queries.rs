//! Forwarded queries whose responses were lost.

use super::*;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_query_whose_answer_was_lost_is_not_resent() {
    let two = NodePair::start().await;
    let client = two.client();
    let query = json!({"query": "SELECT COUNT() FROM devices"});
    let opened = || two.link.opened.load(Ordering::Relaxed);
    for path in ["query", "changes:preview", "lists:preview", "rules/r/test", "twins/t/behaviour/test"] {
        for headers in [&[][..], &[("Idempotency-Key", "k")]] {
            let before = opened();
            two.link.lose_next(1);
            assert_eq!(client.json("POST", path, headers, query.clone()).problem(503), "query-interrupted", "{path}");
            assert_eq!(opened(), before + 1);
        }
    }
    client.post("query", query).expect(200);
    two.stop().await;
}
