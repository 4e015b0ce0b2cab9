//! Byte-based admission control, applied before a command enters any queue. The admitted bytes are bounded, so the
//! queues need no bounds of their own.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use twin_core::limits::ALARM_RESERVE_PART;

/// A byte budget shared by all commands of a cell, and a separate reserve for alarms.
///
/// **Invariant:** the reserve is charged only for alarms, for urgent requests to hooks, and for attaches that the
/// gateway marks as urgent because an alarm is waiting for them. So an overloaded node still accepts alarms. A gateway
/// that falsely marks attaches as urgent can exhaust only the reserve, which it could also do by raising alarms.
#[derive(Debug)]
pub(crate) struct AdmissionControl {
    common: ByteBudget,
    alarms: ByteBudget,
}

#[derive(Debug)]
struct ByteBudget {
    admitted_bytes: AtomicUsize,
    limit_bytes: usize,
}

impl ByteBudget {
    fn new(limit_bytes: usize) -> Self {
        Self { admitted_bytes: AtomicUsize::new(0), limit_bytes }
    }

    fn admitted_bytes(&self) -> usize {
        self.admitted_bytes.load(Ordering::Relaxed)
    }
}

impl AdmissionControl {
    /// Creates a budget of `limit_bytes`, plus a reserve for alarms of `limit_bytes` divided by [`ALARM_RESERVE_PART`].
    pub(crate) fn new(limit_bytes: usize) -> Arc<Self> {
        let alarms = ByteBudget::new(limit_bytes / ALARM_RESERVE_PART as usize);
        Arc::new(Self { common: ByteBudget::new(limit_bytes), alarms })
    }

    /// Admits `bytes`, or returns `None` if they do not fit. A command larger than the whole budget is admitted when
    /// the budget is unused, so that no command can starve.
    pub(crate) fn admit(self: &Arc<Self>, bytes: usize) -> Option<AdmissionPermit> {
        self.admit_as(bytes, false)
    }

    /// Like [`Self::admit`], but charges the alarms' reserve.
    pub(crate) fn admit_alarms(self: &Arc<Self>, bytes: usize) -> Option<AdmissionPermit> {
        self.admit_as(bytes, true)
    }

    fn admit_as(self: &Arc<Self>, bytes: usize, alarms: bool) -> Option<AdmissionPermit> {
        let budget = self.budget(alarms);
        let before = budget.admitted_bytes.fetch_add(bytes, Ordering::Relaxed);
        // Create the permit before the check: if the check fails, dropping the permit returns the bytes.
        let permit = AdmissionPermit { admission: self.clone(), bytes, alarms };
        (before == 0 || before + bytes <= budget.limit_bytes).then_some(permit)
    }

    fn budget(&self, alarms: bool) -> &ByteBudget {
        if alarms { &self.alarms } else { &self.common }
    }

    /// The size of the common budget in bytes, and how full it is in thousandths. Excludes the alarms' reserve.
    pub(crate) fn load(&self) -> (u64, u64) {
        let limit_bytes = self.common.limit_bytes as u64;
        (limit_bytes, self.common.admitted_bytes() as u64 * 1000 / limit_bytes.max(1))
    }

    /// The number of bytes currently admitted, including alarms.
    pub(crate) fn admitted_bytes(&self) -> usize {
        self.common.admitted_bytes() + self.alarms.admitted_bytes()
    }
}

/// A permit for admitted bytes. Dropping it returns the bytes to their budget.
#[derive(Debug)]
pub(crate) struct AdmissionPermit {
    admission: Arc<AdmissionControl>,
    bytes: usize,
    alarms: bool,
}

impl Drop for AdmissionPermit {
    fn drop(&mut self) {
        self.admission.budget(self.alarms).admitted_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admission_over_the_budget_is_refused_and_charges_nothing() {
        let admission = AdmissionControl::new(100);
        let first = admission.admit(60).unwrap();
        assert!(admission.admit(41).is_none());
        assert_eq!(admission.admitted_bytes(), 60);
        let second = admission.admit(40).unwrap();
        drop(first);
        drop(second);
        assert_eq!(admission.admitted_bytes(), 0);
    }

    #[test]
    fn a_full_budget_still_admits_alarms() {
        let admission = AdmissionControl::new(160);
        // An oversized command is admitted alone, and does not use the alarms' reserve.
        let _all = admission.admit(1000).unwrap();
        assert!(admission.admit(1).is_none());
        let alarm = admission.admit_alarms(6).unwrap();
        let _other = admission.admit_alarms(4).unwrap();
        assert!(admission.admit_alarms(1).is_none(), "their share has an end, too");
        assert_eq!(admission.admitted_bytes(), 1010);
        drop(alarm);
        assert!(admission.admit_alarms(6).is_some());
    }

    #[test]
    fn a_command_larger_than_the_budget_is_admitted_alone() {
        let admission = AdmissionControl::new(100);
        let large = admission.admit(1000).unwrap();
        assert!(admission.admit(1).is_none());
        drop(large);
        assert!(admission.admit(1).is_some());
    }
}
