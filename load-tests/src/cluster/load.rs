//! Generates load at a constant rate, regardless of the cluster's state, and records its latencies.
//!
//! Every [`TICK`], each gateway sends its devices' reports in one call. A call is timed from its due time until the SDK
//! reports its ack, so a stall counts against every call that it delays. The load runs in the background while faults
//! are injected.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use twin_core::value::Value;
use twin_gateway::{Gateway, NotAcked, Property};

use crate::cluster::AGREE_TIMEOUT;
use crate::document::ReportDocuments;
use crate::fleet::{FleetGateway, GatewayFleet};
use crate::measure::LatencyHistogram;

/// Interval between a gateway's reports.
const TICK: Duration = Duration::from_millis(20);
/// Number of unacked calls per gateway at which the cluster counts as overloaded. A gateway takes several minutes to
/// make this many calls.
const UNDER_WAY_MAX: usize = 15_000;
/// Interval between checks for acks.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A call that was acked.
#[derive(Clone, Copy, Debug)]
struct AckedCall {
    due: Instant,
    acked: Instant,
}

/// The acked calls of each gateway, in the order of their acks.
#[derive(Debug)]
pub(crate) struct AckedCalls(Vec<Mutex<Vec<AckedCall>>>);

/// A constant-rate load that runs until it is ended.
pub(crate) struct SteadyLoad {
    runtime: Handle,
    calls: Arc<AckedCalls>,
    stop: watch::Sender<bool>,
    reporting: JoinSet<anyhow::Result<(usize, u64)>>,
    gateways: Vec<Gateway>,
}

impl SteadyLoad {
    /// Starts the load at `per_s` reports per second in total. The fleet's devices must not have reported before.
    pub(crate) fn begin(runtime: &Handle, fleet: &GatewayFleet, per_s: f64) -> anyhow::Result<Self> {
        let count = fleet.members.len();
        let calls = Arc::new(AckedCalls((0..count).map(|_| Mutex::default()).collect()));
        let (stop, stopped) = watch::channel(false);
        let mut reporting = JoinSet::new();
        let begun = Instant::now();
        for (at, member) in fleet.members.iter().enumerate() {
            let gateway = SteadyReporter {
                member: member.clone(),
                documents: Arc::clone(fleet.documents()),
                properties: fleet.documents().properties(&member.gateway),
                number: member.gateway.property("/number")?,
                // Stagger the gateways over one tick.
                begun: begun + TICK * at as u32 / count as u32,
                per_s: per_s / count as f64,
                at,
                calls: Arc::clone(&calls),
            };
            reporting.spawn_on(gateway.run(stopped.clone()), runtime);
        }
        let gateways = fleet.members.iter().map(|member| member.gateway.clone()).collect();
        Ok(Self { runtime: runtime.clone(), calls, stop, reporting, gateways })
    }

