//! Handles messages from the device: reports, acknowledgements, rejections, events.

use super::incarnation::ExistingTwin;
use super::{CommandEffect, StepContext};
use crate::aws::{JOB, JOB_STATUS, is_reserved, keep_job_outcome};
use crate::command::{CommandAnswer, DeviceNote, MessageSender, StateBody};
use crate::convergence::{DesiredRejection, rejection_applies, store_rejection};
use crate::event::TwinEventKind;
use crate::ids::{GatewayId, SiteId};
use crate::limits::{EVENT_BYTES_MAX, NOTE_BYTES_MAX, REASON_BYTES_MAX};
use crate::mark::{SequencePosition, check_range, place};
use crate::numbers::{Boot, Seq, Version};
use crate::path::Path;
use crate::payload::Payload;
use crate::provenance::ReportOrigin;
use crate::refusal::Refusal;
use crate::report::PackedReport;
use crate::rows::{ChangedRows, RowKind};
use crate::rules::{check_name, check_ops, check_path};
use crate::section::{OverwriteOutcome, SectionKind};

/// The content of a numbered message of the twin-state class.
#[derive(Debug, PartialEq)]
pub(super) enum StateMessageContent {
    /// A report in wire format.
    Report(PackedReport),
    Other(StateBody),
}

impl From<StateBody> for StateMessageContent {
    fn from(body: StateBody) -> Self {
        Self::Other(body)
    }
}

impl ExistingTwin {
    /// Handles a message of the twin-state class.
    ///
    /// **Invariant:** only the latest attachment may change the twin's state. Messages that a former gateway still had
    /// queued when the device roamed are superseded. A sequence number that took effect before is a duplicate,
    /// whichever gateway serves the device now. A refusal does not advance the high-water mark.
    pub(super) fn state(
        &mut self,
        sender: &MessageSender,
        first: Seq,
        last: Seq,
        content: StateMessageContent,
        context: StepContext,
    ) -> Result<CommandEffect, Refusal> {
        check_range(first, last)?;

        let current = self.is_current(sender)?;
        let seen = self.mark_of(sender).map_or_default(|mark| mark.state);
        match place(seen, first, last) {
            SequencePosition::Duplicate => return Ok(CommandEffect::unchanged(CommandAnswer::Duplicate)),
            SequencePosition::Gap { next } if current || content == StateMessageContent::Other(StateBody::Lost) => {
                return Err(Refusal::Gap { next });
            }
            SequencePosition::Gap { .. } | SequencePosition::Next => {}
        }
        if !current && content != StateMessageContent::Other(StateBody::Lost) {
            return Err(Refusal::Superseded);
        }

        let mut effect = match content {
            StateMessageContent::Report(report) if report.provenance().origin == ReportOrigin::Retained => {
                self.report(&report.filtered(|op| self.accepts_retained(op)), context)?
            }
            // A late reading changes no property. Apply it to a copy, so that an invalid report is refused rather than
            // dropped.
            StateMessageContent::Report(report) if report.provenance().origin == ReportOrigin::History => {
                self.clone().report(&report, context)?;
                CommandEffect::done(ChangedRows::NONE)
            }
            StateMessageContent::Report(report) => self.report(&report, context)?,
            StateMessageContent::Other(StateBody::Report(ops)) => {
                self.report(&PackedReport::from(&ops[..]), context)?
            }
            StateMessageContent::Other(StateBody::DesiredApplied(version)) => self.applied(version),
            StateMessageContent::Other(StateBody::DesiredRejected { path, version, reason }) => {
                self.rejected(path, version, reason)?
            }
            StateMessageContent::Other(StateBody::Lost) => CommandEffect::done(ChangedRows::NONE),
        };

        // The mark moves even if nothing else changed, since the sequence number is consumed.
        if current {
            if let Some(mark) = &mut self.hot.mark {
                mark.state = last;
            }
            effect.changed.insert(RowKind::Hot);
        } else {
            if let Some(mark) = self.marks.get_mut(&sender.gateway) {
                mark.state = last;
            }
            effect.changed.insert(RowKind::Marks);
        }

        Ok(effect)
    }

