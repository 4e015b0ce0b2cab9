//! The definition of a series.

use twin_core::ids::DefinitionName;
use twin_core::path::Path;
use twin_core::refusal::Refusal;

use super::StoredDefinition;
use crate::body::Body;
use crate::fields::{Selector, reported_path};
use crate::limits::{SERIES_STEP_MS, SERIES_STEPS_MS};

/// Keeps the minimum and maximum of a reported number for each step of time.
#[derive(Clone, Debug)]
pub(crate) struct Series {
    pub(crate) name: DefinitionName,
    pub(crate) number: u64,
    pub(crate) selector: Selector,
    pub(crate) path: Path,
    pub(crate) step_ms: u64,
}

impl Series {
    pub(super) fn parse(stored: &StoredDefinition) -> Result<Self, Refusal> {
        let body = Body::new(&stored.body, Path::root(), "a series", &["where", "path", "step"])?;
        Ok(Self {
            name: stored.name.clone(),
            number: stored.number,
            selector: Selector::parse(&body)?,
            path: reported_path(&body, "path", body.text("path")?.ok_or_else(|| body.missing("path"))?)?,
            step_ms: body.duration_ms("step", SERIES_STEPS_MS)?.unwrap_or(SERIES_STEP_MS),
        })
    }
}
