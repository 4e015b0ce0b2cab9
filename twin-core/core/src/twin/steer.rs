//! The back office's writes: creating and deleting twins, and changing `tags` and `desired` ("steering").

use super::incarnation::ExistingTwin;
use super::{CommandEffect, StepContext, StepResult, Twin, refused};
use crate::aws::WrittenShadows;
use crate::command::{ChangeKind, CommandAnswer, Precondition, SectionChange};
use crate::convergence::rejection_applies;
use crate::credentials::{CredentialRegistration, DeviceCredentials};
use crate::delta::Desired;
use crate::event::TwinEventKind;
use crate::history::{HistoryEntry, NewHistoryEntry, SectionDiff};
use crate::ids::SiteId;
use crate::later_writes::WriteOrder;
use crate::numbers::ChangeOrder;
use crate::numbers::{Floor, Version, WallTime};
use crate::op::Op;
use crate::path::Path;
use crate::refusal::Refusal;
use crate::rows::{ChangedRows, RowKind};
use crate::section::SectionKind;
use crate::section::{PropertyMetadata, Section};
use crate::value::Value;
use crate::will::StoredWillUpdate;

impl Twin {
    pub(super) fn check_precondition(&self, precondition: &Precondition) -> Result<(), Refusal> {
        let failed = |message: String| Err(Refusal::PreconditionFailed { message });
        match (precondition, self.existing.as_deref()) {
            (Precondition::None | Precondition::ExportedAt(_), _)
            | (Precondition::Exists, Some(_))
            | (Precondition::Absent, None) => Ok(()),
            (Precondition::Exists, None) => failed(format!("If-Match: *, but there is no twin {}", self.id)),
            (Precondition::Absent, Some(_)) => failed(format!("If-None-Match: *, but twin {} already exists", self.id)),
            (Precondition::AnyOf(etags), None) => {
                failed(format!("If-Match: {}, but there is no twin {}", shown(etags), self.id))
            }
            (Precondition::AnyOf(etags), Some(existing)) => {
                let current = existing.steering_etag();
                if etags.contains(&current) {
                    return Ok(());
                }
                let asked = shown(etags);
                failed(format!(
                    "If-Match: {asked}, but the etag is \"{current}\": get the twin again (a twin sent as the request \
                     body is compared by its `etag` member)"
                ))
            }
            (Precondition::LastServedBy(gateway), _) if self.last_gateway() == Some(gateway) => Ok(()),
            (Precondition::LastServedBy(gateway), _) => {
                failed(format!("gateway {gateway} was not the last gateway of device {}", self.id))
            }
        }
    }

    /// Changes `tags` and `desired` of an existing twin, if the precondition holds. The caller fills in the answer.
    pub(super) fn steer_if(
        &mut self,
        tags: Option<SectionChange>,
        desired: Option<SectionChange>,
        precondition: &Precondition,
        context: StepContext,
    ) -> Result<CommandEffect, Refusal> {
        self.check_precondition(precondition)?;
        let existing = self.existing_mut()?;
        if let Precondition::ExportedAt(etag) = precondition {
            existing.check_export(etag, tags.as_ref(), desired.as_ref())?;
        }
        existing.steer(tags, desired, context, None)
    }

    /// Carries out a put: creates the twin, or replaces its given sections. Returns the effect, and whether the twin
    /// was created. The caller fills in the answer.
    pub(super) fn put(
        &mut self,
        site: Option<SiteId>,
        tags: Option<Value>,
        desired: Option<Value>,
        precondition: &Precondition,
        context: StepContext,
    ) -> Result<(CommandEffect, bool), Refusal> {
        self.check_precondition(precondition)?;
        let whole = |value| SectionChange { at: Path::root(), kind: ChangeKind::Replace(value) };
        if let Some(existing) = &self.existing {
            if site.is_some_and(|site| site != existing.head.site) {
                return Err(Refusal::OtherSite { site: existing.head.site.clone() });
            }
            return Ok((self.steer_if(tags.map(whole), desired.map(whole), precondition, context)?, false));
        }
        let site = site.unwrap_or_else(SiteId::default_site);
        let or_empty = |section: Option<Value>| section.unwrap_or_else(Value::empty_object);
        let existing = ExistingTwin::with_sections(site, context, or_empty(tags), or_empty(desired))?;
        let effect = CommandEffect { history: existing.first_entry(), ..CommandEffect::done(ChangedRows::CREATED) };
        self.existing = Some(Box::new(existing));
        Ok((effect.event(TwinEventKind::Created), true))
    }