    /// Applies a report. Nearly all reports only overwrite existing leaves, and are merged into the stored bytes. Other
    /// reports are applied to the decoded tree.
    pub(super) fn report(&mut self, report: &PackedReport, context: StepContext) -> Result<CommandEffect, Refusal> {
        let mut effect = CommandEffect::done(RowKind::Hot);
        let outcome = if report.may_write(is_reserved) {
            OverwriteOutcome::NeedsTree
        } else {
            self.hot.reported.overwrite(report, context.now)
        };

        let ops = match outcome {
            OverwriteOutcome::Unchanged => return Ok(effect),
            OverwriteOutcome::Changed(reported, effective) => {
                self.hot.reported = reported;
                context.observed.then(|| report.only(effective))
            }
            OverwriteOutcome::NeedsTree => {
                let mut ops = report.unpack();
                check_ops(&ops, SectionKind::Reported)?;
                let mut reported = self.hot.reported.to_section();
                if [JOB, JOB_STATUS].into_iter().any(|key| reported.node(&Path::from_keys([key])).is_some()) {
                    keep_job_outcome(&mut ops, self.desired.section(), &reported);
                }
                let Some(ops) = reported.apply(ops, context.now)? else { return Ok(effect) };
                self.store_reported(&reported, &ops, &mut effect);
                context.observed.then(|| PackedReport::from(&ops[..]))
            }
        };
        let version = self.hot.reported.version();
        Ok(match ops {
            Some(ops) => effect.event(TwinEventKind::Reported { version, ops }),
            None => effect,
        })
    }

    fn applied(&mut self, version: Version) -> CommandEffect {
        let version = version.min(self.desired.section().version());
        // A version below the delta floor may be from a hold that has ended, and then lacked the held properties.
        if version <= self.head.acked || version < self.desired.floor() {
            return CommandEffect::done(ChangedRows::NONE);
        }
        self.head.acked = version;
        self.head.delivered = self.head.delivered.max(version);
        CommandEffect::done(RowKind::Head).event(TwinEventKind::Applied { version })
    }

    fn rejected(&mut self, path: Path, version: Version, reason: String) -> Result<CommandEffect, Refusal> {
        check_path(&path, SectionKind::Desired)?;
        if reason.len() > REASON_BYTES_MAX {
            return Err(Refusal::TooLarge {
                what: "the rejection reason".to_owned(),
                pointer: format!("/desired{path}"),
                size_bytes: reason.len() as u64,
                limit_bytes: REASON_BYTES_MAX as u64,
            });
        }
        let version = version.min(self.desired.section().version());
        let rejection = DesiredRejection { path, version, reason };
        if !rejection_applies(self.desired.section(), &rejection) {
            // The rejection is obsolete: the property has since been overwritten or removed.
            return Ok(CommandEffect::done(ChangedRows::NONE));
        }
        self.head.delivered = self.head.delivered.max(version);
        let DesiredRejection { path, version, reason } = rejection.clone();
        store_rejection(&mut self.head.rejections, rejection);
        Ok(CommandEffect::done(RowKind::Head).event(TwinEventKind::Rejected { path, version, reason }))
    }

