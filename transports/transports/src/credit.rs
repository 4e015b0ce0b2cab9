//! Flow control by credit: how many bytes a gateway may send on a stream until the node grants more.
//!
//! **Why.** A full node responds `busy`, and the gateway retries a moment later, which wastes work on both sides. With
//! credit, the message stays safely in the outbox until the node has capacity for it.
//!
//! **How.** Both sides keep the same count from the opening of a stream. Each batch costs the bytes of its frame plus
//! [`MESSAGE_CREDIT_BYTES`] for each message, which is about its weight in the node's admission control. The node
//! grants a cumulative total. A batch may be sent while the cost of all earlier batches is below that total. The last
//! batch may exceed it, so no message is too large for its credit. The total never decreases, so both sides agree
//! regardless of the frames in flight.
//!
//! **How much.** The total is the cost of the answered batches plus a window. The window is a share of the node's
//! budget for commands in flight. It shrinks with the number of gateways down to a floor, and lies between a few
//! messages and the most that a gateway can use. Windows also shrink as the node fills. A full node allows only an
//! occasional probe (`CREDIT_PROBE_AFTER`), so that no stream stalls forever. Alarms have their own windows, taken from
//! their reserved share, and these do not shrink as the node fills.

use std::time::Duration;

use crate::limits::{
    CREDIT_ACTIVE_SESSIONS, CREDIT_FULL_PERMILLE, CREDIT_PROBE_AFTER, CREDIT_SHRINKS_PERMILLE, CREDIT_WINDOW_BYTES_MAX,
    CREDIT_WINDOW_BYTES_MIN, EVENTS_FULL_PERMILLE, MESSAGE_CREDIT_BYTES,
};

/// The credit that a batch costs: the bytes of its frame, including the length prefix, plus a fixed amount per message.
pub const fn cost(frame_bytes: usize, messages: usize) -> u64 {
    frame_bytes as u64 + messages as u64 * MESSAGE_CREDIT_BYTES
}

/// How full the node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeLoad {
    /// Budget for commands in flight, in bytes.
    pub budget_bytes: u64,
    /// Utilization of the node's most heavily used budget, in thousandths. At 1000 and above, writes are refused,
    /// except those that use the reserve for alarms.
    pub fill_permille: u64,
}

impl NodeLoad {
    /// Whether the node has capacity for events.
    pub const fn takes_events(self) -> bool {
        self.fill_permille < EVENTS_FULL_PERMILLE
    }

    /// Returns the load as it applies to a stream of events: `fill_permille` is scaled so that the credit window is
    /// zero exactly when events are refused.
    #[must_use]
    pub const fn of_events(self) -> Self {
        let fill_permille = self.fill_permille.saturating_mul(CREDIT_FULL_PERMILLE) / EVENTS_FULL_PERMILLE;
        Self { fill_permille, ..self }
    }

    /// Returns the credit window of one stream, in bytes, while `sessions` sessions are open.
    ///
    /// **Invariant:** below [`CREDIT_FULL_PERMILLE`] the window is at least [`CREDIT_WINDOW_BYTES_MIN`], so every
    /// stream makes progress.
    pub fn window_bytes(self, sessions: u64) -> u64 {
        if self.fill_permille >= CREDIT_FULL_PERMILLE {
            return 0;
        }
        // Most sessions are idle at any time, so dividing the budget equally among thousands would starve the active
        // sessions. If all sessions send at once, the node fills and the windows shrink.
        let share = (self.budget_bytes / (2 * sessions.max(1))).max(self.budget_bytes / CREDIT_ACTIVE_SESSIONS);
        let whole = share.clamp(CREDIT_WINDOW_BYTES_MIN, CREDIT_WINDOW_BYTES_MAX);
        let left = CREDIT_FULL_PERMILLE - self.fill_permille.max(CREDIT_SHRINKS_PERMILLE);
        (whole * left / (CREDIT_FULL_PERMILLE - CREDIT_SHRINKS_PERMILLE)).max(CREDIT_WINDOW_BYTES_MIN)
    }
}

/// A batch arrived on a stream that had no credit left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "flow-control credit exceeded: {granted} bytes granted, {received} used; send only while below the node's latest grant"
)]
pub struct CreditExceeded {
    /// The total granted.
    pub granted: u64,
    /// The total used.
    pub received: u64,
}

/// The node's side of a stream's credit accounting.
#[derive(Clone, Debug)]
pub struct CreditGranter {
    granted: u64,
    received: u64,
    answered: u64,
    /// The time since which the stream has had no credit left and no batch in flight.
    starved_since: Option<Duration>,
}

impl CreditGranter {
    /// Starts with the initial credit, which the `Welcome` frame granted.
    pub fn new(granted: u64) -> Self {
        Self { granted, received: 0, answered: 0, starved_since: None }
    }

    /// Counts a received batch. Fails if the stream had no credit left.
    pub fn receive(&mut self, cost: u64) -> Result<(), CreditExceeded> {
        if self.received >= self.granted {
            return Err(CreditExceeded { granted: self.granted, received: self.received });
        }
        self.received += cost;
        Ok(())
    }

