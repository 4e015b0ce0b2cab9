//! Runs one bus: sends the requests that `schedule` and `writes` choose, and passes the results to the twins.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::{Instant, sleep_until};
use twin_gateway::Path;

use super::block::Reading;
use super::frame::Failure;
use super::link::Link;
use super::map::{Bus, Unit};
use super::polls::{BlockResult, Polls, Read};
use super::register::Register;
use super::schedule::{NextRead, Reach, Schedule};
use super::served::{ServedTwins, check_name};
use super::values::UnitValues;
use super::writes::{Desired, WriteStep, Writes};
use crate::agent::Agent;
use crate::limits::{MODBUS_HEARTBEAT, MODBUS_MISSES_MAX, TICK};
use crate::subscriptions::{Notice, TwinPatterns};
use crate::twins::{Object, ReportPatch};

struct DrivenUnit {
    unit: Arc<Unit>,
    values: UnitValues,
    writes: Writes,
    heartbeat_at: Instant,
}

struct Driver {
    agent: Arc<Agent>,
    served: ServedTwins,
    bus: String,
    link: Link,
    schedule: Schedule,
    units: Vec<DrivenUnit>,
    /// The driver's start time. It is earlier than all due times, so a read scheduled for this time goes first.
    started: Instant,
}

/// Runs the driver of one bus. Never returns.
pub(crate) async fn drive(agent: Arc<Agent>, served: ServedTwins, bus: Bus) {
    let started = Instant::now();
    let schedule = Schedule::new(&bus, |index| served.known_reach(&agent, &bus.units[index]), started);
    let subscriber =
        agent.reader.subscribe(TwinPatterns(bus.units.iter().map(|unit| unit.twin.to_string()).collect()), false);

    let driven = |unit: Unit| DrivenUnit {
        values: UnitValues::new(unit.registers()),
        unit: Arc::new(unit),
        writes: Writes::default(),
        heartbeat_at: started,
    };
    let units = bus.units.into_iter().map(driven).collect();
    let mut driver = Driver { agent, served, bus: bus.name, link: Link::new(bus.link), schedule, units, started };

    loop {
        let Some(NextRead { due, index, read }) = driver.schedule.next() else { return std::future::pending().await };
        tokio::select! {
            biased;
            notice = subscriber.next() => {
                let Notice::Desired(twin) = notice else { continue };
                for index in 0..driver.units.len() {
                    if driver.units[index].unit.twin == twin {
                        driver.follow_desired(index).await;
                    }
                }
            }
            () = sleep_until(due) => driver.poll(index, read).await,
        }
    }
}

impl Driver {
    async fn follow_desired(&mut self, index: usize) {
        let unit = Arc::clone(&self.units[index].unit);
        for register in unit.registers().filter(|register| register.is_writable) {
            let desired = self.desired(&unit, register);
            let step = self.units[index].writes.desire(register, desired.as_ref(), self.started);
            if let Some((desired, step)) = desired.zip(step) {
                self.take_step(index, register, &desired, step).await;
            }
        }
    }

    async fn poll(&mut self, index: usize, read: Read) {
        let result = self.link.read(self.units[index].unit.address, read.span).await;
        let noted = self.schedule.note(index, read, result, self.link.latency, Instant::now());
        for (index, reach) in noted.declared {
            self.declare(index, reach);
        }
        if let Some(block) = noted.block {
            self.report(index, &block);
            self.compare(index, &block).await;
        }
    }

    fn declare(&mut self, index: usize, reach: Reach) {
        let DrivenUnit { unit, values, writes, .. } = &mut self.units[index];
        if let Reach::Dead(reason) | Reach::BehindDeadBus(reason) = &reach {
            values.lost();
            writes.lost();
            let is_deleted = self.agent.twins.lock().by_id.get(&unit.twin).is_some_and(|twin| twin.is_deleted());
            if is_deleted {
                // The device's twin is deleted and cannot show this fault, so report it as a failure of the box.
                let error = format!("its twin {} is gone, so edit the map; {reason}", unit.twin);
                self.agent.health.set(&check_name(unit), Err(error));
            } else {
                self.agent.health.set_for_devices(&check_name(unit), Err(reason.clone()));
            }
        }
        self.served.declare(&self.agent, (&self.bus, unit), reach, self.schedule.lease(index));
    }

