//! Merges a device's unsent reports when outbox space or flash budget is low. Merging loses readings, so monitored
//! devices are merged last, and get an alarm about the gap.

use std::time::Duration;

use twin_core::alarm::{Alarm, Severity};
use twin_core::command::StateBody;
use twin_core::ids::TwinId;
use twin_core::numbers::{Seq, Stay};
use twin_core::value::Value;

use crate::core::admission::AppendError;
use crate::core::append::MessageDrafts;
use crate::core::{GatewayCore, TwinIndex, lane_of};
use crate::limits::{
    COALESCE_MONITORED_FROM_PERCENT, COALESCE_MONITORED_FROM_SCARCITY, COALESCE_NEIGHBOURS_MAX, TWINS_MAX,
};
use crate::outbox::body::{Body, decode_body, encode_body};
use crate::outbox::chunks::RemovalReason;
use crate::outbox::coalesce::coalesce;
use crate::outbox::dictionary::DictionaryLengthNeeded;
use crate::outbox::format::Class;
use crate::outbox::lane::PendingMessage;

/// The name of the alarm that a monitored device gets when its readings are being merged. Its severity is `info`.
pub const MERGED_ALARM: &str = "readings-merged";

/// Whether `MERGED_ALARM` has been raised for a monitored device since the last session began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadingsGap {
    None,
    Announced,
}

/// The result of merging a report with the unsent reports before it.
pub(super) struct CoalescedReport {
    pub(super) first: Seq,
    pub(super) body: Vec<u8>,
    pub(super) paths: DictionaryLengthNeeded,
}

impl GatewayCore {
    /// Sets whether a device is monitored. Merging of a monitored device's reports starts later than for other devices.
    pub(crate) fn set_monitored(&mut self, id: &TwinId, is_monitored: bool) -> Result<(), AppendError> {
        if !is_monitored {
            self.monitored.remove(id);
        } else if !self.monitored.contains_key(id) {
            if self.monitored.len() >= TWINS_MAX {
                return Err(AppendError::TooManyTwins { max: TWINS_MAX });
            }
            self.monitored.insert(id.clone(), ReadingsGap::None);
        }
        Ok(())
    }

    /// Returns whether this device's unsent reports should be merged now.
    pub(super) fn merges_reports_of(&self, index: TwinIndex) -> bool {
        self.should_merge()
            && (!self.monitored.contains_key(&self.twins[index as usize].id)
                || (self.session.is_none() && self.flash.scarcity() > COALESCE_MONITORED_FROM_SCARCITY)
                || self.stays_above(COALESCE_MONITORED_FROM_PERCENT))
    }

    /// Merges a report with the unsent reports directly before it. The merged message covers all of their sequence
    /// numbers, so that recovery after a crash can tell which messages it replaces.
    ///
    /// **Invariant:** only reports of the same origin are merged, so a value from another source, such as a retained
    /// MQTT message, never counts as the device's own reading.
    pub(super) fn coalesced(
        &mut self,
        index: TwinIndex,
        (stay, number): (Stay, Seq),
        origin: u8,
        body: &[u8],
    ) -> Option<CoalescedReport> {
        let lane = lane_of(Class::State);
        let neighbour = |core: &Self, first: Seq| {
            let joins = |before: &&PendingMessage| {
                !before.sent
                    && before.stay == stay
                    && before.last.next() == first
                    && core.ages.measurement(before).detail.origin == origin
            };
            core.twins[index as usize].lanes[lane].last_unsent().filter(joins).cloned()
        };
        neighbour(self, number)?;

        let decoded = decode_body(Class::State, body, &self.dictionary.read()).ok()?;
        let Body::State(StateBody::Report(mut ops)) = decoded else { return None };

        let mut first = number;
        for _ in 0..COALESCE_NEIGHBOURS_MAX {
            let Some(before) = neighbour(self, first) else { break };
            // Most of a long backlog is only on disk. When the outbox is nearly full, reading from disk while holding
            // the core's lock is better than not merging.
            let Some(Body::State(StateBody::Report(older))) = self.body_of(Class::State, &before) else { break };
            let Some(merged) = coalesce(&older, &ops) else { break };
            ops = merged;
            first = before.first;
            let Some(gone) = self.twins[index as usize].lanes[lane].pop_unsent_back() else { break };
            self.forget(&gone, RemovalReason::Merged);
            self.counters.coalesced += 1;
        }

        if first == number {
            return None;
        }

        let mut body = Vec::new();
        let paths = encode_body(&Body::State(StateBody::Report(ops)), &mut self.dictionary.write(), &mut body);
        Some(CoalescedReport { first, body, paths })
    }

    /// Raises [`MERGED_ALARM`] for monitored devices whose reports were just merged, at most once per device until the
    /// next session starts.
    pub(super) fn announce_gaps(&mut self, merged: Vec<TwinIndex>, now: Duration) {
        for index in merged {
            let id = self.twins[index as usize].id.clone();
            if self.monitored.get(&id) != Some(&ReadingsGap::None) {
                continue;
            }
            let payload =
                Value::from("the gateway's outbox is short of room or of flash budget: earlier readings are lost");
            let raised_at = self.ages.time(now);
            let alarm = Alarm { name: MERGED_ALARM.to_owned(), severity: Severity::Info, raised_at, payload };
            let drafts = MessageDrafts::one(id.clone(), &Body::Alarm(Some(Box::new(alarm))), &self.dictionary);
            // If the outbox does not accept the alarm, it is retried at the next merge.
            if self.append(drafts, now).is_ok() {
                self.monitored.insert(id, ReadingsGap::Announced);
            }
        }
    }
}
