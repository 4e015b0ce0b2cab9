//! The definition of a series.

use std::sync::Arc;

use twin_core::ids::DefinitionName;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_core::view::Scalar;

use super::{DefinitionKind, LimitedProperty, StoredDefinition};
use crate::block::BlockLayout;
use crate::body::{Body, invalid};
use crate::fields::{Selector, TwinFields, reported_path};
use crate::limits::{
    BLOCK_STEPS, DURATION_MS_MAX, SERIES_BLOCKS_MAX, SERIES_DECIMALS_MAX, SERIES_STEP_MS, SERIES_STEPS_MS,
};

/// A series: a definition that records the minimum and maximum of a reported number for each time step.
#[derive(Clone, Debug)]
pub(crate) struct Series {
    pub(crate) name: DefinitionName,
    pub(crate) number: u64,
    pub(super) selector: Selector,
    /// The series has `watchedOnly`: it selects only watched twins.
    is_watched_only: bool,
    pub(super) is_of_watch: bool,
    /// The watched property, if a watch uses this series. The series then also selects the watched twins.
    pub(super) watched: Option<Arc<LimitedProperty>>,
    pub(crate) path: Path,
    pub(crate) step_ms: u64,
    /// The layout of the stored blocks. With `None`, the latest 288 points are kept in one row.
    pub(crate) blocks: Option<BlockLayout>,
}

impl Series {
    pub(super) fn parse(stored: &StoredDefinition, is_of_watch: bool) -> Result<Self, Refusal> {
        let body = Body::new(
            &stored.body,
            Path::root(),
            "a series",
            &["where", "path", "step", "keep", "decimals", "watchedOnly"],
        )?;
        let is_watched_only = body.flag("watchedOnly")? == Some(true);
        if is_watched_only && body.get("where").is_some() {
            return Err(body.invalid("where", "a series with `watchedOnly` has no `where`"));
        }

        let step_ms = body.duration_ms("step", SERIES_STEPS_MS)?.unwrap_or(SERIES_STEP_MS);
        let block_ms = step_ms * BLOCK_STEPS as u64;
        let keep_ms = body.duration_ms("keep", step_ms..=DURATION_MS_MAX.min(SERIES_BLOCKS_MAX * block_ms))?;
        let decimals = body.read("decimals", &format!("an integer from 0 to {SERIES_DECIMALS_MAX}"), |value| {
            (0..=SERIES_DECIMALS_MAX).find(|decimals| *value == Value::from(i64::from(*decimals)))
        })?;
        let layout =
            BlockLayout { step_s: (step_ms / 1000).cast_signed(), keep_ms: keep_ms.unwrap_or(block_ms), decimals };
        Ok(Self {
            name: stored.name.clone(),
            number: stored.number,
            selector: Selector::parse(&body)?,
            is_watched_only,
            is_of_watch,
            watched: None,
            path: reported_path(&body, "path", body.text("path")?.ok_or_else(|| body.missing("path"))?)?,
            step_ms,
            blocks: stored.uses_blocks().then_some(layout),
        })
    }

    pub(crate) fn selects(&self, twin: TwinFields<'_>) -> bool {
        !self.is_watched_only && self.selector.selects(twin) || self.is_watching(twin)
    }

    /// Returns true if the series selects the twin through a `where` or a watch, in which case the twin is expected to
    /// have the value.
    pub(crate) fn is_meant_for(&self, twin: TwinFields<'_>) -> bool {
        self.selector.is_some() && self.selector.selects(twin) || self.is_watching(twin)
    }

    pub(super) const fn selects_all(&self) -> bool {
        !self.is_watched_only && !self.selector.is_some()
    }

    /// Returns true if the value is plausible for the watched property, or no limit applies to the twin. A probe's
    /// error code must not be recorded as a temperature.
    pub(crate) fn is_plausible(&self, value: Scalar<'_>, twin: TwinFields<'_>) -> bool {
        self.watched.as_ref().and_then(|property| property.of(twin)).is_none_or(|limit| limit.is_plausible(value, twin))
    }

    fn is_watching(&self, twin: TwinFields<'_>) -> bool {
        self.watched.as_ref().and_then(|property| property.of(twin)?.watch()).is_some()
    }
}

impl StoredDefinition {
    /// Returns true if this is a series whose points are stored in blocks.
    pub fn uses_blocks(&self) -> bool {
        self.kind == DefinitionKind::Series && (self.has_member("keep") || self.has_member("decimals"))
    }

    /// Refuses an edit of a series that would discard its stored blocks. Shortening `keep` is allowed.
    pub(super) fn check_keeps_blocks(&self, old: &Self) -> Result<(), Refusal> {
        if !old.uses_blocks() {
            return Ok(());
        }
        if old.number != self.number {
            return Err(invalid(
                "",
                "another path or step would discard the stored points: use a new name, or delete the series first",
            ));
        }
        if old.has_member("keep") && !self.has_member("keep") || !self.uses_blocks() {
            return Err(invalid(
                "/keep",
                "keep is required, since the series has stored points: shorten it, or delete the series",
            ));
        }
        Ok(())
    }

    /// Returns true if the body has this member.
    pub fn has_member(&self, name: &str) -> bool {
        self.body.as_object().is_some_and(|members| members.contains_key(name))
    }
}