    pub(super) fn delete(&mut self, precondition: &Precondition, context: StepContext) -> StepResult {
        if let Err(refusal) = self.check_precondition(precondition) {
            return refused(refusal);
        }
        let Some(existing) = &self.existing else {
            return refused(Refusal::NotFound { twin: self.id.to_string() });
        };
        let floor = Floor::new(existing.highest().max(context.floor.get()));
        let events =
            self.build_events(vec![TwinEventKind::Deleted { gateway: existing.gateway().cloned() }], context.now);
        self.existing = None;
        let changed = ChangedRows::ALL;
        StepResult {
            answer: Ok(CommandAnswer::Done),
            changed,
            events,
            delete_floor: Some(floor),
            registered: None,
            fleet_step: None,
            will: Some(StoredWillUpdate::Gone),
            history: None,
        }
    }

    pub(super) fn deregister(&mut self, precondition: &Precondition, context: StepContext) -> StepResult {
        let incarnation = self.existing.as_ref().map(|existing| existing.head.incarnation);
        let step = self.delete(precondition, context);
        let registered = incarnation.filter(|_| step.answer.is_ok()).map(|incarnation| {
            Box::new(CredentialRegistration {
                incarnation,
                credentials: DeviceCredentials::default(),
                reserved_for: None,
            })
        });
        StepResult { registered, ..step }
    }
}

fn shown(etags: &[String]) -> String {
    if etags.is_empty() {
        return "no strong etag (a weak etag never matches)".to_owned();
    }
    etags.iter().map(|etag| format!("\"{etag}\"")).collect::<Vec<_>>().join(", ")
}

impl ExistingTwin {
    /// Creates a new incarnation with these initial sections.
    fn with_sections(site: SiteId, context: StepContext, tags: Value, desired: Value) -> Result<Self, Refusal> {
        let mut existing = Self::begin(site, context.floor, context.now);
        let write = WriteOrder { open: context.open_changes, change: None };
        if write.open.oldest.is_some() {
            for (kind, value) in [(SectionKind::Tags, &tags), (SectionKind::Desired, &desired)] {
                let paths = write.paths(&[Op::Replace { path: Path::root(), value: value.clone() }]);
                existing.head.later_writes.record(kind, paths, write);
            }
        }
        if let Some(filled) = first_version(tags, context)? {
            existing.head.tags = filled.into();
        }
        if let Some(filled) = first_version(desired, context)? {
            existing.desired = Desired::with_first(filled).into();
        }
        Ok(existing)
    }

    /// The history entry for a new incarnation's initial sections; `None` if both are empty.
    fn first_entry(&self) -> Option<Box<HistoryEntry>> {
        let tags = &self.head.tags;
        let desired = self.desired.section();
        let tags = (tags.nodes() > 0).then(|| SectionDiff::of_first(tags));
        let desired = (desired.nodes() > 0).then(|| SectionDiff::of_first(desired));
        (tags.is_some() || desired.is_some())
            .then(|| Box::new(HistoryEntry { tags, desired, ..HistoryEntry::default() }))
    }

    /// Completes the history entry of the latest step.
    pub(super) fn history_entry(&self, entry: HistoryEntry, is_first: bool, now: WallTime) -> Box<NewHistoryEntry> {
        let entry = HistoryEntry { version: self.version(), at: now, ..entry };
        Box::new(NewHistoryEntry { incarnation: self.head.incarnation, is_first, entry, inherited: Vec::new() })
    }

    /// Checks [`Precondition::ExportedAt`].
    fn check_export(
        &self,
        etag: &str,
        tags: Option<&SectionChange>,
        desired: Option<&SectionChange>,
    ) -> Result<(), Refusal> {
        let numbers: Vec<_> = etag.split('-').map(str::parse::<u64>).collect();
        let [Ok(incarnation), Ok(tags_version), Ok(desired_version)] = numbers[..] else { return Ok(()) };
        let is_outdated = incarnation == self.head.incarnation.get()
            && (changes_newer(&self.head.tags, tags_version, tags)?
                || changes_newer(self.desired.section(), desired_version, desired)?);
        if !is_outdated {
            return Ok(());
        }

        let message = format!(
            "the twin has changed since it was exported with the etag \"{etag}\", and the line would undo that: export \
             it again, or remove `etag` from the line to overwrite the twin"
        );
        Err(Refusal::PreconditionFailed { message })
    }

