//! Compares all twins with the folder. No I/O.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use serde_json::json;
use twin_automation::{Definitions, InitialValues};
use twin_core::ids::{MQTT_GATEWAY, SiteId, TwinId};
use twin_core::json::to_compact;
use twin_core::refusal::Refusal;
use twin_core::rules::check_section;
use twin_core::section::SectionKind;
use twin_core::value::{Members, Value};

use super::summary::{Effect, Summary};
use super::target::{Target, refusal, why_excluded};
use super::twin::Twin;
use super::values::{Difference, Outcome, PATCH_STAGES, Stage, Values, patch};
use crate::cli::Discard;
use crate::commands::config::device_table::{DeviceRow, Field};
use crate::commands::config::folder::{Place, Problems};
use crate::commands::config::steps::{Action, differences};
use crate::limits::OFFSET_USUAL_MAX;

/// A planned write request for one twin.
#[derive(Debug)]
pub(super) struct Write {
    pub(super) id: TwinId,
    pub(super) site: SiteId,
    pub(super) etag: Option<String>,
    pub(super) is_connected: bool,
    pub(super) is_installed: bool,
    /// The request body, as JSON.
    pub(super) body: String,
}

/// The result of a survey. Only the writes of its first stage may be sent; later stages need a new survey.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) writes: BTreeMap<Stage, Vec<Write>>,
    pub(super) summary: Summary,
    pub(super) problems: Problems,
    /// The merge patch for each twin whose tags change, as JSON; null for a deleted twin.
    pub(super) planned_tags: BTreeMap<TwinId, String>,
    /// The existing twins whose offsets change.
    pub(super) recalibrated: BTreeSet<TwinId>,
}

pub(super) struct Survey<'a> {
    pub(super) target: &'a Target<'a>,
    /// The cluster's current definitions.
    stored: &'a Definitions,
    /// Twins that are compared last, because they depend on other twins: boxes, and devices that may have moved.
    pub(super) deferred: BTreeMap<TwinId, Twin>,
    /// The former ids of moved devices, initially those in the `was` column. Twins with these ids are deferred.
    pub(super) former_ids: HashSet<TwinId>,
    /// The twin id for each row that has been compared, keyed by site and by the row's id.
    pub(super) listed: BTreeMap<SiteId, BTreeMap<&'a TwinId, TwinId>>,
    pub(super) boxes: BTreeMap<SiteId, Vec<TwinId>>,
    /// The twins that the plan deletes.
    pub(super) leaving: BTreeSet<TwinId>,
    /// How each row's readings reach the cluster. Only rows with offsets are included.
    pub(super) calibrated: BTreeMap<&'a TwinId, Entrance>,
    pub(super) found: Findings,
}

/// The path by which a device's readings reach the cluster.
pub(super) enum Entrance {
    /// Through a template's `messages` map, which applies the offsets.
    Messages,
    /// Through the named gateway, or through the device's box if no gateway serves it yet.
    Gateway(Option<String>),
}

impl<'a> Survey<'a> {
    pub(super) fn new(target: &'a Target<'a>, stored: &'a Definitions) -> Self {
        let former_ids = target.folder.devices.values().filter_map(|row| row.was.clone()).collect();
        Self {
            target,
            stored,
            deferred: BTreeMap::new(),
            former_ids,
            listed: BTreeMap::new(),
            boxes: BTreeMap::new(),
            leaving: BTreeSet::new(),
            calibrated: BTreeMap::new(),
            found: Findings::default(),
        }
    }

    /// Compares one of the cluster's twins with the folder, or defers it if it depends on other twins.
    pub(super) fn visit(&mut self, twin: Twin) {
        let applied = &twin.values.applied;
        let row = self.target.folder.devices.get(&twin.id);
        let is_settled = applied.row.as_ref() == row.map(|row| &row.id)
            && applied.is_moving.is_none()
            && applied.moved_to.is_none()
            && row.is_none_or(|row| row.site == twin.site && (row.was.is_none() || row.was == applied.was));
        if !is_settled || twin.is_box() || self.former_ids.contains(&twin.id) {
            self.deferred.insert(twin.id.clone(), twin);
        } else if !self.archives(&twin) {
            self.compare(&twin, self.pinned(&twin), row);
        }
    }

    /// Plans the twin's deletion if its site is archived. Returns true if the site is archived.
    pub(super) fn archives(&mut self, twin: &Twin) -> bool {
        let is_archived = self.target.archived.contains(twin.site.as_str());
        if is_archived {
            self.found.summary.count(
                Effect::Step(Action::Delete, Some(Discard::Devices)),
                &twin.id,
                &format!("site {} is archived", twin.site),
            );
            self.found.planned_tags.insert(twin.id.clone(), "null".to_owned());
            self.write(Stage::Deletions, twin, &json!(null));
        }
        is_archived
    }

