//! Decides when a unit's desired values are written, and when they are rejected. No I/O.
//!
//! Each decision follows a fresh reading, so nothing is written blindly, and a write whose response was lost is not
//! repeated.

use std::collections::HashMap;
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;
use twin_backoff::Backoff;

use super::block::Reading;
use super::frame::Failure;
use super::register::Register;
use crate::limits::{MODBUS_BACKOFF_MAX, TICK, WRITE_FAILURES_MAX};
use crate::twins::is_same;

/// A property's desired value.
#[derive(Clone, Debug)]
pub(super) struct Desired {
    pub(super) value: Value,
    pub(super) revision: u64,
    /// Whether the device has already accepted or rejected the value.
    pub(super) is_settled: bool,
}

/// The next step for a desired value.
#[derive(Debug, PartialEq)]
pub(super) enum WriteStep {
    Write(Vec<u16>),
    /// Read the register by this time, and then decide again.
    ReadBy(Instant),
    /// The device has the value, so mark it as settled.
    Settle,
    /// The device has refused the value, which settles it too.
    Refused(String),
    /// The map does not allow the value. The value stays unsettled, so that it is written once the map is corrected.
    Invalid(String),
}

/// The progress of writing a desired value that the device does not have yet.
#[derive(Debug)]
struct Write {
    value: Value,
    /// Number of writes that the device has refused or acknowledged.
    answered: u8,
    /// The response to the last answered write, if it was an exception.
    refusal: Option<String>,
    backoff: Duration,
    retry_at: Instant,
    /// The reason for rejecting the value; `None` until it is rejected.
    rejection: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Writes(HashMap<String, Write>);

impl Writes {
    /// Handles a new revision of `desired`.
    pub(super) fn desire(&mut self, register: &Register, desired: Option<&Desired>, now: Instant) -> Option<WriteStep> {
        let Some(desired) = desired else {
            self.0.remove(&register.property);
            return None;
        };
        self.forget_outdated(register, desired);
        if desired.is_settled {
            // Repeat any rejection, since the value may have been removed and set again meanwhile.
            return self.0.get(&register.property)?.rejection.clone().map(WriteStep::Refused);
        }
        Some(register.encode(&desired.value).map_or_else(WriteStep::Invalid, |_| WriteStep::ReadBy(now)))
    }

    /// Compares a fresh reading with the desired value.
    pub(super) fn compare(
        &mut self,
        register: &Register,
        desired: &Desired,
        held: &Reading,
        now: Instant,
    ) -> Option<WriteStep> {
        self.forget_outdated(register, desired);
        if held.as_ref().is_ok_and(|held| is_same(held, &desired.value)) {
            self.0.remove(&register.property);
            return (!desired.is_settled).then_some(WriteStep::Settle);
        } else if desired.is_settled && !register.is_enforced {
            return None;
        }

        let words = register.encode(&desired.value).ok()?;
        let write = self.0.entry(register.property.clone()).or_insert_with(|| Write {
            value: desired.value.clone(),
            answered: 0,
            refusal: None,
            backoff: Duration::ZERO,
            retry_at: now,
            rejection: None,
        });

        let is_last = write.answered >= WRITE_FAILURES_MAX;
        if write.rejection.is_some() {
            None
        } else if now < write.retry_at && !(is_last && write.refusal.is_some()) {
            Some(WriteStep::ReadBy(write.retry_at))
        } else if is_last {
            let reason = match (&write.refusal, held) {
                (Some(refusal), _) => format!("the device refused the write: {refusal}"),
                (None, Ok(held)) => format!("the write had no effect: the device keeps the value {held}"),
                (None, Err(reason)) => format!("the write had no effect: {reason}"),
            };
            write.rejection = Some(reason.clone());
            Some(WriteStep::Refused(reason))
        } else {
            Some(WriteStep::Write(words))
        }
    }

    /// Records the response to a write. "Busy" and timeouts never count towards a rejection.
    pub(super) fn written(&mut self, register: &Register, result: &Result<(), Failure>, now: Instant) {
        let Some(write) = self.0.get_mut(&register.property) else { return };
        write.backoff = Backoff::new(TICK, MODBUS_BACKOFF_MAX).after(write.backoff);
        write.retry_at = now + write.backoff;
        if let Ok(()) | Err(Failure::Refused(_)) = result {
            write.answered += 1;
            write.refusal = result.as_ref().err().map(|refusal| refusal.reason().to_owned());
        }
    }

    /// Forgets all write attempts, because the unit is offline. Rejections are kept.
    pub(super) fn lost(&mut self) {
        self.0.retain(|_, write| write.rejection.is_some());
    }

    /// Forgets the register's write progress if it belongs to a different desired value, or records a rejection
    /// although the value is no longer settled.
    fn forget_outdated(&mut self, register: &Register, desired: &Desired) {
        let is_outdated =
            |write: &Write| !is_same(&write.value, &desired.value) || write.rejection.is_some() && !desired.is_settled;
        if self.0.get(&register.property).is_some_and(is_outdated) {
            self.0.remove(&register.property);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Simulates a register that reads as 1 each second for five minutes while 4 is desired. Returns the times of the
    /// writes in seconds, and the rejections.
    fn play(options: &str, is_settled: bool, response: &Result<(), Failure>) -> (Vec<u32>, Vec<String>) {
        let register = Register::parse("x", &format!("holding 0 i16 write {options}")).unwrap();
        let mut desired = Desired { value: json!(4), revision: 2, is_settled };
        let mut writes = Writes::default();
        let mut played = (Vec::new(), Vec::new());
        let start = Instant::now();
        for second in 0..300 {
            let now = start + TICK * second;
            match writes.compare(&register, &desired, &Ok(json!(1)), now) {
                Some(WriteStep::Write(_)) => {
                    writes.written(&register, response, now);
                    played.0.push(second);
                }
                Some(WriteStep::Refused(reason)) => {
                    desired.is_settled = true;
                    played.1.push(reason);
                }
                _ => {}
            }
        }
        played
    }

    #[test]
    fn busy_and_timeouts_are_retried_with_a_back_off_and_reject_nothing() {
        for code in [5, 6, 10, 11] {
            let expected = vec![0, 1, 3, 7, 15, 31, 63, 123, 183, 243];
            assert_eq!(play("", false, &Err(Failure::from_exception(code))), (expected, Vec::new()));
        }
    }

    #[test]
    fn three_refused_or_ineffective_writes_reject_the_value_once_even_if_it_is_enforced() {
        let refused = "the device refused the write: Modbus exception 3 (illegal data value)".to_owned();
        assert_eq!(play("enforce", false, &Err(Failure::from_exception(3))), (vec![0, 1, 3], vec![refused]));
        let ineffective = "the write had no effect: the device keeps the value 1".to_owned();
        assert_eq!(play("", false, &Ok(())), (vec![0, 1, 3], vec![ineffective]));
    }

    #[test]
    fn a_change_at_the_panel_stays_unless_the_value_is_enforced() {
        assert!(play("", true, &Ok(())).0.is_empty());
        assert_eq!(play("enforce", true, &Ok(())).0[0], 0);
    }

    #[test]
    fn a_value_that_the_device_has_is_settled_without_a_write_and_an_invalid_one_is_replaced() {
        let register = Register::parse("x", "holding 0 i16 write").unwrap();
        let desired = Desired { value: json!(4), revision: 2, is_settled: false };
        let step = |raw| Writes::default().compare(&register, &desired, &register.decode(&[raw]), Instant::now());
        assert_eq!([step(4), step(0x8000)], [Some(WriteStep::Settle), Some(WriteStep::Write(vec![4]))]);
    }
}
