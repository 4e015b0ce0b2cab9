//! Collects the tags and properties that definitions read, to resolve the case and units of table headers and to detect
//! likely typos.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use twin_price_list::is_near_miss;
use twin_words::Language;

use super::folder::Problems;
use super::toml_file::FolderDefinition;

/// The tags that Twinmesh reads itself.
const BUILT_IN: [&str; 4] = ["tags.title", "tags.model", "site.tags.locale", "site.tags.temperatureUnit"];

/// The tag and property names that definitions use, written as in a device table, such as `tags.limit` or
/// `offset.temperature`. Names of site tags begin with `site.`.
#[derive(Debug, Default)]
pub(super) struct Names {
    /// The names that definitions read, each with the string literals that conditions compare it with.
    read: BTreeMap<String, BTreeSet<String>>,
    /// The values that templates set, by name.
    given: BTreeMap<String, Value>,
    /// The units that templates declare for each numeric tag or property. A template that states no unit contributes an
    /// empty string.
    units: BTreeMap<String, BTreeSet<String>>,
}

/// Calls `visit` with each leaf value (neither an object nor null) and its dotted name, prefixed with `at`.
pub(super) fn each_leaf<'a>(at: &str, value: &'a Value, visit: &mut impl FnMut(&str, &'a Value)) {
    match value {
        Value::Object(members) => members.iter().for_each(|(name, one)| each_leaf(&format!("{at}.{name}"), one, visit)),
        Value::Null => {}
        leaf => visit(at, leaf),
    }
}

