//! Method calls: filters out duplicate and stale calls, and queues the responses.

use twin_core::ids::TwinId;
use twin_core::numbers::CallNo;
use twin_transports::codec::Frame;
use twin_transports::frames::device::{Call, CallOutcome, CallResult};

use crate::core::GatewayCore;
use crate::limits::CALL_RESULTS_MAX;

/// The next step for an incoming method call.
#[derive(Debug)]
pub(crate) enum CallStep {
    /// Run the call's handler.
    Run(Call),
    /// Do nothing: the call is a duplicate, comes from a former leader, or has already been answered with `NotHere`.
    Done,
}

/// The method call numbers received for one device, for duplicate detection. The node sends each call from a separate
/// task, so concurrent calls can arrive in any order.
#[derive(Debug, Default)]
pub(crate) struct SeenCalls {
    highest: u64,
    /// Bit `n` is set if call `highest - n` has arrived.
    recent: u64,
}

impl SeenCalls {
    /// Records a call number, and returns whether it is certainly new. A number that is 64 or more below the highest
    /// counts as a duplicate.
    fn admit(&mut self, call: CallNo) -> bool {
        let shifted = |bits: u64, by: u64| if by < u64::from(u64::BITS) { bits << by } else { 0 };
        if call.get() > self.highest {
            self.recent = shifted(self.recent, call.get() - self.highest);
            self.highest = call.get();
        }
        let bit = shifted(1, self.highest - call.get());
        let is_new = (bit & !self.recent) != 0;
        self.recent |= bit;
        is_new
    }
}

impl GatewayCore {
    /// Handles an incoming method call. **Invariant:** a call runs at most once, and a call from a former leader never
    /// runs.
    pub(crate) fn call(&mut self, call: Call) -> CallStep {
        if call.owner < self.owner {
            self.counters.stale_owner_frames += 1;
            return CallStep::Done;
        }
        self.owner = call.owner;
        let known = self.by_id.get(&call.twin).copied();
        let Some(index) = known.filter(|index| self.twins[*index as usize].serving) else {
            self.answer_call(call.twin, call.call, CallOutcome::NotHere);
            return CallStep::Done;
        };
        if self.twin_mut(index).calls.admit(call.call) { CallStep::Run(call) } else { CallStep::Done }
    }

    /// Queues the response to a method call. The response is dropped if the session ends, since the caller is then told
    /// that the outcome is unknown anyway.
    pub(crate) fn answer_call(&mut self, twin: TwinId, call: CallNo, outcome: CallOutcome) {
        if self.session.is_none() || self.call_results.len() >= CALL_RESULTS_MAX {
            tracing::warn!(%twin, %call, "failed to send method response; the call will time out");
            return;
        }
        self.counters.calls += 1;
        self.call_results.push_back(CallResult { twin, call, outcome });
        self.wakes.control = true;
    }

    /// Takes the next frames for the control stream. Method responses go first, because their callers are waiting.
    pub(crate) fn take_control(&mut self, now: std::time::Duration) -> Vec<Frame> {
        let mut frames: Vec<Frame> = self.call_results.drain(..).map(Frame::from).collect();
        frames.extend(self.take_attach(now).map(Frame::from));
        frames.extend(self.take_background_attach(now).map(Frame::from));
        frames.extend(self.take_quota_request().map(Frame::from));
        frames.extend(self.take_detach().map(Frame::from));
        frames.extend(self.take_received().map(Frame::from));
        frames
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reordered_call_runs_once_unless_too_far_behind() {
        let mut seen = SeenCalls::default();
        let arrived = [3, 1, 3, 1, 2, 2, 67, 3, 4, 4, 1_000, 936, 937, 67, u64::MAX, 1_000];
        let run: Vec<u64> = arrived.into_iter().filter(|call| seen.admit(CallNo::new(*call))).collect();
        assert_eq!(run, [3, 1, 2, 67, 4, 1_000, 937, u64::MAX]);
    }
}
