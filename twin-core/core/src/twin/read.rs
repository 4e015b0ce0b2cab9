//! Read access to a twin: its document, views, sections and open calls.

use std::borrow::Cow;

use super::Twin;
use crate::alarm::Alarms;
use crate::command::{CommandAnswer, DesiredDelta};
use crate::convergence::ConvergenceInputs;
use crate::document::TwinDocument;
use crate::ids::GatewayId;
use crate::numbers::{Incarnation, Version};
use crate::path::Path;
use crate::refusal::Refusal;
use crate::rows::UnansweredCall;
use crate::section::{PropertyMetadata, Reported, Section, SectionKind, SectionTreeNode, Tags, Versioned};
use crate::view::{Scalar, reported_scalar};
use crate::view::{TwinView, ViewAudience, ViewFields, pack};

impl Twin {
    /// The gateway that last attached the device, even if that gateway no longer serves the device.
    pub fn last_gateway(&self) -> Option<&GatewayId> {
        self.existing.as_deref()?.hot.mark.as_ref().map(|mark| &mark.gateway)
    }

    /// Is this the [twin of a box](GatewayId::box_twin), and was it last served by that box's gateway?
    pub fn is_of_box(&self) -> bool {
        GatewayId::of_box_twin(&self.id).is_some_and(|gateway| self.last_gateway() == Some(&gateway))
    }

    /// The whole document.
    pub fn document(&self) -> Result<TwinDocument, Refusal> {
        let existing = self.existing()?;
        let desired = existing.desired.section();
        let progress = self.progress()?;
        let reported = &progress.reported;
        Ok(TwinDocument {
            id: self.id.clone(),
            site: existing.head.site.clone(),
            incarnation: existing.head.incarnation,
            version: existing.version(),
            steering_etag: existing.steering_etag(),
            tags: existing.head.tags.to_value(),
            tags_version: existing.head.tags.version(),
            desired: desired.to_json(),
            desired_version: desired.version(),
            delivered: existing.head.delivered,
            acked: existing.head.acked,
            reported: reported.to_json(),
            reported_version: reported.version(),
            convergence: progress.to_json(),
            gateway: existing.gateway().cloned(),
            attachment: existing.hot.attachment,
            reported_at: reported.updated(),
            last_activity: existing.heard_at(),
            availability: existing.head.availability.clone(),
            model_id: existing.head.model_id.clone(),
            status_reason: existing.head.status_reason.clone(),
        })
    }

    pub(super) fn document_answer(&self, created: bool) -> Result<CommandAnswer, Refusal> {
        Ok(CommandAnswer::Document { document: Box::new(self.document()?), created })
    }

    /// Packs the twin into a view with the fields that `audience` may see.
    pub fn view(&self, audience: &ViewAudience) -> Result<TwinView, Refusal> {
        let existing = self.existing()?;
        let office = match audience {
            // A gateway must not learn whether a twin exists in another site.
            ViewAudience::Site(site) if *site != existing.head.site => {
                return Err(Refusal::NotFound { twin: self.id.to_string() });
            }
            ViewAudience::Site(_) => None,
            ViewAudience::BackOffice | ViewAudience::Device => Some((&existing.head, existing.gateway())),
        };
        let desired = match audience {
            ViewAudience::BackOffice => Cow::Borrowed(existing.desired.section()),
            ViewAudience::Device | ViewAudience::Site(_) => existing.desired.for_device(),
        };

        Ok(pack(&ViewFields {
            incarnation: existing.head.incarnation,
            attachment: existing.hot.attachment,
            tags_version: existing.head.tags.version(),
            delivered: existing.head.delivered,
            acked: existing.head.acked,
            rejections: &existing.head.rejections,
            desired: &desired,
            reported: &existing.hot.reported,
            office,
            shadow_versions: existing.head.shadow_versions.as_deref(),
            held: &existing.desired.held_paths(),
        }))
    }

    pub(super) fn view_answer(&self, audience: &ViewAudience) -> Result<CommandAnswer, Refusal> {
        let last_activity = self.existing()?.heard_at();
        Ok(CommandAnswer::View { view: self.view(audience)?, last_activity })
    }

    /// The twin's latest alarms, or `None` if the twin does not exist.
    pub fn alarms(&self) -> Option<&Alarms> {
        Some(&self.existing.as_deref()?.alarms)
    }

    /// The twin's tags, or `None` if the twin does not exist.
    pub fn tags(&self) -> Option<&Tags> {
        Some(&self.existing.as_deref()?.head.tags)
    }

    /// The desired properties, or `None` if the twin does not exist.
    pub fn desired(&self) -> Option<&Section<Versioned>> {
        Some(self.existing.as_deref()?.desired.section())
    }

    /// The changes of `desired` since a version, or `None` if the twin does not exist.
    pub fn desired_since(&self, version: Version) -> Option<DesiredDelta> {
        Some(self.existing.as_deref()?.desired.delta(version))
    }

    /// The stored size of the reported properties, in bytes; 0 if the twin does not exist.
    pub fn reported_bytes(&self) -> usize {
        self.existing.as_deref().map_or(0, |existing| existing.hot.reported.size_bytes())
    }

    /// A copy of the reported properties, or `None` if the twin does not exist.
    pub fn reported(&self) -> Option<Reported> {
        Some(self.existing.as_deref()?.hot.reported.to_section())
    }

    /// The twin's incarnation, or `None` if the twin does not exist.
    pub fn incarnation(&self) -> Option<Incarnation> {
        Some(self.existing.as_deref()?.head.incarnation)
    }

    /// The scalar at a path of a section, without copying it. An object or an array gives `Scalar::Other`. `None` if
    /// the twin or the property does not exist.
    pub fn scalar(&self, kind: SectionKind, at: &Path) -> Option<Scalar<'_>> {
        fn of_tree<'a, S: PropertyMetadata>(section: &'a Section<S>, at: &Path) -> Option<Scalar<'a>> {
            if at.is_root() {
                return Some(Scalar::Other);
            }
            Some(match section.node(at)? {
                SectionTreeNode::Leaf { value, .. } => value.into(),
                SectionTreeNode::Object(_) => Scalar::Other,
            })
        }
        let existing = self.existing.as_deref()?;
        match kind {
            SectionKind::Tags => of_tree(&existing.head.tags, at),
            SectionKind::Desired => of_tree(existing.desired.section(), at),
            SectionKind::Reported => reported_scalar(&existing.hot.reported, at),
        }
    }

    /// The inputs from which the convergence of `desired` is derived.
    pub fn progress(&self) -> Result<ConvergenceInputs<'_>, Refusal> {
        let existing = self.existing()?;
        Ok(ConvergenceInputs {
            desired: existing.desired.section(),
            reported: existing.hot.reported.to_section(),
            delivered: existing.head.delivered,
            acked: existing.head.acked,
            rejections: &existing.head.rejections,
            held: existing.desired.held_paths(),
        })
    }

    /// The open method calls. Calls that are open right after the twin is loaded are stale: they were sent before a
    /// crash or a move, and no caller waits for them, so they are closed and not resent.
    pub fn stale_calls(&self) -> &[UnansweredCall] {
        self.existing.as_deref().map_or(&[], |existing| &existing.head.open_calls)
    }
}