    /// Handles a numbered event. Events need no attachment, with one exception: if the twin may have lost the gateway's
    /// mark and the event's sequence number is not 1, the gateway must attach first.
    pub(super) fn event(
        &mut self,
        sender: MessageSender,
        boot: Boot,
        seq: Seq,
        name: String,
        payload: Payload,
    ) -> Result<CommandEffect, Refusal> {
        if sender.gateway.site != self.head.site {
            return Err(Refusal::OtherSite { site: self.head.site.clone() });
        }
        check_range(seq, seq)?;
        check_name(&name, "event")?;
        payload.check_within("event", EVENT_BYTES_MAX)?;

        let (row, taken) = match &mut self.hot.mark {
            Some(mark) if mark.gateway == sender.gateway => (RowKind::Hot, mark.take_event(sender.outbox, boot, seq)?),
            _ => {
                if let Some(mark) = self.marks.get_mut(&sender.gateway) {
                    (RowKind::Marks, mark.take_event(sender.outbox, boot, seq)?)
                } else {
                    if self.may_have_lost_marks() && seq != Seq::new(1) {
                        return Err(Refusal::NotAttached);
                    }
                    let mut mark = self.new_mark(&sender);
                    let taken = mark.take_event(sender.outbox, boot, seq)?;
                    self.marks.put(mark);
                    (RowKind::Marks, taken)
                }
            }
        };

        if !taken {
            return Ok(CommandEffect::unchanged(CommandAnswer::Duplicate));
        }
        Ok(CommandEffect::done(row).event(TwinEventKind::Event { name, payload }))
    }

    /// Handles an unnumbered event. Leaves the marks unchanged, so that the event cannot disturb the device's sequence
    /// numbers.
    pub(super) fn unnumbered_event(
        &self,
        site: &SiteId,
        name: String,
        payload: Payload,
    ) -> Result<CommandEffect, Refusal> {
        if *site != self.head.site {
            return Err(Refusal::OtherSite { site: self.head.site.clone() });
        }
        check_name(&name, "event")?;
        payload.check_within("event", EVENT_BYTES_MAX)?;
        // Mark the hot row as changed, since a step's events are committed only if it changes something.
        Ok(CommandEffect::done(RowKind::Hot).event(TwinEventKind::Event { name, payload }))
    }

    /// Records that the attached gateway has received `desired` up to `version`.
    pub(super) fn delivered(&mut self, gateway: &GatewayId, version: Version) -> Result<CommandEffect, Refusal> {
        if self.hot.mark.as_ref().is_none_or(|mark| mark.gateway != *gateway) {
            return Err(Refusal::NotAttached);
        }
        let version = version.min(self.desired.section().version());
        if version <= self.head.delivered {
            return Ok(CommandEffect::unchanged(CommandAnswer::Duplicate));
        }
        self.head.delivered = version;
        Ok(CommandEffect::done(RowKind::Head).event(TwinEventKind::Delivered { version }))
    }

    /// Stores an MQTT device's subscriptions.
    pub(super) fn listens(&mut self, gateway: &GatewayId, listens: u32) -> Result<CommandEffect, Refusal> {
        if self.hot.mark.as_ref().is_none_or(|mark| mark.gateway != *gateway) {
            return Err(Refusal::NotAttached);
        }
        if self.head.listens == listens {
            return Ok(CommandEffect::unchanged(CommandAnswer::Duplicate));
        }
        self.head.listens = listens;
        Ok(CommandEffect::done(RowKind::Head))
    }

    /// Stores the device's model id or status reason, or gives its AWS shadows their own versions.
    pub(super) fn note(&mut self, note: DeviceNote, context: StepContext) -> Result<CommandEffect, Refusal> {
        let (kept, text, what) = match note {
            DeviceNote::Model(text) => (&mut self.head.model_id, text, "the model id"),
            DeviceNote::StatusReason(text) => (&mut self.head.status_reason, text, "the status reason"),
            DeviceNote::OwnShadowVersions => {
                let mut effect = self.begin_shadow_versions();
                // An AWS client with several things attaches none. Its first use after a restore decides on the hold.
                if self.hot.mark.as_ref().is_none_or(|mark| super::direct::is_direct(&mark.gateway)) {
                    self.follow_copy(Version::default(), false, context, &mut effect);
                }
                return Ok(effect);
            }
        };
        if text.len() > NOTE_BYTES_MAX {
            let message = format!("{what} has {} bytes, which exceeds the limit of {NOTE_BYTES_MAX}", text.len());
            return Err(Refusal::Invalid { message });
        }
        if *kept == text {
            return Ok(CommandEffect::unchanged(CommandAnswer::Duplicate));
        }
        *kept = text;
        Ok(CommandEffect::done(RowKind::Head))
    }
}
