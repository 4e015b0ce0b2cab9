//! The values of the twins that a table of devices has created. They show how a table was meant, after a spreadsheet
//! has respelled its cells.

use std::collections::BTreeMap;

use serde::Deserialize;
use twin_core::ids::TwinId;
use twin_core::value::Value;
use twin_price_list::{HeldValues, ListField};

use crate::client::Client;
use crate::commands::query::each_item;
use crate::failure::CommandError;

const QUERY: &str =
    "SELECT deviceId AS id, tags, properties.desired AS desired FROM devices WHERE IS_DEFINED(tags.lastApplied.row)";

#[derive(Debug, Deserialize)]
struct Item {
    id: TwinId,
    tags: Value,
    desired: Value,
}

impl Item {
    const fn section(&self, field: &ListField) -> &Value {
        if field.is_tag { &self.tags } else { &self.desired }
    }
}

#[derive(Debug, Default)]
pub(super) struct ListedTwins(BTreeMap<TwinId, Item>);

impl ListedTwins {
    /// Empty while a cell is down, since no twin is then compared or written.
    pub(super) fn read(client: &Client) -> Result<Self, CommandError> {
        let mut twins = BTreeMap::new();
        let keep = |item: Item| {
            twins.insert(item.id.clone(), item);
            Ok(())
        };
        match each_item(client, QUERY, keep) {
            Err(CommandError::Refused(problem)) if problem.status == 503 => Ok(Self::default()),
            result => result.map(|()| Self(twins)),
        }
    }

    pub(super) fn held(&self, field: &ListField) -> HeldValues {
        let mut held = HeldValues::default();
        for item in self.0.values() {
            held.add(field, item.id.as_str(), item.section(field), None);
        }
        held
    }

    /// Returns the twin's text if `cell` is the same number with fewer zeros, as `1.1` is for `1.10`.
    pub(super) fn shortened_by(&self, cell: &str, twin: &TwinId, field: &ListField) -> Option<&str> {
        let section = self.0.get(twin)?.section(field);
        let held = field.path.keys().iter().try_fold(section, |value, key| value.as_object()?.get(key))?.as_str()?;
        let number = |text: &str| text.replace(',', ".").parse().ok().map(f64::to_bits);
        (cell.len() < held.len() && number(cell)? == number(held)?).then_some(held)
    }
}
