//! Finds the prices that a change would multiply or divide by a large factor, as a list in cents does.

use serde::{Deserialize, Serialize};
use twin_cluster::feature::DryRun;
use twin_cluster::rows::unreadable;
use twin_core::ids::{SiteId, TwinId};
use twin_core::json::to_compact;
use twin_core::merge::ops_of_patch;
use twin_core::op::Op;
use twin_core::path::Path;
use twin_core::price::{amount, is_price_name, names_price};
use twin_core::refusal::Refusal;
use twin_core::section::SectionKind;
use twin_core::value::Value;
use twin_core::view::{StoredTwin, ViewError};
use twin_price_list::is_money_unit;

use crate::feature::Changes;
use crate::limits::{LONE_PRICE_FACTOR, PRICE_FACTOR};

/// The prices that a change would move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PriceJumps {
    /// The number of prices that change. A former price that is absent, zero or the template's does not count.
    changed: u64,
    /// The number of those that move by [`PRICE_FACTOR`].
    jumped: u64,
    example: Option<String>,
    /// A price that moves by [`LONE_PRICE_FACTOR`], in a twin whose other properties stay. So its label still shows the
    /// same product.
    lone: Option<String>,
}

impl PriceJumps {
    /// Why the change must pause before its first write, if it must.
    pub fn pause_reason(&self) -> Option<String> {
        let Self { changed, jumped, example, lone } = self;
        let finding = match (example, lone) {
            (Some(example), _) if 2 * jumped > *changed => {
                format!(
                    "{jumped} of {changed} changed prices move by a factor of {PRICE_FACTOR} or more, such as {example}"
                )
            }
            (_, Some(lone)) => format!("a price moves by a factor of {LONE_PRICE_FACTOR} or more: {lone}"),
            _ => return None,
        };
        Some(format!("{finding}. Check the unit and the decimal mark; if the prices are right, resume the change"))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.changed == 0
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.changed += other.changed;
        self.jumped += other.jumped;
        self.example = self.example.take().or(other.example);
        self.lone = self.lone.take().or(other.lone);
    }
}

/// Whether a price moves by `factor` or more, to zero, or below zero. Correcting a negative price is no jump.
pub(crate) fn moves_by(factor: f64, old: f64, new: f64) -> bool {
    // The margin covers rounding, as in 0.7 * 8.
    let factor = factor * (1.0 - 1e-6);
    let is_correction = old < 0.0 && new > 0.0;
    !is_correction && !(factor.recip()..factor).contains(&(new / old))
}

/// Recognises prices, by their names and by the units in the templates.
pub(crate) struct Prices<'a> {
    dry_run: DryRun<'a>,
    with_currency: Vec<Path>,
}

impl Changes {
    /// Returns `None` before cluster version 7, since 0.4.0 cannot read messages about prices.
    pub(crate) fn prices(&self) -> Result<Option<Prices<'_>>, Refusal> {
        let dry_run = DryRun(&self.cell);
        let with_currency = dry_run.units().into_iter().filter(|(_, unit)| is_money_unit(unit)).map(|(path, _)| path);
        Ok(self.cell.has_newest_version()?.then(|| Prices { dry_run, with_currency: with_currency.collect() }))
    }
}