    /// Builds the brief answer to a write: the twin's versions and etag.
    pub(super) fn steered(&self, created: bool) -> CommandAnswer {
        CommandAnswer::Steered {
            created,
            version: self.version(),
            desired_version: self.desired.section().version(),
            steering_etag: self.steering_etag(),
        }
    }

    /// Changes `tags` and `desired` atomically. The caller fills in the answer. If the write is part of a multi-twin
    /// change, `change` is that change's order number.
    pub(super) fn steer(
        &mut self,
        tags: Option<SectionChange>,
        desired: Option<SectionChange>,
        context: StepContext,
        change: Option<ChangeOrder>,
    ) -> Result<CommandEffect, Refusal> {
        let now = context.now;
        let write = WriteOrder { open: context.open_changes, change };
        let mut tag_paths = Vec::new();
        let mut desired_paths = Vec::new();
        let mut effect = CommandEffect::unchanged(CommandAnswer::Done);

        let next_tags = match tags {
            Some(change) => {
                let mut next = self.head.tags.clone();
                let ops = next.ops_of(change)?;
                tag_paths = write.paths(&ops);
                next.apply(ops, now)?.map(|effective| (next, effective))
            }
            None => None,
        };

        if let Some(change) = desired {
            let is_again = matches!(change.kind, ChangeKind::Again(_));
            let ops = self.desired.section().ops_of(change)?;
            desired_paths = write.paths(&ops);
            let old = self.desired.section().clone();
            // Store the new tags only after writing `desired`, which is the last operation that can be refused.
            let applied = if self.desired.may_be_held() {
                effect.changed.insert(RowKind::Desired);
                self.desired.apply_held(ops, is_again, now)
            } else if is_again {
                self.desired.apply_again(ops, now)
            } else {
                self.desired.apply(ops, now)
            };
            if let Some(ops) = applied? {
                // Add the paths of the effective operations, since a replacement also removes properties that it does
                // not name.
                desired_paths.extend(write.paths(&ops));
                let section = self.desired.section();
                let rejections = self.head.rejections.len();
                self.head.rejections.retain(|rejection| rejection_applies(section, rejection));
                if self.head.rejections.len() != rejections {
                    effect.changed.insert(RowKind::Head);
                }
                effect.changed.insert(RowKind::Desired);
                let version = section.version();
                let gateway = self.gateway().cloned();
                effect.history.get_or_insert_default().desired = Some(SectionDiff::of_ops(&old, &ops, version));
                if self.head.shadow_versions.is_some() {
                    let written = WrittenShadows::of(&ops, &old, section);
                    self.count_shadow_write(&written, &mut effect);
                }
                effect = effect.event(TwinEventKind::Desired { version, ops, gateway });
            }
        }

        if let Some((next, ops)) = next_tags {
            tag_paths.extend(write.paths(&ops));
            let version = next.version();
            effect.history.get_or_insert_default().tags = Some(SectionDiff::of_ops(&self.head.tags, &ops, version));
            self.head.tags = next;
            effect.changed.insert(RowKind::Head);
            effect = effect.event(TwinEventKind::Tags { version, ops });
        }

        for (kind, paths) in [(SectionKind::Tags, tag_paths), (SectionKind::Desired, desired_paths)] {
            if self.head.later_writes.record(kind, paths, write) {
                effect.changed.insert(RowKind::Head);
            }
        }

        Ok(effect)
    }
}

/// Whether the section is newer than `version`, and `change` would change it.
fn changes_newer<S: PropertyMetadata>(
    section: &Section<S>,
    version: u64,
    change: Option<&SectionChange>,
) -> Result<bool, Refusal> {
    let Some(change) = change.filter(|_| section.version().get() > version) else { return Ok(false) };
    Ok(section.clone().apply(section.ops_of(change.clone())?, section.updated())?.is_some())
}

/// Builds a section whose first version already holds `value`. To do so, applies `value` to an empty section at the
/// preceding version, which is never visible. Returns `None` if `value` is empty.
fn first_version<S: PropertyMetadata>(value: Value, context: StepContext) -> Result<Option<Section<S>>, Refusal> {
    let mut section = Section::new(Version::new(context.floor.get()), context.now);
    let ops = section.ops_of(SectionChange { at: Path::root(), kind: ChangeKind::Replace(value) })?;
    Ok(section.apply(ops, context.now)?.map(|_| section))
}