impl Names {
    /// Collects the names from definition bodies, each paired with whether it is a template.
    pub(super) fn of<'a>(definitions: impl Iterator<Item = (&'a Value, bool)>) -> Self {
        let mut names =
            Self { read: BUILT_IN.map(|name| (name.to_owned(), BTreeSet::new())).into(), ..Self::default() };

        for (body, is_template) in definitions {
            names.scan(body);
            if is_template {
                names.add_template(body);
            }
        }
        names
    }

    /// Collects the tag and property names from all conditions and placeholders in `value`.
    fn scan(&mut self, value: &Value) {
        let text = match value {
            Value::Object(members) => return members.values().for_each(|member| self.scan(member)),
            Value::Array(items) => return items.iter().for_each(|item| self.scan(item)),
            value => value.as_str().unwrap_or_default(),
        };

        let mut compared = None;
        for (at, part) in text.split(['\'', '"']).enumerate() {
            if let Some(name) = compared.clone().filter(|_| at % 2 == 1) {
                self.read.entry(name).or_default().insert(part.to_owned());
                continue;
            }
            let words = part.split(|c: char| !c.is_alphanumeric() && !"._".contains(c));
            for word in words.filter(|word| !["", "in", "nin", "not"].contains(&word.to_lowercase().as_str())) {
                let name = word.replace("properties.reported.", "offset.");
                compared =
                    ["tags.", "site.tags.", "offset."].iter().any(|start| name.starts_with(start)).then_some(name);
                if let Some(name) = &compared {
                    self.read.entry(name.clone()).or_default();
                }
            }
        }
    }

    fn add_template(&mut self, body: &Value) {
        for section in ["tags", "desired"] {
            each_leaf(section, &body[section], &mut |name, value| {
                self.given.entry(name.to_owned()).or_insert_with(|| value.clone());
            });
        }

        for (property, description) in body["properties"].as_object().into_iter().flatten() {
            let unit = description["unit"].as_str();
            let tags = ["minTag", "maxTag"].into_iter().filter_map(|member| description[member].as_str());
            let names = tags.map(|tag| format!("tags.{tag}")).chain([format!("offset.{property}")]);

            for name in names.chain(unit.map(|_| format!("desired.{property}"))) {
                self.units.entry(name.clone()).or_default().insert(unit.unwrap_or_default().to_owned());
                self.read.entry(name).or_default();
            }
        }
    }

    /// Returns a header's name with the definitions' capitalisation, preferring an exact match. An unknown name in all
    /// capitals is lowercased.
    pub(super) fn spelled(&self, prefix: &str, header: &str) -> String {
        let (section, rest) = header.split_once('.').unwrap_or((header, ""));
        let typed = format!("{prefix}{}.{rest}", section.to_lowercase());
        let known = || self.read.keys().chain(self.given.keys());

        let same =
            known().find(|known| **known == typed).or_else(|| known().find(|known| known.eq_ignore_ascii_case(&typed)));
        same.cloned().unwrap_or_else(|| if header == header.to_uppercase() { typed.to_lowercase() } else { typed })
    }

    /// Returns the value that a template sets for `name`.
    pub(super) fn given(&self, name: &str) -> Option<&Value> {
        self.given.get(name)
    }

    /// Returns the unit of a numeric tag or property, or an empty string if the templates disagree or state no unit.
    /// Returns `None` if no template declares `name` as numeric.
    pub(super) fn unit(&self, name: &str) -> Option<&str> {
        let units = self.units.get(name)?;
        Some(units.first().filter(|_| units.len() == 1).map_or("", String::as_str))
    }

    /// Returns a warning if no definition reads `name`, but a definition reads a very similar name.
    pub(super) fn check_name(&self, name: &str) -> Option<String> {
        // Compare the prefix separately. Otherwise its length would make the similarity test treat a short name as a
        // long one.
        let (prefix, own) = name.rsplit_once('.')?;
        let own = own.split_once(" (").map_or(own, |(own, _unit)| own);
        let is_meant = |known: &&String| {
            known
                .rsplit_once('.')
                .is_some_and(|known| known.0 == prefix && (known.1 == own || is_near_miss(known.1, own)))
        };

        let meant = self.read.keys().find(is_meant).filter(|_| !self.read.contains_key(name))?;
        Some(format!("nothing reads {name}; did you mean {meant}?"))
    }

    /// Returns a warning if `text` is an unknown language or temperature unit, or nearly matches a string literal in a
    /// condition.
    pub(super) fn check_value(&self, name: &str, text: &str) -> Option<String> {
        let is_scale = || ["C", "F"].contains(&text.trim_start_matches('°').to_uppercase().as_str());
        if name == "site.tags.locale" && Language::of(text).is_none() {
            let known: Vec<&str> = Language::all().map(Language::code).collect();
            return Some(format!(
                "the language {text:?} is unknown, so English is used; known are {}",
                known.join(", ")
            ));
        } else if name == "site.tags.temperatureUnit" && !is_scale() {
            return Some(format!("the temperature unit {text:?} is unknown, and is ignored; known are C and F"));
        }

        let compared = self.read.get(name).filter(|compared| !compared.contains(text))?;
        let meant = compared.iter().find(|known| is_near_miss(known, text))?;
        Some(format!("no condition compares {name} with {text:?}; did you mean {meant:?}?"))
    }

    /// Whether a warning from this module is certain, or guesses a typo in a limit's tag or an offset. With such a
    /// typo, devices would silently fall back to their template's limit, or lose their calibration.
    pub(super) fn is_fatal(&self, warning: &str) -> bool {
        let Some((_, meant)) = warning.strip_suffix('?').and_then(|guess| guess.rsplit_once("did you mean ")) else {
            return true;
        };
        meant.starts_with("offset.") || meant.starts_with("tags.") && self.units.contains_key(meant)
    }

    /// Warns of the likely typos in a template's tags, and in the properties that its maps report.
    pub(super) fn check_template(&self, template: &FolderDefinition, warnings: &mut Problems) {
        each_leaf("tags", &template.body["tags"], &mut |name, value| {
            let warning = self.check_name(name).or_else(|| self.check_value(name, value.as_str()?));
            warnings.extend(warning.map(|why| (template.place(&format!("/{}", name.replace('.', "/"))), why)));
        });

        each_leaf("", &template.body, &mut |name, _| {
            let (["messages", "reported", property]
            | ["desired", "modbus", "models", _, property]
            | ["desired", "mqtt", _, "reported", property]) = name.split('.').collect::<Vec<_>>()[1..]
            else {
                return;
            };
            let warning = self.check_name(&format!("offset.{property}")).map(|why| why.replace("offset.", ""));
            warnings.extend(warning.map(|why| (template.place(&name.replace('.', "/")), why)));
        });
    }
}
