//! The rules for writing the desired property [`JOB`].
//!
//! A restore cannot tell whether a device has run its job since the backup, and running a job twice may be worse than
//! not running it.
//!
//! **Invariant:** a device is offered a job only if a caller who is not limited to a site has written that job. A job
//! can run commands, so reverts and restores remove it rather than bring back an earlier job.

use super::JOB;
use crate::command::{ChangeKind, SectionChange};
use crate::fleet_change::{FleetChangedProperty, is_left_in_desired};
use crate::json::parse;
use crate::limits::JOB_ID_BYTES_MAX;
use crate::merge::apply_ops;
use crate::op::Op;
use crate::path::Path;
use crate::refusal::{Refusal, RuleViolation};
use crate::section::{PropertyMetadata, Section, Versioned};
use crate::value::{Members, Value};

pub(super) fn job_path() -> Path {
    Path::from_keys([JOB])
}

/// Returns true if the path points to the job or to one of its members.
pub fn is_in_job(path: &Path) -> bool {
    path.keys().first().is_some_and(|key| **key == *JOB)
}

/// Would AWS accept this job id?
pub fn is_valid_job_id(id: &str) -> bool {
    (1..=JOB_ID_BYTES_MAX).contains(&id.len())
        && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
}

/// Returns a job's id and its parsed document, or the reason why the job is invalid.
pub(super) fn parse_job(job: &Value) -> Result<(&str, Value), String> {
    let members = job.as_object().filter(|members| members.len() == 2);
    let Some((id, document)) = members.and_then(|members| members.get("id").zip(members.get("document"))) else {
        return Err("a job must have exactly the members `id` and `document`".to_owned());
    };
    let Some(id) = id.as_str().filter(|id| is_valid_job_id(id)) else {
        return Err(format!("a job's `id` must be a string of 1 to {JOB_ID_BYTES_MAX} letters, digits, `_` and `-`"));
    };
    match document.as_str().map(|text| parse(text.as_bytes(), "the job's document")) {
        Some(Ok(document @ Value::Object(_))) => Ok((id, document)),
        Some(Err(error)) => Err(error.to_string()),
        _ => Err(
            r#"a job's `document` must be a string that contains a JSON object, such as "{\"operation\": \"reboot\"}""#
                .to_owned(),
        ),
    }
}

fn violation(code: &str, message: String) -> Refusal {
    Refusal::Rule(RuleViolation { code: code.to_owned(), pointer: format!("/desired/{JOB}"), message, limit: None })
}

/// Refuses operations on `desired` that would leave a malformed job.
pub(crate) fn check_job_write<S: PropertyMetadata>(desired: &Section<S>, ops: &[Op]) -> Result<(), Refusal> {
    let writes_job = |op: &&Op| match op {
        Op::Replace { path, value } if path.is_root() => job_in(value).is_some(),
        op => is_in_job(op.path()),
    };
    let ops: Vec<Op> = ops.iter().filter(writes_job).cloned().collect();
    if ops.is_empty() {
        return Ok(());
    }
    let mut after = Value::Object(desired.get(&job_path()).map(|job| (JOB.into(), job)).into_iter().collect());
    apply_ops(&mut after, ops);
    job_in(&after).map_or(Ok(()), |job| parse_job(job).map(drop).map_err(|message| violation("aws-job", message)))
}

fn job_in(section: &Value) -> Option<&Value> {
    section.as_object()?.get(JOB).filter(|job| **job != Value::Null)
}

/// Would this change of `desired` write a job other than the current one? Removing a job does not count.
pub(crate) fn is_job_written(desired: Option<&Section<Versioned>>, at: &Path, value: &Value) -> bool {
    if !at.is_root() {
        return is_in_job(at) && *value != Value::Null;
    }
    job_in(value).is_some_and(|job| desired.and_then(|desired| desired.get(&job_path())).as_ref() != Some(job))
}

/// The refusal for a writer that may not set a job.
pub fn refuse_job() -> Refusal {
    let message = "an AWS job can run commands on the device, so only a change or a request with a token that is not limited \
                   to sites can set one; rules, behaviours, templates, lists and edits in a store cannot";
    violation("aws-job-scope", message.to_owned())
}

/// Does this patch of `desired` set a job?
pub fn sets_job(patch: &Value) -> bool {
    job_in(patch).is_some()
}

impl SectionChange {
    /// See [`is_job_written`].
    pub(crate) fn writes_job(&self, desired: Option<&Section<Versioned>>) -> bool {
        let mut kind = &self.kind;
        loop {
            match kind {
                ChangeKind::Again(inner) => kind = inner,
                ChangeKind::Merge(value) | ChangeKind::Replace(value) => {
                    return is_job_written(desired, &self.at, value);
                }
                ChangeKind::Remove => return false,
            }
        }
    }
}

/// Rewrites the patch that reverts a change, so that it cancels the job that the change wrote and does not restore an
/// earlier job.
pub(crate) fn with_job_cancelled(
    patch: Option<Value>,
    desired: &Section<Versioned>,
    touched: &[FleetChangedProperty],
) -> Option<Value> {
    let mut patch = match patch {
        Some(Value::Object(members)) => members,
        _ => Members::new(),
    };
    patch.remove(JOB);
    // The job's object carries the version of its latest write, so a later job with the same document is not mistaken
    // for the change's job.
    let is_own = |property: &FleetChangedProperty| {
        is_in_job(&property.path) && property.before.is_some() && is_left_in_desired(desired, property, &job_path())
    };
    if touched.iter().any(is_own) {
        patch.insert(JOB.into(), Value::Null);
    }
    (!patch.is_empty()).then_some(Value::Object(patch))
}
