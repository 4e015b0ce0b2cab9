//! Discards queued reports that turn out to be outdated when a device is taken over.
//!
//! While a gateway waits to attach a device, the previous gateway may deliver newer readings. The attach response gives
//! the age of the twin's latest reading. Ages are compared instead of times, since a gateway's wall clock may be wrong.
//!
//! Discarding all queued reports instead would lose the reports that only the new gateway received. The age comes from
//! the node's wall clock, so that clock affects which reports are discarded. It affects neither the order of reports
//! nor which gateway serves the device.

use twin_core::numbers::Seq;
use twin_core::refusal::Refusal;

use crate::core::refusals::placeholder;
use crate::core::{GatewayCore, lane_of};
use crate::outbox::format::Class;
use crate::outbox::lane::PendingMessage;

impl GatewayCore {
    /// Moves queued reports that are older than their twin's latest reading to the dead letters. Call before
    /// [`Self::attach_results`].
    pub(crate) fn discard_outdated(&mut self, request: u64, reading_ages: &[(u32, u64)]) {
        for (place, age_ms) in reading_ages {
            let Some(asked) = self.attaches.get(&request) else { return };
            let Some((index, stay)) = asked.stays.get(*place as usize).copied() else { continue };
            // The node measured the age after the request was sent, so the twin's reading was taken at or after
            // `read_ms`. The extra millisecond allows for the rounding of both clocks.
            let read_ms = (asked.since.as_millis() as u64).saturating_sub(age_ms.saturating_add(1));

            let twin = &self.twins[index as usize];
            // Skip a `Stay` that was already attached, whose messages may be in flight, and a `Stay` from an earlier
            // boot, whose messages have no append time.
            if stay.boot != self.boot || twin.stays.last_attached().is_some_and(|(attached, _)| attached == stay) {
                continue;
            }

            let is_outdated = |pending: &PendingMessage| pending.appended_ms < read_ms;
            let outdated = twin.lanes[lane_of(Class::State)].iter().take_while(|pending| is_outdated(pending));
            let Some(last) = outdated.filter(|pending| pending.stay == stay).map(|pending| pending.last).last() else {
                continue;
            };

            self.dead_letter_where(index, Class::State, &Refusal::Superseded, |_, pending| is_outdated(pending));
            let twin = self.twin_mut(index);
            if twin.stays.current() == Some(stay) || twin.front_stay(Class::State) == Some(stay) {
                let lost = placeholder(Class::State, Refusal::Superseded.code());
                twin.lanes[lane_of(Class::State)].push_placeholder(stay, Seq::new(1), last, lost);
            }
        }
    }
}
