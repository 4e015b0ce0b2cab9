//! The settings in a folder's `[converge]` table.

use serde::Deserialize;
use twin_core::duration_text;

use crate::commands::change::read_wave;
use crate::commands::config::folder::Place;
use crate::commands::config::toml_file::FolderDefinition;
use crate::limits::{CONVERGE_PROPERTIES_MAX, CONVERGE_SETTLE, CONVERGE_WAVES_MAX};

/// Selects the desired properties that converge in addition to tags, and configures their rollout.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::commands::config) struct Settings {
    /// The names of the top-level desired properties that converge.
    pub(super) desired: Vec<String>,
    /// The rollout's waves, each a percentage or a comma-separated list of sites.
    pub(super) waves: Vec<String>,
    /// The maximum time to wait for a wave's devices to respond.
    pub(super) settle: Option<String>,
    #[serde(skip)]
    pub(super) place: Place,
}

impl Settings {
    pub(in crate::commands::config) fn parse(table: &FolderDefinition) -> Result<Self, String> {
        let settings = Self::deserialize(&table.body).map_err(|error| error.to_string())?;
        if settings.desired.len() > CONVERGE_PROPERTIES_MAX || settings.waves.len() > CONVERGE_WAVES_MAX {
            return Err(format!(
                "it takes at most {CONVERGE_PROPERTIES_MAX} properties and {CONVERGE_WAVES_MAX} waves"
            ));
        }
        if let Some(name) = settings.desired.iter().find(|name| name.is_empty() || name.contains(['.', '$', ' ', ']']))
        {
            return Err(format!("{name:?} is not the name of a top-level property, such as setpoint"));
        }

        let mut reached = 0.0;
        for wave in settings.waves.iter().filter(|wave| wave.ends_with('%')) {
            let percent = read_wave(wave).ok().and_then(|wave| wave.percent);
            reached = percent
                .filter(|percent| reached < *percent && *percent < 100.0)
                .ok_or("the waves' percentages must rise, and stay below 100%")?;
        }

        let settle = settings.settle.as_deref().unwrap_or(CONVERGE_SETTLE);
        let settle_s = crate::cli::seconds(settle).map_err(|why| format!("settle: {why}"))?;
        Ok(Self {
            settle: Some(duration_text::write(settle_s.saturating_mul(1000))),
            place: table.place(""),
            ..settings
        })
    }

    /// The default settings for a folder that lists devices or archived sites but has no `[converge]` table. Under
    /// these settings, only tags and the boxes' maps converge.
    pub(in crate::commands::config) fn implied(place: Place) -> Self {
        let desired = ["modbus", "mqtt", "drivers"].map(str::to_owned).into();
        let settle = crate::cli::seconds(CONVERGE_SETTLE).ok().map(|seconds| duration_text::write(seconds * 1000));
        Self { desired, waves: Vec::new(), settle, place }
    }

    pub(in crate::commands::config) fn lists(&self, property: &str) -> bool {
        self.desired.iter().any(|name| name == property)
    }
}
