//! Tests a graceful stop of the uplink's holder.

use super::store::UplinkSite;
use crate::simulator::Simulator;

#[tokio::test(flavor = "multi_thread")]
async fn repeated_graceful_stops_of_the_holder_hand_over_the_uplink_without_backoff() {
    /// The number of stops. It exceeds the four holder changes allowed without a backoff, to check that graceful
    /// handovers do not count towards that limit.
    const TIMES: usize = 6;
    let store = UplinkSite::open(0);
    let simulators: Vec<Simulator> = (1..=3)
        .map(|gateway| {
            let simulator = Simulator::new(&store.node, "s", &format!("g{gateway}"));
            simulator.recording(&format!("d{gateway}.csv"), &format!("timestamp,speed\n{}", "1,1\n".repeat(10_000)));
            simulator
        })
        .collect();
    let start = |gateway: usize| {
        let (lan, recording) = (format!("127.0.0.{}:0", gateway + 1), format!("d{gateway}.csv"));
        Some(simulators[gateway - 1].start("1", &["--lan", &lan, &recording]))
    };
    let mut running: Vec<_> = (1..=3).map(start).collect();
    for _ in 0..TIMES {
        let holder = store.wait_for_holder(3).await;
        let stopped = running[holder - 1].take().unwrap();
        stopped.signal("-TERM");
        store.wait_for_holder(2).await;
        assert_eq!(store.site()["uplink"]["why"], "holder-left");
        assert_eq!(stopped.ended().code, Some(143));
        running[holder - 1] = start(holder);
    }
}
