//! Updates twins to match a configuration folder that has a `[converge]` table, or that lists devices or archived
//! sites.
//!
//! `target` computes the values that the folder specifies, and `values` compares them with a twin's values. `survey`
//! makes this comparison for all twins; `moves` handles moved devices, and `boxes` handles the boxes' maps. A survey
//! yields a `summary` for the user, and the planned writes grouped into stages, which `run` and `rollout` carry out.
//!
//! **Invariant:** progress is recorded only in the twins. Each stage begins with a new survey, exactly as after an
//! interruption.

mod boxes;
mod moves;
mod rollout;
mod run;
mod settings;
mod summary;
mod survey;
mod target;
mod twin;
mod values;
mod writing;

pub(super) use run::Convergence;
pub(super) use settings::Settings;
pub(super) use values::Stage;
