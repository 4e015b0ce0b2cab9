//! Definitions: rules, filters, series, sinks, behaviours, roles, policies and templates.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value};
use twin_api::automation::{DefinitionInCell, SinkTest};

use super::{Items, found};
use crate::limits::QUERY_TIMEOUT;
use crate::{ApiPath, Client, Error, Method, Request};

const NOT_FOUND: &str = "definition-not-found";

/// The kinds of definitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DefinitionKind {
    /// Sets `desired` and opens an alarm while a condition holds.
    Rule,
    /// Refuses invalid `tags` and `desired`.
    Filter,
    /// Keeps the recent values of a reported number, for charts.
    Series,
    /// Delivers alarms, events, reminders and readings.
    Sink,
    /// Runs JavaScript or a WebAssembly module for each twin.
    Behaviour,
    /// Grants users an access scope in selected sites.
    Role,
    /// Determines who is notified of alarms.
    Policy,
    /// Sets the initial values of new twins, tells the console how to display the twins, and admits devices.
    Template,
}

impl DefinitionKind {
    /// The path of the kind's collection.
    pub fn path(self) -> ApiPath {
        ApiPath::new(match self {
            Self::Rule => "rules",
            Self::Filter => "filters",
            Self::Series => "series",
            Self::Sink => "sinks",
            Self::Behaviour => "behaviours",
            Self::Role => "roles",
            Self::Policy => "policies",
            Self::Template => "templates",
        })
    }
}

/// A rule, filter, series, sink, behaviour, role, policy or template.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct Definition {
    /// The name.
    pub name: String,
    /// The revision at which the definition was last edited.
    pub revision: u64,
    /// The scheme, host and port of a sink's URL.
    pub endpoint: Option<String>,
    /// Why a sink is paused.
    pub paused: Option<String>,
    /// The key that signs a webhook's requests. Returned only by the request that generated it.
    pub secret: Option<String>,
    /// Likely mistakes, such as a role that matches no site.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The definition's state in each cell; `None` for a cell that did not respond.
    pub cells: BTreeMap<String, Option<DefinitionInCell>>,
    /// The definition's fields as submitted, except `url` and `token`.
    #[serde(flatten)]
    pub body: Map<String, Value>,
}

/// The result of a rule's dry run.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RuleTest {
    /// The number of twins that `where` selects.
    pub matches: u64,
    /// The number of selected twins for which the condition currently holds.
    pub holds_now: u64,
    /// The number of selected twins for which the condition is unknown, because a value is missing or has the wrong
    /// type.
    pub unknown: u64,
    /// A sample of the twins for which the condition holds.
    pub examples: Vec<String>,
    /// Other rules that write the same property of any of the same twins.
    pub conflicts: Vec<String>,
    /// A sample of the properties that a store rule would write although the site's edit policy forbids editing them,
    /// such as `/fan in store-17`.
    #[serde(default)]
    pub not_editable: Vec<String>,
    /// A sample of the twins for which a store rule would not run, because no `twin-agent` serves them.
    #[serde(default)]
    pub without_agent: Vec<String>,
}

impl Client {
    /// Lists the definitions of a kind.
    pub fn definitions(&self, kind: DefinitionKind) -> Result<Vec<Definition>, Error> {
        Ok(self.send(&Request::get(kind.path()))?.json::<Items<_>>()?.items)
    }

    /// Reads a definition. Returns `None` if it does not exist.
    pub fn definition(&self, kind: DefinitionKind, name: &str) -> Result<Option<Definition>, Error> {
        found(self.send(&Request::get(kind.path().segment(name)?)), NOT_FOUND)?
            .map(|response| response.json())
            .transpose()
    }

    /// Creates or replaces a definition. For a sink, the request is not retried after a lost response: only that
    /// response carried the generated secret, and a successful retry would hide the loss.
    pub fn put_definition(&self, kind: DefinitionKind, name: &str, body: &Value) -> Result<Definition, Error> {
        let request = Request::new(Method::PUT, kind.path().segment(name)?).json(body);
        self.send(&if kind == DefinitionKind::Sink { request } else { request.repeatable() })?.json()
    }

    /// Deletes a definition, if it exists.
    pub fn delete_definition(&self, kind: DefinitionKind, name: &str) -> Result<(), Error> {
        found(self.send(&Request::new(Method::DELETE, kind.path().segment(name)?).repeatable()), NOT_FOUND).map(drop)
    }

    /// Shows what a rule would do now, without storing it.
    pub fn test_rule(&self, name: &str, body: &Value) -> Result<RuleTest, Error> {
        let path = DefinitionKind::Rule.path().segment(name)?.segment("test")?;
        self.send(&Request::new(Method::POST, path).json(body).only_reads().wait_longer(QUERY_TIMEOUT))?.json()
    }

    /// Sends a sample message to a sink.
    pub fn test_sink(&self, name: &str) -> Result<SinkTest, Error> {
        let path = DefinitionKind::Sink.path().segment(name)?.segment("test")?;
        self.send(&Request::new(Method::POST, path).wait_longer(QUERY_TIMEOUT))?.json()
    }

    /// Resumes a paused sink.
    pub fn resume_sink(&self, name: &str) -> Result<(), Error> {
        let path = DefinitionKind::Sink.path().segment(name)?.segment("resume")?;
        self.send(&Request::new(Method::POST, path).repeatable()).map(drop)
    }
}