    /// Waits until each gateway has an ack for a call that was due at or after `since`. Returns the times at which the
    /// first and the last gateway got such an ack.
    pub(crate) fn acked_since(&mut self, since: Instant) -> anyhow::Result<(Instant, Instant)> {
        let deadline = Instant::now() + AGREE_TIMEOUT;
        loop {
            if let Some(ended) = self.reporting.try_join_next() {
                ended??;
            }
            let acked = self.calls.first_acked(since);
            if let Some((first, last)) = acked.iter().min().zip(acked.iter().max())
                && let (Some(first), Some(last)) = (first, last)
            {
                return Ok((*first, *last));
            }
            if Instant::now() > deadline {
                let mut silent = self.gateways.iter().zip(&acked).filter(|(_, acked)| acked.is_none());
                let status = silent.next().map(|(gateway, _)| gateway.status());
                let others = silent.count();
                bail!("a gateway is not acked anything for {AGREE_TIMEOUT:?}, and {others} others: {status:?}");
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Stops reporting and waits for the last acks. Returns the acked calls, and each gateway's report count.
    pub(crate) fn end(mut self) -> anyhow::Result<(Arc<AckedCalls>, Vec<u64>)> {
        let _ = self.stop.send(true);
        let mut reports = vec![0; self.calls.0.len()];
        self.runtime.block_on(async {
            let ending = async {
                while let Some(ended) = self.reporting.join_next().await {
                    let (at, made) = ended??;
                    reports[at] = made;
                }
                anyhow::Ok(())
            };
            tokio::time::timeout(AGREE_TIMEOUT, ending).await.context("the last reports are not acked")?
        })?;
        Ok((self.calls, reports))
    }
}

/// A gateway that reports at a steady rate.
struct SteadyReporter {
    member: FleetGateway,
    documents: Arc<ReportDocuments>,
    properties: Arc<Vec<Property>>,
    /// A property with a unique number in each report, so that every report changes its twin.
    number: Property,
    begun: Instant,
    per_s: f64,
    at: usize,
    calls: Arc<AckedCalls>,
}

impl SteadyReporter {
    /// Reports until stopped. Returns the gateway's index and its report count.
    async fn run(self, mut stop: watch::Receiver<bool>) -> anyhow::Result<(usize, u64)> {
        let mut ticks = tokio::time::interval_at(self.begun.into(), TICK);
        let mut under_way = JoinSet::new();
        let mut made = 0;
        loop {
            let due = tokio::select! {
                due = ticks.tick() => due.into_std(),
                _ = stop.changed() => break,
            };
            let upto = ((due + TICK - self.begun).as_secs_f64() * self.per_s) as u64;
            if upto > made {
                under_way.spawn(self.call(due, made..upto));
                made = upto;
            }
            while let Some(ended) = under_way.try_join_next() {
                ended??;
            }
            ensure!(under_way.len() < UNDER_WAY_MAX, "{:.0} reports a second of a gateway are too many", self.per_s);
        }
        while let Some(ended) = under_way.join_next().await {
            ended??;
        }
        Ok((self.at, made))
    }

    fn call(
        &self,
        due: Instant,
        numbers: std::ops::Range<u64>,
    ) -> impl Future<Output = anyhow::Result<()>> + Send + 'static {
        let devices = self.member.devices.len() as u64;
        let report = |number: u64| {
            let device = self.member.devices[(number % devices) as usize].clone();
            let report = self.documents.update(number, device, &self.properties);
            report.set(&self.number, Value::from(number.cast_signed()))
        };
        let reports = numbers.map(report).collect();

        let gateway = self.member.gateway.clone();
        let calls = Arc::clone(&self.calls);
        let at = self.at;
        async move {
            match gateway.update_all(reports).await?.acked().await {
                // Refusals are counted at the end, as dead letters.
                Err(NotAcked::Refused(_)) => return Ok(()),
                acked => acked?,
            }
            let mut calls = calls.0[at].lock();
            calls.push(AckedCall { due, acked: Instant::now() });
            Ok(())
        }
    }
}

impl AckedCalls {
    /// Returns, for each gateway, the time of the first ack of a call that was due at or after `since`.
    fn first_acked(&self, since: Instant) -> Vec<Option<Instant>> {
        let of_gateway = |calls: &Mutex<Vec<AckedCall>>| {
            let calls = calls.lock();
            let later = calls.iter().rev().take_while(|call| call.acked >= since);
            later.filter(|call| call.due >= since).map(|call| call.acked).min()
        };
        self.0.iter().map(of_gateway).collect()
    }

    fn chosen(&self, is_meant: impl Fn(&AckedCall) -> bool) -> Vec<AckedCall> {
        self.0.iter().flat_map(|calls| calls.lock().iter().copied().filter(&is_meant).collect::<Vec<_>>()).collect()
    }

    /// Returns the highest latency, in milliseconds, of the calls that were due or in flight within an interval.
    pub(crate) fn longest_ms(&self, from: Instant, to: Instant) -> f64 {
        let under_way = self.chosen(|call| call.due <= to && call.acked >= from);
        under_way.iter().map(|call| call.acked - call.due).max().unwrap_or_default().as_secs_f64() * 1e3
    }

    /// Returns the latencies of the calls that were acked within an interval.
    pub(crate) fn latencies(&self, from: Instant, to: Instant) -> LatencyHistogram {
        let mut latencies = LatencyHistogram::default();
        for call in self.chosen(|call| (from..=to).contains(&call.acked)) {
            latencies.note(call.acked - call.due, 1);
        }
        latencies
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_counts_from_due_time_and_earlier_writes_show_no_takeover() {
        let begun = Instant::now();
        let at = |ms| begun + Duration::from_millis(ms);
        let call = |due, acked| AckedCall { due: at(due), acked: at(acked) };
        let calls = |calls: &[AckedCall]| Mutex::new(calls.to_vec());
        let calls = AckedCalls(vec![
            calls(&[call(0, 10), call(90, 1100), call(100, 1101), call(1000, 1102)]),
            calls(&[call(5, 8), call(95, 1200)]),
        ]);
        assert_eq!(calls.first_acked(at(100)), [Some(at(1101)), None]);
        let acked = calls.latencies(at(101), at(1150));
        assert_eq!((acked.count(), acked.ms(1.0).round() as u64), (3, 1010));
        assert_eq!(calls.longest_ms(at(0), at(95)).round() as u64, 1105, "a later ack must still count");
    }
}
