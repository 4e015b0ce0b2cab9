//! Schedules the requests of one bus: writes first, then the poll that is due longest.
//!
//! A unit that is silent or slow is polled less often, so that it takes at most a tenth of the time of a bus that it shares.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::link::Link;
use super::map::{Bus, Unit};
use super::unit::{UnitValues, WriteStep};
use crate::agent::Agent;
use crate::limits::{MODBUS_BACKOFF_MAX, MODBUS_HEARTBEAT, TICK};
use crate::subscriptions::{Notice, TwinPatterns};
use crate::twins::{Object, ReportPatch};

/// A silent or slow unit rests for this many times as long as its request took.
const REST_TIMES: u32 = 10;
/// A response that takes longer than this share of the timeout counts as slow.
const SLOW_DIVISOR: u32 = 4;

struct PolledUnit {
    unit: Unit,
    /// The name of its check in the self-test.
    check: String,
    values: UnitValues,
    /// When each block is read next.
    due: Vec<Instant>,
    /// The wait after the latest timeout; zero while the unit answers.
    backoff: Duration,
    heartbeat_at: Instant,
    /// May a write or a rejection be due?
    has_writes: bool,
}

/// Never returns.
pub(crate) fn drive(agent: Arc<Agent>, bus: Bus) -> impl Future<Output = ()> {
    let now = Instant::now();
    let polled = |unit: Unit| {
        let check = format!("modbus unit {}", unit.name);
        agent.health.expect(&check);
        let (values, due) = (UnitValues::default(), vec![now; unit.blocks.len()]);
        PolledUnit { unit, check, values, due, backoff: Duration::ZERO, heartbeat_at: now, has_writes: false }
    };
    let units = bus.units.into_iter().map(polled).collect();
    run(agent, Link::new(bus.link), units)
}

async fn run(agent: Arc<Agent>, mut link: Link, mut units: Vec<PolledUnit>) {
    let subscriber =
        agent.reader.subscribe(TwinPatterns(units.iter().map(|polled| polled.unit.twin.to_string()).collect()), false);
    let is_shared = units.len() > 1;
    loop {
        let Some((due, unit, block)) = next_poll(&units) else { return std::future::pending().await };
        tokio::select! {
            biased;
            notice = subscriber.next() => {
                let Notice::Desired(twin) = notice else { continue };
                let (desired, version) = agent.reader.desired(&twin).unwrap_or_default();
                for PolledUnit { unit, values, has_writes, .. } in units.iter_mut().filter(|polled| polled.unit.twin == twin) {
                    values.desire(unit.blocks.iter().flat_map(|block| &block.registers), &desired, version);
                    *has_writes = true;
                }
            }
            () = sleep_until(due) => units[unit].poll(&agent, &mut link, block, is_shared).await,
        }
        for polled in &mut units {
            while std::mem::take(&mut polled.has_writes) {
                polled.write(&agent, &mut link, is_shared).await;
            }
        }
    }
}

/// The earliest due time, with the indices of its unit and block.
fn next_poll(units: &[PolledUnit]) -> Option<(Instant, usize, usize)> {
    let blocks = units
        .iter()
        .enumerate()
        .flat_map(|(unit, polled)| polled.due.iter().enumerate().map(move |(block, due)| (*due, unit, block)));
    blocks.min()
}

impl PolledUnit {
    async fn poll(&mut self, agent: &Agent, link: &mut Link, index: usize, is_shared: bool) {
        let (begun, block) = (Instant::now(), &self.unit.blocks[index]);
        let values = match link.read_block(self.unit.address, block).await {
            Ok(values) => values,
            Err(error) => return self.back_off(agent, begun, error),
        };
        let (now, mut patch) = (Instant::now(), Object::new());
        // A late poll does not shift the following ones, and missed ones are not made up for.
        self.due[index] = (self.due[index] + block.every).max(now);
        if is_shared && now - begun > link.settings.timeout / SLOW_DIVISOR {
            self.due[index] = self.due[index].max(now + (now - begun) * REST_TIMES);
        }
        if now >= self.heartbeat_at {
            self.values.forget_reports();
            self.heartbeat_at = now + MODBUS_HEARTBEAT;
        }
        for (register, value) in block.registers.iter().zip(values) {
            match value {
                Ok(value) if self.values.observe(register, &value) => {
                    drop(patch.insert(register.property.clone(), value));
                }
                Ok(_) => {}
                Err(error) => agent.health.unreadable(&format!("{}.{}", self.check, register.property), &error),
            }
        }
        agent.health.set(&self.check, Ok(()));
        if !patch.is_empty() {
            agent.report_soon(&self.unit.twin, ReportPatch::live(patch));
        }
        (self.backoff, self.has_writes) = (Duration::ZERO, block.registers.iter().any(|register| register.is_writable));
    }

    /// Takes the next step for one desired value. A write is read back at once.
    async fn write(&mut self, agent: &Agent, link: &mut Link, is_shared: bool) {
        let next = self.unit.blocks.iter().enumerate().find_map(|(index, block)| {
            block
                .registers
                .iter()
                .find_map(|register| self.values.next_step(register).map(|step| (index, register.clone(), step)))
        });
        let Some((block, register, step)) = next else { return };
        let begun = Instant::now();
        match step {
            WriteStep::Reject { version, reason } => {
                agent.reject(&self.unit.twin, &register.property, version, &reason);
            }
            WriteStep::Write(words) => match link.write(self.unit.address, &register, words).await {
                Ok(response) => {
                    self.values.written(
                        &register,
                        response.err().map(|exception| format!("the device returned a Modbus exception: {exception}")),
                    );
                    // Some devices take a moment to show a written value, so only the first read-back is immediate.
                    if self.values.is_first_attempt(&register) {
                        let due = self.due[block];
                        self.poll(agent, link, block, is_shared).await;
                        if self.backoff.is_zero() {
                            self.due[block] = due;
                        }
                    }
                    self.due[block] = self.due[block].min(Instant::now() + self.backoff.max(TICK));
                }
                Err(error) => self.back_off(agent, begun, error),
            },
        }
        self.has_writes = true;
    }

    fn back_off(&mut self, agent: &Agent, begun: Instant, error: String) {
        let now = Instant::now();
        self.backoff = (self.backoff * 2).max((now - begun) * REST_TIMES).clamp(TICK, MODBUS_BACKOFF_MAX);
        self.due.fill(now + self.backoff);
        self.values.lost();
        agent.health.set(&self.check, Err(error));
    }
}