    fn report(&mut self, index: usize, (block, words): &BlockResult) {
        let unit = Arc::clone(&self.units[index].unit);
        let now = Instant::now();
        if now >= self.units[index].heartbeat_at {
            self.units[index].values.forget_reports();
            self.units[index].heartbeat_at = now + MODBUS_HEARTBEAT;
        }

        let check = check_name(&unit);
        let mut patch = ReportPatch::live(Object::new());
        for (register, reading) in block.readings(words) {
            let desired = self.desired(&unit, register).map(|desired| desired.value);
            let is_new = self.units[index].values.observe(register, &reading, desired.as_ref());
            match reading {
                Ok(value) if is_new => drop(patch.values.insert(register.property.clone(), value)),
                Ok(_) => {}
                Err(reason) => {
                    self.agent.health.unreadable(&format!("{check}.{}", register.property), &reason);
                    if is_new {
                        patch.set_unknown(Path::from_keys([register.property.as_str()]), reason);
                    }
                }
            }
        }

        if let Some(result) = self.units[index].values.check() {
            self.agent.health.set_for_devices(&check, result);
        }
        if !patch.values.is_empty() {
            self.agent.report_soon(&unit.twin, patch);
        }
    }

    /// Compares the values just read from a block with the desired values, and carries out the resulting steps, such as
    /// writes.
    async fn compare(&mut self, index: usize, (block, words): &BlockResult) {
        let unit = Arc::clone(&self.units[index].unit);
        for (register, held) in block.readings(words).filter(|(register, _)| register.is_writable && words.is_ok()) {
            if let Some(desired) = self.desired(&unit, register)
                && let Some(step) = self.units[index].writes.compare(register, &desired, &held, Instant::now())
                && !self.take_step(index, register, &desired, step).await
            {
                // Leave the other values for the next poll, so that a unit that has just died costs only one timeout.
                return;
            }
        }
    }

    /// Carries out a step for a desired value. Returns `false` if the unit did not answer a write.
    async fn take_step(&mut self, index: usize, register: &Register, desired: &Desired, step: WriteStep) -> bool {
        let DrivenUnit { unit, writes, .. } = &mut self.units[index];
        let property = &register.property;
        match step {
            WriteStep::Write(words) => {
                let result = self.link.write(unit.address, register, &words).await;
                writes.written(register, &result, Instant::now());
                if let Err(failure) = &result {
                    tracing::warn!(twin = %unit.twin, property, reason = failure.reason(), "failed to write a Modbus register");
                }
                self.schedule.polls(index).read_by(property, self.started);
                return !matches!(result, Err(Failure::NoBus(_) | Failure::NoResponse(_)));
            }
            WriteStep::ReadBy(at) => self.schedule.polls(index).read_by(property, at),
            WriteStep::Settle => self.agent.twins.lock().settle(&unit.twin, property, &desired.value),
            WriteStep::Refused(reason) => {
                self.agent.reject(&unit.twin, property, desired.revision, &reason);
                self.agent.twins.lock().settle(&unit.twin, property, &desired.value);
            }
            WriteStep::Invalid(reason) => self.agent.reject(&unit.twin, property, desired.revision, &reason),
        }
        true
    }

    fn desired(&self, unit: &Unit, register: &Register) -> Option<Desired> {
        if !register.is_writable {
            return None;
        }
        let twins = self.agent.twins.lock();
        let twin = twins.by_id.get(&unit.twin)?;
        let value = twin.current_desired()?.get(&register.property)?;
        Some(Desired {
            value: value.clone(),
            revision: twin.revision(),
            is_settled: twin.settled.has(&register.property, value),
        })
    }
}

/// Reads each register of a unit as the driver would, but without the driver's delays. An error means that the unit is
/// offline.
pub(crate) async fn read_once(link: &mut Link, unit: &Unit) -> Result<BTreeMap<String, Reading>, String> {
    let started = Instant::now();
    let mut polls = Polls::new(unit.blocks.clone(), started);
    let mut readings = BTreeMap::new();
    while readings.len() < unit.registers().count() {
        sleep_until(polls.due(started).min(Instant::now() + TICK / 10)).await;
        let read = polls.next(started);
        let result = link.read(unit.address, read.span).await;
        let failure = result.as_ref().err().cloned();
        if let (_, Some((block, words))) = polls.note(read, result, Instant::now()) {
            readings.extend(block.readings(&words).map(|(register, reading)| (register.property.clone(), reading)));
            polls.rest(block.span, Instant::now() + MODBUS_HEARTBEAT);
        }
        if let Some(failure) = failure.filter(|_| polls.misses >= MODBUS_MISSES_MAX) {
            return Err(failure.reason().to_owned());
        }
    }
    Ok(readings)
}
