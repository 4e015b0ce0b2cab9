//! Stranded reports: reports that were still in the outbox when their device's twin was deleted or moved to another
//! site.

use std::collections::BTreeSet;

use twin_core::command::StateBody;
use twin_core::ids::TwinId;
use twin_core::numbers::WallTime;
use twin_core::op::Op;

use crate::core::{GatewayCore, lane_of};
use crate::gateway::Gateway;
use crate::outbox::body::Body;
use crate::outbox::dead_letters::{DeadLetter, DeadLetterId};
use crate::outbox::format::Class;
use crate::outbox::lane::PendingMessage;

/// A report that the node has refused because the site no longer has its twin.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StrandedReport {
    /// The id of the dead letter that holds the report.
    pub id: DeadLetterId,
    /// The time of measurement, by the cluster's clock.
    pub measured_at: WallTime,
    /// Whether `measured_at` is an estimate.
    pub is_approximate: bool,
    /// The reported values, as patch operations.
    pub ops: Vec<Op>,
}

fn stranded_ops(letter: &DeadLetter) -> Option<&Vec<Op>> {
    let Some(Body::State(StateBody::Report(ops))) = &letter.body else { return None };
    ["twin-not-found", "other-site"].contains(&letter.code.as_str()).then_some(ops)
}

impl Gateway {
    /// Returns the devices whose reports are stuck in the queue, or have become dead letters, because the site has no
    /// twin for the device.
    pub fn stranded_devices(&self) -> BTreeSet<TwinId> {
        let core = self.shared().core.lock();
        let dead = core.dead.after(None, usize::MAX).filter(|(_, letter)| stranded_ops(letter).is_some());
        let refused = core.twins.iter().filter(|twin| twin.registration.refusal().is_some());
        let waiting = refused.filter(|twin| !twin.lanes[lane_of(Class::State)].is_empty());
        dead.map(|(_, letter)| letter.twin.clone()).chain(waiting.map(|twin| twin.id.clone())).collect()
    }

    /// Returns up to `at_most` of a device's oldest stranded reports that were measured before `until`. If the dead
    /// letters hold no such report, first moves matching reports from the device's queue to the dead letters.
    pub fn stranded_reports(&self, twin: &TwinId, until: WallTime, at_most: usize) -> Vec<StrandedReport> {
        self.shared().with(|core, now| {
            let listed = core.stranded_letters(twin, until, at_most);
            let Some(index) = core.by_id.get(twin).copied().filter(|_| listed.is_empty()) else { return listed };
            let device = &core.twins[index as usize];
            let is_earlier = |pending: &&PendingMessage| {
                core.ages
                    .measured_at(pending.stay.boot, core.ages.measurement(pending))
                    .is_none_or(|(at, _)| at < until)
            };
            let last = device.lanes[lane_of(Class::State)].iter().take(at_most).take_while(is_earlier).last();
            if let Some((last_key, why)) = last.map(|pending| pending.key).zip(device.registration.refusal().cloned()) {
                core.dead_letter_where(index, Class::State, &why, |_, pending| pending.key <= last_key);
                core.enforce_budget(index, now);
            }
            core.stranded_letters(twin, until, at_most)
        })
    }
}

impl GatewayCore {
    fn stranded_letters(&self, twin: &TwinId, until: WallTime, at_most: usize) -> Vec<StrandedReport> {
        let own = self.dead.after(None, usize::MAX).filter(|(_, letter)| letter.twin == *twin);
        let reports = own.filter_map(|(id, letter)| {
            let measured = self.ages.measured_at(letter.stay.boot, self.dead.measurement(id)?);
            let (measured_at, is_approximate) = measured.filter(|(at, _)| *at < until)?;
            Some(StrandedReport { id, measured_at, is_approximate, ops: stranded_ops(letter)?.clone() })
        });
        reports.take(at_most).collect()
    }
}
