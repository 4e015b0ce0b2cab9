//! The definitions that boxes get: store rules, store behaviours, and the filters' schemas of `desired`.

use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::value::Value;

use super::filter::Filter;
use super::{Behaviour, DefinitionKind, Rule, StoredDefinition};
use crate::body::Body;
use crate::fields::Selector;
use crate::store::StoreDefinition;

/// Splits a valid definition into its `where`, which the cell evaluates, and the part that is sent to boxes. Returns
/// `None` if boxes do not need the definition.
pub(super) fn split(stored: &StoredDefinition) -> Result<Option<(Selector, StoreDefinition)>, Refusal> {
    let Some(members) = stored.body.as_object() else { return Ok(None) };
    let mut sent = members.clone();
    match stored.kind {
        DefinitionKind::Rule if stored.runs_in_store() => {
            sent.retain(|name, _| !matches!(&**name, "where" | "required" | "translations"));
            // The cell words the alarm, so a box needs only its severity.
            if let Some(Value::Object(alarm)) = sent.get_mut("alarm") {
                alarm.retain(|name, _| &**name == "severity");
            }
        }
        DefinitionKind::Behaviour if stored.runs_in_store() => {
            sent.retain(|name, _| !matches!(&**name, "where" | "previous"));
        }
        DefinitionKind::Filter if members.contains_key("desired") => sent.retain(|name, _| &**name == "desired"),
        _ => return Ok(None),
    }
    let names: Vec<&str> = members.keys().map(|name| &**name).collect();
    let selector = Selector::parse(&Body::new(&stored.body, Path::root(), "a definition", &names)?)?;
    let kind = stored.kind.to_string();
    let name = stored.name.clone();
    let during = sent.remove("during");
    Ok(Some((selector, StoreDefinition { kind, name, revision: stored.revision, body: Value::Object(sent), during })))
}

impl StoredDefinition {
    /// Returns true if the definition runs on the stores' boxes rather than in the cluster.
    pub fn runs_in_store(&self) -> bool {
        self.body.as_object().and_then(|members| members.get("run")).and_then(Value::as_str) == Some("store")
    }
}

impl StoreDefinition {
    /// Parses the definition as a behaviour. Returns `None` if it is of another kind or is invalid.
    pub fn behaviour(&self) -> Option<Behaviour> {
        let mut catalog = StoreCatalog::default();
        catalog.add(self.clone()).ok()?;
        catalog.behaviours.pop()
    }
}

/// The parsed definitions of a box.
#[derive(Debug, Default)]
pub(crate) struct StoreCatalog {
    rules: Vec<Rule>,
    filters: Vec<(u64, Filter)>,
    pub(crate) behaviours: Vec<Behaviour>,
    /// The error of a definition that failed to parse and was skipped. Only a node of a newer release can have sent
    /// such a definition.
    pub(crate) failure: Option<Refusal>,
}

impl StoreCatalog {
    pub(crate) fn compile(definitions: &[StoreDefinition]) -> Self {
        let mut catalog = Self::default();
        for definition in definitions {
            if let Err(refusal) = catalog.add(definition.clone()) {
                catalog.failure = Some(refusal);
            }
        }
        catalog
    }

    pub(crate) fn rule(&self, revision: u64) -> Option<&Rule> {
        self.rules.iter().find(|rule| rule.revision == revision)
    }

    pub(crate) fn behaviour(&self, revision: u64) -> Option<&Behaviour> {
        self.behaviours.iter().find(|behaviour| behaviour.revision == revision)
    }

    pub(crate) fn filter(&self, revision: u64) -> Option<&Filter> {
        self.filters.iter().find(|(own, _)| *own == revision).map(|(_, filter)| filter)
    }

    fn add(
        &mut self,
        StoreDefinition { kind, name, revision, mut body, during }: StoreDefinition,
    ) -> Result<(), Refusal> {
        if let Value::Object(members) = &mut body {
            members.extend(during.map(|during| ("during".into(), during)));
        }
        let stored = |kind| StoredDefinition {
            kind,
            name,
            number: revision,
            revision,
            body,
            target: None,
            paused: None,
            folder: None,
        };
        match kind.as_str() {
            "rule" => self.rules.push(Rule::parse(&stored(DefinitionKind::Rule))?),
            "filter" => self.filters.push((revision, Filter::parse(&stored(DefinitionKind::Filter))?)),
            "behaviour" => self.behaviours.push(Behaviour::parse(&stored(DefinitionKind::Behaviour))?),
            _ => {}
        }
        Ok(())
    }
}
