//! Changes `desired` and `reported` together, for a client that may write both, as with AWS's device shadows.
//!
//! **Invariant:** both sections change or neither, in one step and so in one log entry. Such a change has no sequence
//! number and needs no attachment, so a change that is sent twice is applied twice.
//!
//! **Invariant:** if such a change creates the twin, the creation and the change are committed in the same log entry.

use super::incarnation::ExistingTwin;
use super::{CommandEffect, StepContext, Twin};
use crate::aws::{
    JOB_STATUS, JobExecution, JobStatus, ShadowNames, ShadowVersions, WrittenShadows, shadow_change, shadow_names,
};
use crate::command::{ChangeKind, CommandAnswer, SectionChange};
use crate::convergence::{DesiredRejection, store_rejection};
use crate::event::TwinEventKind;
use crate::ids::{MQTT_GATEWAY, SiteId};
use crate::op::Op;
use crate::recovery::short_version;
use crate::refusal::Refusal;
use crate::report::PackedReport;
use crate::rows::{ChangedRows, RowKind};
use crate::section::PackedReported;
use crate::section::Reported;
use crate::view::state_version;

/// Changes to `desired` and `reported` that are made in one step.
pub(super) struct DesiredAndReportedChange {
    pub(super) desired: Option<SectionChange>,
    pub(super) reported: Option<SectionChange>,
    /// Precondition: the combined version of `desired` and `reported` that the twin must have.
    pub(super) state_version: Option<u64>,
}

impl Twin {
    /// Applies both changes, creating the twin if allowed. Returns the effect, and the twin's `state_version` from
    /// before the change. The caller adds the view to the answer.
    pub(super) fn change_both(
        &mut self,
        site: SiteId,
        may_create: bool,
        changes: DesiredAndReportedChange,
        context: StepContext,
    ) -> Result<(CommandEffect, u64), Refusal> {
        if self.exists() || !may_create {
            let existing = self.existing_mut()?;
            if site != existing.head.site {
                return Err(Refusal::OtherSite { site: existing.head.site.clone() });
            }
            return existing.change_both(changes, context);
        }

        if let Some(expected) = changes.state_version {
            let message = format!("the update expects version {expected}, but there is no twin {}", self.id);
            return Err(Refusal::PreconditionFailed { message });
        }

        let mut existing = ExistingTwin::begin(site, context.floor, context.now);
        let (mut effect, before) = existing.change_both(changes, context)?;
        self.existing = Some(Box::new(existing));
        effect.changed = ChangedRows::CREATED;
        effect.events.insert(0, TwinEventKind::Created);
        Ok((effect, before))
    }
}

impl ExistingTwin {
    fn state_version(&self) -> u64 {
        state_version(self.desired.section().version(), self.hot.reported.version())
    }

    fn change_both(
        &mut self,
        changes: DesiredAndReportedChange,
        context: StepContext,
    ) -> Result<(CommandEffect, u64), Refusal> {
        let DesiredAndReportedChange { desired, reported, state_version } = changes;
        let before = self.state_version();
        let is_other = |expected: &u64| short_version(*expected) != short_version(before);
        if let Some(expected) = state_version.filter(is_other) {
            let message =
                format!("version {expected} was given, but the twin's current version is {}", short_version(before));
            return Err(Refusal::PreconditionFailed { message });
        }

        let next = match reported {
            Some(change) => {
                let mut next = self.hot.reported.to_section();
                let is_again = matches!(change.kind, ChangeKind::Again(_));
                let ops = next.ops_of(shadow_change(&next, change))?;
                let applied = if is_again { next.apply_again(ops, context.now) } else { next.apply(ops, context.now) };
                applied?.map(|ops| (next, ops))
            }
            None => None,
        };

        let desired = desired.map(|change| shadow_change(self.desired.section(), change));
        // Store `reported` only after this call, which is the last that can refuse the command.
        let mut effect = self.steer(None, desired, context, None)?;
        let is_desired_written = self.state_version() != before;

        if let Some((next, ops)) = next {
            let written = self.store_reported(&next, &ops, &mut effect);
            if let Some(versions) = self.head.shadow_versions.as_mut().filter(|_| is_desired_written) {
                versions.merge_steps(&written);
                effect.changed.insert(RowKind::Head);
            }
            if context.observed {
                let version = next.version();
                let ops = PackedReport::from(&ops[..]);
                effect = effect.event(TwinEventKind::Reported { version, ops });
            }
            if ops.iter().any(writes_job_status) {
                self.follow_job(&next, &mut effect);
            }
        }

        Ok((CommandEffect { answer: CommandAnswer::Done, ..effect }, before))
    }

    /// Stores `next` as the `reported` section; `ops` are the effective operations that produced it. Returns the AWS
    /// shadows that the operations wrote, or an empty set if the shadows do not have their own versions.
    pub(super) fn store_reported(&mut self, next: &Reported, ops: &[Op], effect: &mut CommandEffect) -> WrittenShadows {
        let before = std::mem::replace(&mut self.hot.reported, PackedReported::from(next));
        effect.changed.insert(RowKind::Hot);
        if self.head.shadow_versions.is_none() {
            return WrittenShadows::default();
        }

        let written = WrittenShadows::of(ops, &before.to_section(), next);
        self.count_shadow_write(&written, effect);
        written
    }

    /// Switches the twin's AWS shadows from one shared version to a separate version per shadow.
    pub(super) fn begin_shadow_versions(&mut self) -> CommandEffect {
        if self.head.shadow_versions.is_some() {
            return CommandEffect::unchanged(CommandAnswer::Duplicate);
        }
        self.head.shadow_versions = Some(Box::new(ShadowVersions::begin(self.state_version(), self.shadow_names())));
        CommandEffect::done(RowKind::Head)
    }

    /// Advances the shadows' versions after a change of one section has been stored.
    pub(super) fn count_shadow_write(&mut self, written: &WrittenShadows, effect: &mut CommandEffect) {
        if written.is_only_classic() {
            return;
        }
        let existing = self.shadow_names();
        if let Some(versions) = &mut self.head.shadow_versions {
            versions.count(written, &existing);
            effect.changed.insert(RowKind::Head);
        }
    }

    fn shadow_names(&self) -> ShadowNames {
        shadow_names(self.desired.section()).chain(shadow_names(&self.hot.reported.to_section())).collect()
    }

    /// Updates convergence from the AWS job's new status: a started job counts as delivered, and a failed job as
    /// rejected.
    fn follow_job(&mut self, reported: &Reported, effect: &mut CommandEffect) {
        let Some(job) = JobExecution::read(self.desired.section(), reported) else { return };
        let version = job.written;
        // Do not raise `delivered` if a gateway or an Azure device uses it as its resume point, since that gateway or
        // device would then skip changes that it never received.
        let is_resumed_from =
            self.head.listens != 0 || self.gateway().is_some_and(|gateway| gateway.name.as_str() != MQTT_GATEWAY);
        if job.status != JobStatus::Queued && !is_resumed_from && self.head.delivered < version {
            self.head.delivered = version;
            effect.changed.insert(RowKind::Head);
            effect.events.push(TwinEventKind::Delivered { version });
        }
        if let Some((path, reason)) = job.rejection() {
            let rejection = DesiredRejection { path: path.clone(), version, reason: reason.clone() };
            store_rejection(&mut self.head.rejections, rejection);
            effect.changed.insert(RowKind::Head);
            effect.events.push(TwinEventKind::Rejected { path, version, reason });
        }
    }
}

fn writes_job_status(op: &Op) -> bool {
    op.path().keys().first().is_some_and(|key| **key == *JOB_STATUS)
}