    /// Counts a batch as answered.
    pub fn answer(&mut self, cost: u64) {
        self.answered += cost;
        debug_assert!(self.answered <= self.received, "{self:?}");
    }

    /// Grants credit up to one window beyond the answered batches, and returns the new total.
    pub fn grant(&mut self, window_bytes: u64, now: Duration) -> u64 {
        self.granted = self.granted.max(self.answered + window_bytes);
        if !self.is_starved() {
            self.starved_since = None;
        } else if now.saturating_sub(*self.starved_since.get_or_insert(now)) >= CREDIT_PROBE_AFTER {
            // Allow one batch as a probe, so that the stream cannot stall forever while the reported load says that the
            // node is full.
            self.granted = self.answered + 1;
            self.starved_since = None;
        }
        self.granted
    }

    /// Whether the stream has no credit left and no batch in flight. No response will then carry more credit, so the
    /// node must check again on a timer.
    pub fn is_starved(&self) -> bool {
        self.received >= self.granted && self.answered == self.received
    }
}

/// The gateway's side of a stream's credit accounting.
#[derive(Clone, Copy, Debug, Default)]
pub struct CreditAllowance {
    /// The total credit granted.
    granted: u64,
    sent: u64,
    /// Cost of the batches that were sent and are not yet answered.
    in_flight: u64,
}

impl CreditAllowance {
    /// Starts a new stream with the initial credit, which the `Welcome` frame granted.
    pub fn new(granted: u64) -> Self {
        Self { granted, sent: 0, in_flight: 0 }
    }

    /// Raises the total to the node's grant, and ignores an older grant that arrives late. Returns whether the total
    /// rose.
    pub fn raise(&mut self, total: u64) -> bool {
        let rose = total > self.granted;
        self.granted = self.granted.max(total);
        rose
    }

    /// The remaining credit.
    pub fn left(&self) -> u64 {
        self.granted.saturating_sub(self.sent)
    }

    /// Returns whether a batch may be sent now. While batches are in flight, the remaining credit must be at least a
    /// quarter of their cost. Without this rule, each response would trigger a batch only as large as the small credit
    /// that the response granted, and batches would keep shrinking.
    pub fn may_send(&self) -> bool {
        let left = self.left();
        left > 0 && (self.in_flight == 0 || left >= self.in_flight / 4)
    }

    /// Counts a sent batch.
    pub fn send(&mut self, cost: u64) {
        self.sent += cost;
        self.in_flight += cost;
    }

