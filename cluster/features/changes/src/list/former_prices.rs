//! The present prices of a list's twins. They are read together with the columns' types, and spare a list without jumps
//! a second pass over its twins.

use serde::{Deserialize, Serialize};
use twin_core::path::Path;
use twin_core::price::amount;
use twin_core::value::Value;
use twin_price_list::ListField;

use crate::limits::PRICE_FACTOR;
use crate::prices::{Prices, moves_by};

/// The prices that a cell has found in a part of a list's twins.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FoundPrices {
    /// For each twin, the amounts of its listed prices, each with the index of its field.
    pub(super) amounts: Vec<Vec<(usize, f64)>>,
    /// A price that one of the twins has, whether or not the list sets it.
    pub(super) example: Option<Path>,
}

impl FoundPrices {
    /// Adds the next twin. `desired` is `None` if the twin is not in this cell.
    pub(super) fn add(&mut self, prices: &Prices<'_>, fields: &[ListField], desired: Option<&Value>) {
        let listed = fields.iter().enumerate().filter(|(_, field)| !field.is_tag && prices.is_price(&field.path));
        let amounts = listed.filter_map(|(index, field)| {
            let value = desired?.at(&field.path)?;
            Some((index, amount(value.into()).filter(|amount| *amount != 0.0)?))
        });
        self.amounts.push(amounts.collect());
        self.example = self.example.take().or_else(|| prices.first_in(desired?));
    }
}

/// For each field and row of a list, the lowest and the highest price of the row's twins.
pub(super) struct FormerPrices {
    fields: Vec<ListField>,
    /// Indexed by field and row. A field's vector grows only as far as prices are found.
    ranges: Vec<Vec<Option<[f64; 2]>>>,
    /// See [`FoundPrices::example`].
    pub(super) example: Option<Path>,
}

impl FormerPrices {
    pub(super) fn new(fields: Vec<ListField>) -> Self {
        Self { ranges: vec![Vec::new(); fields.len()], fields, example: None }
    }

    pub(super) fn add(&mut self, row: usize, amounts: Vec<(usize, f64)>) {
        for (field, amount) in amounts {
            let Some(rows) = self.ranges.get_mut(field) else { continue };
            rows.resize(rows.len().max(row + 1), None);
            let [lowest, highest] = rows[row].unwrap_or([amount; 2]);
            rows[row] = Some([lowest.min(amount), highest.max(amount)]);
        }
    }

    /// Whether the row's patch of `desired` may make the price of any of its twins jump. A negative price counts, since
    /// it hides the lowest positive one.
    pub(super) fn has_jump(&self, row: usize, desired: &Value) -> bool {
        self.fields.iter().zip(&self.ranges).any(|(field, rows)| {
            let Some(range) = rows.get(row).copied().flatten() else { return false };
            let value = desired.at(&field.path);
            value
                .and_then(|value| amount(value.into()))
                .is_some_and(|new| range.iter().any(|old| *old < 0.0 || moves_by(PRICE_FACTOR, *old, new)))
        })
    }
}