    pub(super) fn write(&mut self, stage: Stage, twin: &Twin, body: &serde_json::Value) {
        let Twin { is_connected, is_installed, .. } = *twin;
        let write = Write {
            id: twin.id.clone(),
            site: twin.site.clone(),
            etag: twin.etag.clone(),
            is_connected,
            is_installed,
            body: body.to_string(),
        };
        self.found.writes.entry(stage).or_default().push(write);
    }

    /// Returns the twin's values with missing last-applied hashes filled in from the values of the cluster's stored
    /// templates.
    pub(super) fn pinned(&self, twin: &Twin) -> Values {
        let mut values = twin.values.clone();
        if twin.etag.is_some() {
            let mut stored = self.target.converging(self.stored.initial_values(&twin.id, &twin.site, &values.tags));
            // A box that was accepted a second time gets no maps from its templates, so do not treat its missing maps
            // as manually removed.
            if twin.is_box() && values.applied.desired.is_empty() {
                stored.desired.retain(|name, _| values.desired.contains_key(name));
            }
            values.pin(&stored);
        }
        values
    }

    /// Plans a twin's writes, and returns its future tags. `start` holds the result of `pinned` for the twin or, after
    /// a move, for its predecessor.
    pub(super) fn compare(&mut self, twin: &Twin, mut start: Values, row: Option<&'a DeviceRow>) -> Members {
        let target = self.target;
        let place = row.map_or(&target.settings.place, |row| &row.place);
        let cells = |field| row.map_or_default(|row| row.members(field));
        let offset = Some(cells(Field::Offset)).filter(|offset| !offset.is_empty());
        let cells = Values { tags: cells(Field::Tag), desired: cells(Field::Desired), ..Values::default() };

        let mut initial = target.wanted(twin, &start, &cells);
        if let Some(tag) = &initial.missing_site_tag {
            let why = format!("site {} lacks tags.{tag}, which a template of twin {} needs", twin.site, twin.id);
            self.found.problems.push((place.clone(), why));
            return start.tags;
        } else if twin.is_box() {
            self.complete_maps(twin, &mut initial.desired);
        } else if let Some(row) = row {
            self.listed.entry(row.site.clone()).or_default().insert(&row.id, twin.id.clone());
            start.applied.row = Some(row.id.clone());
            start.applied.removed = None;
        }
        if twin.etag.is_none() {
            self.describe_creation(twin, &initial, &start, place);
        }

        let wanted = target.converging(initial);
        let (mut stages, differences) =
            start.clone().converge(&wanted, &target.settings.desired, target.overwrites(twin));
        for difference in &differences {
            let is_explicit = cells.section(difference.kind).contains_key(&difference.name)
                || twin.is_box() && difference.kind == SectionKind::Desired;
            self.describe(twin, [&start, &wanted], difference, is_explicit, place);
        }

        let is_large = |offset: &Value| json!(offset).as_f64().is_some_and(|offset| offset.abs() > OFFSET_USUAL_MAX);
        if offset != start.applied.offset && offset.iter().flatten().any(|(_, offset)| is_large(offset)) {
            self.found.summary.name(
                Effect::LOSS,
                &twin.id,
                format!("the offset {} is beyond ±{OFFSET_USUAL_MAX}", json!(offset)),
            );
        }
        if offset != start.applied.offset && twin.etag.is_some() {
            self.found.recalibrated.insert(twin.id.clone());
        }
        if let Some((row, offset)) = row.zip(offset.as_ref()) {
            self.calibrated.insert(&row.id, self.entrance(twin, &stages[2].tags, offset));
        }
        // Record the offset in `lastApplied` only in the last stage, by which time the box has received the offset.
        stages[2].applied.offset = offset;

        // A twin needs no hashes as long as its last applied values can be derived from the templates.
        let needs_no_hashes = row.is_none() && !twin.is_box() && twin.values.applied == <_>::default();
        if !(needs_no_hashes && stages[2] == start) && stages.iter().any(|stage| *stage != twin.values) {
            self.plan_writes(twin, &stages, place);
        }
        std::mem::take(&mut stages[2].tags)
    }

    fn entrance(&self, twin: &Twin, tags: &Members, offset: &Members) -> Entrance {
        let definitions = &self.target.definitions;
        let map = definitions
            .templates_of(&twin.id, &twin.site, tags)
            .into_iter()
            .find_map(|name| definitions.message_map(name));

        let is_mapped = map.is_some_and(|map| offset.keys().all(|property| map.values.reports(property)));
        if is_mapped && twin.gateway.as_deref().is_none_or(|gateway| gateway == MQTT_GATEWAY) {
            Entrance::Messages
        } else {
            Entrance::Gateway(twin.gateway.clone())
        }
    }