    /// Counts a batch as answered.
    pub fn answered(&mut self, cost: u64) {
        self.in_flight = self.in_flight.saturating_sub(cost);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW: Duration = Duration::from_secs(1);

    fn load(fill_permille: u64) -> NodeLoad {
        NodeLoad { budget_bytes: 64 << 20, fill_permille }
    }

    #[test]
    fn windows_share_the_budget_and_shrink_to_zero_as_the_node_fills() {
        assert_eq!(load(0).window_bytes(1), CREDIT_WINDOW_BYTES_MAX);
        assert_eq!(load(0).window_bytes(10), (64 << 20) / 20);
        assert_eq!(
            load(0).window_bytes(5_000),
            (64 << 20) / CREDIT_ACTIVE_SESSIONS,
            "silent sessions take nothing from others"
        );
        assert_eq!(NodeLoad { budget_bytes: 1000, fill_permille: 0 }.window_bytes(10), CREDIT_WINDOW_BYTES_MIN);
        let mut before = u64::MAX;
        for fill in 0..1200 {
            let window = load(fill).window_bytes(100);
            assert!(window <= before, "{fill}");
            assert_eq!(window == 0, fill >= CREDIT_FULL_PERMILLE, "{fill}");
            before = window;
        }
        assert_eq!(load(CREDIT_SHRINKS_PERMILLE).window_bytes(100), load(0).window_bytes(100), "not before it is due");
    }

    #[test]
    fn an_event_stream_has_a_window_exactly_when_events_are_accepted() {
        for fill in 0..1200 {
            let window = load(fill).of_events().window_bytes(100);
            assert_eq!(window > 0, load(fill).takes_events(), "{fill}");
            assert!(window <= load(fill).window_bytes(100), "{fill}");
        }
        assert!(load(0).takes_events() && !load(EVENTS_FULL_PERMILLE).takes_events());
    }

    #[test]
    fn exceeding_credit_reports_the_granted_and_used_totals() {
        let mut granter = CreditGranter::new(100);
        granter.receive(99).unwrap();
        granter.receive(5000).unwrap();
        assert_eq!(granter.receive(1), Err(CreditExceeded { granted: 100, received: 5099 }));
    }

    #[test]
    fn a_starved_stream_gets_periodic_probes_while_the_node_is_full() {
        let mut granter = CreditGranter::new(10);
        granter.receive(50).unwrap();
        assert!(!granter.is_starved(), "an answer will come");
        granter.answer(50);
        assert!(granter.is_starved());
        assert_eq!(granter.grant(0, NOW), 50, "nothing beyond what was used");
        assert_eq!(granter.grant(0, NOW + CREDIT_PROBE_AFTER / 2), 50);
        assert_eq!(granter.grant(0, NOW + CREDIT_PROBE_AFTER), 51);
        assert!(!granter.is_starved());
        granter.receive(50).unwrap();
        granter.answer(50);
        assert_eq!(granter.grant(0, NOW + CREDIT_PROBE_AFTER), 100, "the time begins anew");
    }

    /// A gateway in the model: both ends of its stream, and the data in flight between them.
    struct Pair {
        granter: CreditGranter,
        allowance: CreditAllowance,
        up: Vec<u64>,
        at_node: Vec<u64>,
        down: Vec<(u64, Option<u64>)>,
        waiting: u64,
    }

    proptest! {
        /// Models gateways with backlogs and a node with one budget. In any order of steps, no gateway exceeds its
        /// credit, each has at most its window plus one batch in flight, and every backlog is sent in the end.
        #[test]
        fn no_gateway_exceeds_its_credit_or_stalls(
            steps in prop::collection::vec((0_usize..8, 0_u8..5, 1_u64..6000), 0..400),
            gateways in 1_usize..8,
            budget_bytes in 1_000_u64..200_000,
        ) {
            let sessions = gateways as u64;
            let fill = |pairs: &[Pair], stuck: bool| {
                let used: u64 = pairs.iter().flat_map(|pair| &pair.at_node).sum();
                NodeLoad { budget_bytes, fill_permille: if stuck { 1000 } else { used * 1000 / budget_bytes } }
            };
            let first = NodeLoad { budget_bytes, fill_permille: 0 }.window_bytes(sessions);
            let mut pairs: Vec<Pair> = (0..gateways).map(|_| Pair {
                granter: CreditGranter::new(first),
                allowance: CreditAllowance::new(first),
                up: Vec::new(), at_node: Vec::new(), down: Vec::new(), waiting: 50,
            }).collect();
            let mut now = NOW;
            let mut act = |pairs: &mut Vec<Pair>, at: usize, what: u8, size: u64, stuck: bool| {
                now += Duration::from_millis(20);
                let load = fill(pairs, stuck);
                let pair = &mut pairs[at];
                match what {
                    0 if pair.waiting > 0 && pair.allowance.may_send() => {
                        // Like the gateway, fill the remaining credit, but send at least one message.
                        let cost = size.min(pair.allowance.left()).max(900);
                        pair.allowance.send(cost);
                        pair.up.push(cost);
                        pair.waiting -= 1;
                    }
                    1 if !pair.up.is_empty() => {
                        let cost = pair.up.remove(0);
                        pair.granter.receive(cost).expect("the gateway keeps to its credit");
                        pair.at_node.push(cost);
                    }
                    2 if !pair.at_node.is_empty() => {
                        let cost = pair.at_node.remove(0);
                        pair.granter.answer(cost);
                        let total = pair.granter.grant(load.window_bytes(sessions), now);
                        pair.down.push((total, Some(cost)));
                    }
                    3 if pair.granter.is_starved() => {
                        let total = pair.granter.grant(load.window_bytes(sessions), now);
                        pair.down.push((total, None));
                    }
                    4 if !pair.down.is_empty() => {
                        let (total, answered) = pair.down.remove(0);
                        pair.allowance.raise(total);
                        if let Some(cost) = answered {
                            pair.allowance.answered(cost);
                        }
                    }
                    _ => {}
                }
                let in_flight: u64 = pairs[at].up.iter().chain(&pairs[at].at_node).sum();
                assert!(in_flight <= first + 900, "{in_flight} of {first}");
            };
            for (step, (at, what, size)) in steps.into_iter().enumerate() {
                // The disk stalls for a while.
                act(&mut pairs, at % gateways, what, size, step > 100 && step < 200);
            }
            for _ in 0..2_000 {
                for at in 0..gateways {
                    for what in [0, 1, 2, 3, 4] {
                        act(&mut pairs, at, what, 3000, false);
                    }
                }
            }
            prop_assert!(pairs.iter().all(|pair| pair.waiting == 0 && pair.up.is_empty() && pair.at_node.is_empty()));
        }

        /// Probes alone get every message through, at one message per probe interval.
        #[test]
        fn a_full_node_receives_one_batch_per_probe_interval(messages in 1_u64..30) {
            let mut granter = CreditGranter::new(1);
            let (mut now, mut asked) = (NOW, 0);
            while asked < messages {
                if granter.receive(900).is_ok() {
                    granter.answer(900);
                    asked += 1;
                }
                granter.grant(0, now);
                now += CREDIT_PROBE_AFTER / 10;
            }
            let seconds = now.saturating_sub(NOW).as_secs_f64() / CREDIT_PROBE_AFTER.as_secs_f64();
            prop_assert!(seconds + 1.5 >= messages as f64, "{messages} in {seconds}");
        }
    }
}
