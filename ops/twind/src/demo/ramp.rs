//! Adapts the main store's report rate to what this build and machine can sustain.

use std::time::Duration;

use twin_sim::store::Latencies;

/// The rate at which the ramp begins, and below which it never falls.
const REPORTS_PER_S_MIN: f64 = 40.0;
/// The rate rises while the median ack latency is below this value.
const FAST_ACK: Duration = Duration::from_millis(25);
/// The rate falls when the median ack latency exceeds this value. Below this value, each batch of reports is
/// acknowledged long before the next batch is sent.
const SLOW_ACK: Duration = Duration::from_millis(60);

/// Raises the rate of reports while acks are fast, and lowers it before a backlog forms.
pub(crate) struct LoadRamp {
    reports_per_s: f64,
    reports_per_s_max: f64,
}

impl LoadRamp {
    pub(crate) fn new(reports_per_s_max: f64) -> Self {
        Self { reports_per_s: REPORTS_PER_S_MIN, reports_per_s_max }
    }

    /// Adjusts the rate to the ack latencies since the last call. Returns the new rate as a share of the maximum.
    pub(crate) fn adjust(&mut self, acks: Latencies) -> f64 {
        let factor = match acks.p50 {
            p50 if acks.count == 0 || p50 > SLOW_ACK => 0.6,
            p50 if p50 < FAST_ACK / 5 => 3.0,
            p50 if p50 < FAST_ACK => 1.5,
            _ => 1.0,
        };
        self.reports_per_s = (self.reports_per_s * factor).max(REPORTS_PER_S_MIN).min(self.reports_per_s_max);
        self.reports_per_s / self.reports_per_s_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a machine that takes `per_report` for each report of a batch. Returns the rates of steps 11 to 20.
    fn rates(per_report: Duration) -> Vec<f64> {
        let mut ramp = LoadRamp::new(1000.0);
        let mut step = || {
            let p50 = per_report.mul_f64(ramp.reports_per_s / 20.0);
            ramp.adjust(Latencies { count: 1, p50, p99: p50 }) * 1000.0
        };
        (0..20).map(|_| step().round()).skip(10).collect()
    }

    #[test]
    fn the_rate_settles_where_the_machine_keeps_up() {
        assert_eq!(rates(Duration::from_micros(20)), [1000.0; 10]);
        assert_eq!(rates(Duration::from_millis(2)), [270.0; 10]);
        assert_eq!(rates(Duration::from_millis(100)), [REPORTS_PER_S_MIN; 10]);
    }

    #[test]
    fn the_rate_falls_while_nothing_is_acknowledged() {
        let mut ramp = LoadRamp { reports_per_s: 1000.0, reports_per_s_max: 1000.0 };
        assert!(ramp.adjust(Latencies::default()) < 0.7);
    }
}
