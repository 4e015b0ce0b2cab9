//! The properties in which a twin keeps AWS IoT's named shadows and jobs.
//!
//! Both are ordinary members of `desired` and `reported`, so changes, queries, backups and moves between cells need no
//! code of their own.

mod execution;
mod job;
mod versions;

pub(crate) use execution::keep_job_outcome;
pub use execution::{JobExecution, JobStatus};
pub(crate) use job::{check_job_write, is_job_written, with_job_cancelled};
pub use job::{is_in_job, is_valid_job_id, refuse_job, sets_job};
pub use versions::ShadowVersions;
pub(crate) use versions::{ShadowNames, WrittenShadows, shadow_names};

use crate::command::{ChangeKind, SectionChange};
use crate::merge::merge_patch;
use crate::path::Path;
use crate::section::{PropertyMetadata, Section};
use crate::value::Value;

/// The member of `desired` and of `reported` that holds the named shadows, by name.
pub const SHADOWS: &str = "aws:shadows";
/// The member of `desired` that holds the thing's job. The same member of `reported` holds the last job that succeeded.
pub const JOB: &str = "aws:job";
/// The member of `reported` that holds the state of the latest job execution.
pub const JOB_STATUS: &str = "aws:jobStatus";

/// Is this top-level member hidden from the classic shadow?
pub fn is_reserved(key: &str) -> bool {
    [SHADOWS, JOB, JOB_STATUS].contains(&key)
}

/// Adapts a shadow client's change to the section's current contents.
///
/// Clearing the classic shadow keeps the reserved members. An emptied named shadow is removed, and so is an emptied
/// [`SHADOWS`]: an empty object in `desired` would stay pending forever.
pub(crate) fn shadow_change<S: PropertyMetadata>(section: &Section<S>, mut change: SectionChange) -> SectionChange {
    if !change.at.is_root() {
        return change;
    }
    let keys = || section.root().members().map(|(key, _)| key);
    match &mut change.kind {
        ChangeKind::Remove if keys().any(is_reserved) => {
            let removals = keys().filter(|key| !is_reserved(key)).map(|key| (key.into(), Value::Null));
            change.kind = ChangeKind::Merge(Value::Object(removals.collect()));
        }
        ChangeKind::Again(kind) => {
            if let ChangeKind::Merge(Value::Object(patch)) = &mut **kind
                && let Some(shadows) = patch.get_mut(SHADOWS)
            {
                remove_emptied(section.get(&Path::from_keys([SHADOWS])).unwrap_or_default(), shadows);
            }
        }
        _ => {}
    }
    change
}

/// Rewrites a patch of [`SHADOWS`], so that any object that the patch would leave empty is removed instead.
fn remove_emptied(mut shadows: Value, patch: &mut Value) {
    merge_patch(&mut shadows, patch.clone());
    let (Value::Object(shadows), Value::Object(patches)) = (&mut shadows, &mut *patch) else { return };
    for (name, patch) in patches {
        if shadows.get(name) == Some(&Value::empty_object()) {
            shadows.remove(name);
            *patch = Value::Null;
        }
    }
    if shadows.is_empty() {
        *patch = Value::Null;
    }
}
