//! `twinctl config apply`: makes the cluster match a folder.
//!
//! `folder` reads the files, using `toml_file` and `site_table`. The node validates everything except the maps, which
//! `maps` checks. `definitions` and `sites` turn the differences into `steps`. `effects` and `new_twins` predict how
//! the steps affect twins, and `converge` updates the twins to match the templates and `device_table`s. `names`,
//! `overrides` and `editable` detect ineffective settings, and `hand_edits` detects manual edits that a step would
//! overwrite.
//!
//! **Invariant:** nothing is changed until the whole folder is valid. Each step is one idempotent request, and the next
//! run computes the remaining steps from the cluster's state.

mod converge;
mod definitions;
mod device_table;
mod editable;
mod effects;
mod folder;
mod hand_edits;
mod listed_twins;
mod maps;
mod names;
mod new_twins;
mod overrides;
#[cfg(test)]
mod reference_tests;
mod site_table;
mod sites;
mod steps;
mod toml_file;
mod variables;

pub(super) use steps::{apply, require_checks, test};