impl Prices<'_> {
    /// Whether a number in this desired property is a price.
    pub(crate) fn is_price(&self, path: &Path) -> bool {
        path.keys().iter().any(|key| is_price_name(key)) || self.with_currency.contains(path)
    }

    /// The amount to which an operation on `desired` sets a price.
    pub(crate) fn amount_set_by(&self, op: &Op) -> Option<f64> {
        let Op::Set { path, value } = op else { return None };
        amount(value.into()).filter(|_| self.is_price(path))
    }

    /// The first price in a patch of `desired`, or in the whole section.
    pub(crate) fn first_in(&self, desired: &Value) -> Option<Path> {
        if !names_price(desired) && self.with_currency.is_empty() {
            return None;
        }
        ops_of_patch(desired.clone()).iter().find(|op| self.amount_set_by(op).is_some()).map(|op| op.path().clone())
    }

    /// Adds to `jumps` the prices that these patches would change in a twin.
    pub(crate) fn count(
        &self,
        jumps: &mut PriceJumps,
        twin: &TwinId,
        stored: &StoredTwin<'_>,
        tags: Option<&Value>,
        desired: Option<&Value>,
    ) -> Result<(), Refusal> {
        let failed = |error| unreadable(twin, error);
        let ops = |patch: Option<&Value>| patch.cloned().map_or_default(ops_of_patch);
        let desired = ops(desired);

        for op in &desired {
            let (Op::Set { path, value }, Some(new)) = (op, self.amount_set_by(op)) else { continue };
            let Some(former) = stored.value(SectionKind::Desired, path).map_err(failed)? else { continue };
            let Some(old) = amount((&former).into()).filter(|old| *old != 0.0 && old.total_cmp(&new).is_ne()) else {
                continue;
            };
            if !moves_by(PRICE_FACTOR, old, new) {
                jumps.changed += 1;
                continue;
            }
            if self.is_initial(twin, stored, path, &former)? {
                continue;
            }

            let other = desired.iter().filter(|op| !self.is_price(op.path()));
            let is_lone = moves_by(LONE_PRICE_FACTOR, old, new)
                && !changes_any(stored, SectionKind::Desired, other).map_err(failed)?
                && !changes_any(stored, SectionKind::Tags, ops(tags).iter()).map_err(failed)?;
            let example = format!("{path} of {twin} from {} to {}", to_compact(&former), to_compact(value));
            let lone = is_lone.then(|| example.clone());
            jumps.add(PriceJumps { changed: 1, jumped: 1, example: Some(example), lone });
        }
        Ok(())
    }

    /// Whether the twin's templates give it this value, which is then only a placeholder.
    fn is_initial(&self, twin: &TwinId, stored: &StoredTwin<'_>, path: &Path, value: &Value) -> Result<bool, Refusal> {
        let failed = |error| unreadable(twin, error);
        let site = SiteId::new(stored.site().map_err(failed)?).map_err(|error| unreadable(twin, error))?;
        let Some(Value::Object(tags)) = stored.value(SectionKind::Tags, &Path::root()).map_err(failed)? else {
            return Ok(false);
        };

        let initial = Value::Object(self.dry_run.initial_desired(twin, &site, &tags));
        Ok(initial.at(path) == Some(value))
    }
}

fn changes_any<'a>(
    stored: &StoredTwin<'_>,
    kind: SectionKind,
    ops: impl Iterator<Item = &'a Op>,
) -> Result<bool, ViewError> {
    for op in ops {
        let new = match op {
            Op::Set { value: Value::Object(_), .. } | Op::Replace { .. } => continue,
            Op::Set { value, .. } => Some(value),
            Op::Remove { .. } => None,
        };
        if stored.value(kind, op.path())?.as_ref() != new {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_price_jumps_by_the_factor_in_either_direction_and_to_zero() {
        for (old, new, jumps) in [
            (1.99, 0.59, false),
            (1.0, 7.9, false),
            (0.7, 5.6, true),
            (5.6, 0.7, true),
            (1.99, 0.0, true),
            (1.0, -1.0, true),
            (-1.0, 2.49, false),
            (-0.25, -25.0, true),
        ] {
            assert_eq!(moves_by(PRICE_FACTOR, old, new), jumps, "{old} to {new}");
        }
    }

    #[test]
    fn a_change_pauses_if_most_prices_jump_or_one_jumps_alone() {
        let example = Some("x".to_owned());
        let jumps = |changed, jumped, lone| PriceJumps { changed, jumped, example: example.clone(), lone };
        assert_eq!(jumps(4, 2, None).pause_reason(), None);
        assert!(jumps(5, 3, None).pause_reason().unwrap().starts_with("3 of 5 changed prices"));
        assert!(jumps(1000, 1, example.clone()).pause_reason().unwrap().starts_with("a price moves"));
    }
}
