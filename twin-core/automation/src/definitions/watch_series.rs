//! The series that record watched properties.
//!
//! **Invariant:** each watched property has exactly one such series, which stays the same when other series are added.

use twin_core::duration_text;
use twin_core::ids::DefinitionName;
use twin_core::refusal::Refusal;
use twin_core::value::{Members, Value};

use super::template::LimitedProperty;
use super::{DefinitionKind, DefinitionSet, Definitions, Series, StoredDefinition};
use crate::body::invalid;
use crate::limits::{WATCH_KEEP_MS, WATCH_STEP_MS_MAX};

impl Series {
    fn can_record(&self, property: &LimitedProperty) -> bool {
        self.path == property.path && self.blocks.is_some() && self.step_ms <= WATCH_STEP_MS_MAX
    }
}

impl DefinitionSet {
    /// Assigns a series to each watched property, and releases the series of properties that are no longer watched.
    pub(super) fn follow_watches(&mut self) -> Result<(), Refusal> {
        let definitions = Definitions::compile(self)?;
        self.watch_series.clear();

        for property in definitions.limited.iter().filter(|property| property.has_watch()) {
            let fitting = || definitions.series.iter().filter(|series| series.can_record(property));
            let existing = fitting().find(|series| series.is_of_watch).or_else(|| fitting().next());
            let number = existing.map_or_else(|| self.add_series(property), |series| Ok(series.number))?;
            self.watch_series.push(number);
        }
        Ok(())
    }

    /// Stores a series that selects only watched twins. Returns its number.
    fn add_series(&mut self, property: &LimitedProperty) -> Result<u64, Refusal> {
        let names = [property.name.clone(), format!("{}.watch", property.name)];
        let mut names = names.iter().filter_map(|name| DefinitionName::new(name).ok());
        let name = names.find(|name| self.get(DefinitionKind::Series, name).is_none()).ok_or_else(|| {
            let message = format!("the watch needs a series of {} with `keep`, and its name is taken", property.name);
            invalid(format!("/properties/{}/watch", property.name), message)
        })?;

        let key = |key: &str| {
            if key.contains('-') || !key.starts_with(char::is_alphabetic) {
                format!("[[{key}]]")
            } else {
                key.to_owned()
            }
        };
        let keys: Vec<String> = property.name.split('.').map(key).collect();
        let mut body = Members::from([
            ("path".into(), format!("properties.reported.{}", keys.join(".")).as_str().into()),
            ("keep".into(), duration_text::write(WATCH_KEEP_MS).as_str().into()),
            ("watchedOnly".into(), Value::Bool(true)),
        ]);
        body.extend(property.decimals().map(|decimals| ("decimals".into(), i64::from(decimals).into())));

        let number = self.revision + 1;
        let kind = DefinitionKind::Series;
        let body = Value::Object(body);
        self.insert(StoredDefinition {
            kind,
            name,
            number,
            revision: number,
            body,
            target: None,
            paused: None,
            folder: None,
        })?;
        self.edited(kind, false);
        Ok(number)
    }

    /// Does a watch use this definition as its series?
    pub fn is_series_of_watch(&self, definition: &StoredDefinition) -> bool {
        definition.kind == DefinitionKind::Series && self.watch_series.contains(&definition.number)
    }

    /// Refuses to delete the series of a watch, unless another series can record the watched property instead.
    pub fn check_removal(&self, kind: DefinitionKind, name: &DefinitionName) -> Result<(), Refusal> {
        let Some(removed) = self.get(kind, name).filter(|stored| self.is_series_of_watch(stored)) else {
            return Ok(());
        };
        let definitions = Definitions::compile(self)?;
        let (own, others): (Vec<_>, Vec<_>) = definitions.series.iter().partition(|one| one.number == removed.number);

        match own.first().and_then(|series| series.watched.as_deref()) {
            Some(property) if !others.iter().any(|other| other.can_record(property)) => Err(invalid(
                "",
                format!("series {name} records the watched property {}: remove the watch first", property.name),
            )),
            _ => Ok(()),
        }
    }

    /// Removes the definitions for which `is_kept` is false, except for the series of the remaining watches.
    pub fn prune(&mut self, is_kept: impl Fn(&StoredDefinition) -> bool) {
        // Iterate in reverse: templates sort last, and must be removed before their series.
        for stored in self.all.clone().iter().rev().filter(|stored| !is_kept(stored)) {
            if !self.is_series_of_watch(stored) {
                self.remove(stored.kind, &stored.name);
            }
        }
    }
}