    fn plan_writes(&mut self, twin: &Twin, stages: &[Values; 3], place: &Place) {
        let [.., last] = stages;
        for (kind, members) in [(SectionKind::Tags, last.all_tags()), (SectionKind::Desired, last.desired.clone())] {
            if let Err(violation) = check_section(&Value::Object(members), kind) {
                self.found.problems.push((place.clone(), format!("twin {}: {}", twin.id, Refusal::from(violation))));
            }
        }
        if twin.etag.is_none() {
            // Creations are sent as an import, to which the node adds no desired values from templates.
            let mut created = last.clone();
            let initial = self.target.definitions.initial_values(&twin.id, &twin.site, &last.all_tags());
            InitialValues::fill(&mut created.desired, &initial.desired);

            let mut body = twin.values.patch_to(&created);
            body["site"] = json!(twin.site);
            return self.write(Stage::Creations, twin, &body);
        }

        let planned = patch(&twin.values.audited_tags(), &last.audited_tags());
        if !planned.is_empty() {
            self.found.planned_tags.insert(twin.id.clone(), json!(planned).to_string());
        }
        if last.tags == twin.values.tags && last.desired == twin.values.desired {
            self.found.summary.count(Effect::UPDATE, &twin.id, "tags.lastApplied");
        }
        let mut before = &twin.values;
        for (stage, after) in PATCH_STAGES.into_iter().zip(stages) {
            if after != before {
                self.write(stage, twin, &before.patch_to(after));
            }
            before = after;
        }
    }

    /// Adds a new device to the summary with all its desired values, since it receives them when it first connects.
    fn describe_creation(&mut self, twin: &Twin, initial: &InitialValues, start: &Values, place: &Place) {
        if let Err(refusal) = self.target.definitions.check_initial_values(&twin.id, &twin.site, initial) {
            self.found.problems.push((place.clone(), format!("twin {}: {refusal}", twin.id)));
        }
        if self.target.definitions.templates_of(&twin.id, &twin.site, &initial.tags).is_empty() && !twin.is_box() {
            self.found.summary.count(Effect::Warning, &twin.id, "no template gives it values: check its name");
        }
        // Skip a moved device, which has its own line in the summary.
        if start.applied.is_moving.is_some() || twin.is_box() && initial.templates.is_empty() {
            return;
        }
        let desired = initial.desired.iter().filter(|_| !twin.is_box());
        let lines: Vec<_> = desired.map(|(name, value)| format!("desired.{name}: {}", to_compact(value))).collect();
        self.found.summary.count(Effect::Step(Action::Create, None), &twin.id, &lines.join(", "));
    }

    /// Adds a difference to the summary. `is_explicit` means that the wanted value comes from a table cell or a box's
    /// map.
    fn describe(
        &mut self,
        twin: &Twin,
        values: [&Values; 2],
        Difference { kind, name, outcome }: &Difference,
        is_explicit: bool,
        place: &Place,
    ) {
        let path = format!("{}.{name}", kind.name());
        let [old, new] = values.map(|values| values.section(*kind).get(name));
        let shown = |value: Option<&Value>| value.map_or_else(|| "none".to_owned(), to_compact);
        let lines = || differences(&json!({&path: old}), &json!({&path: new}));
        let tags = &values[usize::from(*outcome == Outcome::Written)].tags;
        let limits = self.target.definitions.limits_of(&twin.id, &twin.site, tags);
        let limit = limits.into_iter().find(|limit| *kind == SectionKind::Tags && *limit.tag == **name);
        let [old_number, new_number] = [old, new].map(|value| json!(value).as_f64());

        let Findings { summary, problems, .. } = &mut self.found;
        if *outcome == Outcome::Written {
            let excluded = old
                .into_iter()
                .chain(new)
                .filter(|_| *kind == SectionKind::Desired)
                .find_map(|value| why_excluded(name, value));
            problems
                .extend(excluded.map(|reason| (place.clone(), format!("twin {}: {}", twin.id, refusal(name, reason)))));
            if let Some(fault) =
                limit.and_then(|_| self.target.definitions.stray_limit(&twin.id, &twin.site, tags, name))
            {
                summary.count(Effect::LOSS, &twin.id, &format!("{path}: {} -> {}: {fault}", shown(old), shown(new)));
            } else if twin.etag.is_some() || values[0].applied.is_moving.is_some() {
                for line in lines() {
                    summary.add(Effect::UPDATE, &twin.id, &path, line);
                }
            }
        } else if *outcome == Outcome::Contested && is_explicit {
            let why = format!(
                "conflict: {path} of twin {0} was set by hand, and the folder changes it too ({1}). Copy the twin's value into the folder, or add --overwrite {0}",
                twin.id,
                lines().join(", ")
            );
            problems.push((place.clone(), why));
        } else if limit
            .is_some_and(|limit| old_number.zip(new_number).is_none_or(|(old, new)| (old > new) == limit.is_max))
        {
            summary.name(
                Effect::Kept,
                &twin.id,
                format!("keeps {path} {}, set by hand and looser than the folder's {}", shown(old), shown(new)),
            );
        } else {
            let value = if matches!(old, Some(Value::Object(_))) { String::new() } else { format!(" {}", shown(old)) };
            summary.add(Effect::Kept, &twin.id, &path, format!("keeps {path}{value}, set by hand"));
        }
    }
}
