//! Computes the values that a folder specifies for a twin. Desired properties that hold prices are excluded from
//! convergence.

use std::collections::BTreeSet;

use twin_automation::{Definitions, InitialValues};
use twin_core::content::names_in_value;
use twin_core::price::{is_price_name, names_price};
use twin_core::value::{Members, Value};
use twin_price_list::is_money_unit;

use super::settings::Settings;
use super::twin::Twin;
use super::values::Values;
use crate::commands::config::folder::{Folder, Problems};
use crate::commands::config::new_twins::Bodies;
use crate::commands::config::sites::Chain;

/// Maximum number of rounds of template matching. A template may select a twin by tags that other templates add or
/// remove.
const ROUNDS_MAX: usize = 4;

/// The target state: the folder, and the definitions that the cluster will have once the folder is applied.
pub(super) struct Target<'a> {
    pub(super) folder: &'a Folder,
    pub(super) settings: &'a Settings,
    pub(super) definitions: Definitions,
    pub(super) archived: BTreeSet<String>,
    pub(super) prunes: bool,
    /// The patterns of `--overwrite`.
    pub(super) overwrite: &'a [String],
}

impl Target<'_> {
    /// Returns the templates' values that converge: all tags, and the desired properties listed in the settings.
    pub(super) fn converging(&self, InitialValues { tags, mut desired, .. }: InitialValues) -> Values {
        desired.retain(|name, _| self.settings.lists(name));
        Values { tags, desired, ..Values::default() }
    }

    pub(super) fn overwrites(&self, twin: &Twin) -> bool {
        let id = twin.id.as_str();
        self.overwrite.iter().any(|pattern| {
            pattern.split_once('*').map_or(pattern == id, |(start, end)| id.starts_with(start) && id.ends_with(end))
        })
    }

    /// Returns the templates' values, overridden by a row's `cells`. A template's `where` is evaluated against the
    /// twin's future tags. `pinned` holds the twin's current values.
    pub(super) fn wanted(&self, twin: &Twin, pinned: &Values, cells: &Values) -> InitialValues {
        let mut tags = pinned.tags.clone();
        let mut wanted = InitialValues::default();
        for _ in 0..ROUNDS_MAX {
            wanted = self.definitions.initial_values(&twin.id, &twin.site, &tags);
            override_with(&mut wanted.tags, &cells.tags);
            override_with(&mut wanted.desired, &cells.desired);
            let is_settled = wanted
                .tags
                .keys()
                .chain(pinned.applied.tags.keys())
                .all(|name| tags.get(name) == wanted.tags.get(name));
            if is_settled {
                break;
            }
            let ([.., last], _) = pinned.clone().converge(&self.converging(wanted.clone()), &[], self.overwrites(twin));
            if std::mem::replace(&mut tags, last.tags) == tags {
                break;
            }
        }
        wanted
    }

    /// Checks the settings and the tables against the other parts of the folder.
    pub(super) fn check(&self, future: &Bodies, chain: &Chain, problems: &mut Problems) {
        for name in &self.settings.desired {
            let mut descriptions = future.values().filter_map(|body| body["properties"].as_object()).flatten();
            let is_money = descriptions.any(|(path, description)| {
                let unit = description["unit"].as_str().unwrap_or_default();
                path.split('.').next() == Some(name) && is_money_unit(unit)
            });
            let is_written = self
                .definitions
                .rules
                .iter()
                .flat_map(twin_automation::Rule::writes)
                .any(|path| *path.keys()[0] == **name);
            let mut values = future
                .values()
                .filter_map(|body| serde_json::from_value(body["desired"][name].clone()).ok())
                .chain([Value::Null]);
            let reason = [(is_money, "its unit is a currency"), (is_written, "a rule writes it")]
                .into_iter()
                .find(|(holds, _)| *holds);
            let reason =
                reason.map(|(_, reason)| reason).or_else(|| values.find_map(|value| why_excluded(name, &value)));
            problems.extend(reason.map(|reason| (self.settings.place.clone(), refusal(name, reason))));
        }

        let sites = chain.future_tags();
        let named = self.settings.waves.iter().filter(|wave| !wave.ends_with('%')).flat_map(|wave| wave.split(','));
        let named = named.map(|site| (&self.settings.place, site.trim()));
        for (place, site) in named.chain(self.folder.devices.values().map(|row| (&row.place, row.site.as_str()))) {
            if !sites.contains_key(site) {
                problems.push((place.clone(), format!("there is no site {site:?}, in the folder or in the cluster")));
            }
        }
    }
}

pub(super) fn override_with(values: &mut Members, own: &Members) {
    if !own.is_empty() {
        let defaults = std::mem::replace(values, own.clone());
        InitialValues::fill(values, &defaults);
    }
}

/// Returns the reason why a desired property must not converge, or `None` if it may.
pub(super) fn why_excluded(name: &str, value: &Value) -> Option<&'static str> {
    if is_price_name(name) || names_price(value) {
        Some("it holds a price")
    } else {
        (!names_in_value(value).is_empty()).then_some("it names content")
    }
}

pub(super) fn refusal(name: &str, reason: &str) -> String {
    format!(
        "desired.{name} cannot converge, because {reason}: remove it from [converge], and set it with `twinctl change start`"
    )
}
