//! The execution of a thing's job, derived from `desired` and `reported`.

use super::job::{job_path, parse_job};
use super::{JOB, JOB_STATUS};
use crate::json::{parse, to_compact};
use crate::limits::REASON_BYTES_MAX;
use crate::numbers::{Version, WallTime};
use crate::op::Op;
use crate::path::Path;
use crate::recovery::short_version;
use crate::section::{Reported, Section, Versioned};
use crate::value::{Members, Number, Value};

/// The status of a job execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobStatus {
    /// The device has not started the job.
    Queued,
    /// The device has started the job.
    InProgress,
    /// The device has completed the job.
    Succeeded,
    /// The job failed on the device.
    Failed,
    /// The device has rejected the job.
    Rejected,
}

impl JobStatus {
    /// AWS's name of the status.
    pub fn name(self) -> &'static str {
        match self {
            Self::Queued => "QUEUED",
            Self::InProgress => "IN_PROGRESS",
            Self::Succeeded => "SUCCEEDED",
            Self::Failed => "FAILED",
            Self::Rejected => "REJECTED",
        }
    }

    /// Parses a status that a device may report.
    pub fn reported(name: &str) -> Option<Self> {
        [Self::InProgress, Self::Succeeded, Self::Failed, Self::Rejected]
            .into_iter()
            .find(|status| status.name() == name)
    }

    /// Is the execution queued or in progress?
    pub fn is_pending(self) -> bool {
        matches!(self, Self::Queued | Self::InProgress)
    }
}

/// A thing's job and its progress. Times are Unix seconds.
#[derive(Clone, Debug, PartialEq)]
pub struct JobExecution {
    /// The job's id.
    pub id: Box<str>,
    /// The job's parsed document.
    pub document: Value,
    /// The version of `desired` that last wrote the job.
    pub written: Version,
    /// The status that the device reported last.
    pub status: JobStatus,
    /// The details that the device reported last, an object of strings.
    pub details: Option<Value>,
    /// AWS's `versionNumber`: 1, plus the number of the device's updates.
    pub version_number: i64,
    /// When the job was written.
    pub queued_at: i64,
    /// When the device started the job.
    pub started_at: Option<i64>,
    /// When the execution last changed.
    pub updated_at: i64,
    /// The job as `desired` holds it. On success it is copied to `reported`.
    job: Value,
}

impl JobExecution {
    /// Reads the execution of the desired job; `None` if there is no valid job.
    pub fn read(desired: &Section<Versioned>, reported: &Reported) -> Option<Self> {
        let node = desired.node(&job_path())?;
        let job = node.to_value();
        let (id, document) = parse_job(&job).ok()?;
        let Versioned { version: written, at } = node.stamp();

        // Ignore a stored status that belongs to an earlier job, even to one with the same id.
        let stored = reported.get(&Path::from_keys([JOB_STATUS]));
        let stored = stored.as_ref().and_then(Value::as_object).filter(|stored| {
            stored.get("id").and_then(Value::as_str) == Some(id)
                && integer(stored, "executionNumber") == Some(short_version(written.get()).into())
        });
        let text = |name| stored?.get(name)?.as_str();
        let number = |name| integer(stored?, name);

        // If `reported` holds the same job as `desired`, convergence counts the job as applied, so the job has
        // succeeded and must not run again.
        let status = if reported.get(&job_path()).as_ref() == Some(&job) {
            JobStatus::Succeeded
        } else {
            text("status").and_then(JobStatus::reported).unwrap_or(JobStatus::Queued)
        };

        Some(Self {
            id: id.into(),
            document,
            written,
            status,
            details: text("statusDetails").and_then(|details| parse(details.as_bytes(), "statusDetails").ok()),
            version_number: number("versionNumber").unwrap_or(1),
            queued_at: seconds(at),
            started_at: number("startedAt"),
            updated_at: number("lastUpdatedAt").unwrap_or(seconds(at)),
            job,
        })
    }

    /// AWS's `executionNumber`, which differs each time a job is written.
    pub fn number(&self) -> i64 {
        short_version(self.written.get()).into()
    }

    /// The execution after a device's update. If `details` is `None`, the previous details are kept.
    pub fn updated(self, status: JobStatus, details: Option<Value>, now: WallTime) -> Self {
        Self {
            status,
            details: details.or(self.details),
            version_number: self.version_number.saturating_add(1),
            started_at: self.started_at.or(Some(seconds(now))),
            updated_at: seconds(now),
            ..self
        }
    }

    /// The merge patch of `reported` that stores this state.
    pub fn to_patch(&self) -> Value {
        let status = Members::from([
            ("id".into(), Value::String(self.id.clone())),
            ("executionNumber".into(), self.number().into()),
            ("status".into(), self.status.name().into()),
            // Stored as text, so that an update replaces the details entirely, and their keys need not obey the
            // document rules.
            (
                "statusDetails".into(),
                self.details.as_ref().map_or(Value::Null, |details| to_compact(details).as_str().into()),
            ),
            ("versionNumber".into(), self.version_number.into()),
            ("startedAt".into(), self.started_at.map_or(Value::Null, Value::from)),
            ("lastUpdatedAt".into(), self.updated_at.into()),
        ]);
        let mut patch = Members::from([(JOB_STATUS.into(), Value::Object(status))]);
        if self.status == JobStatus::Succeeded {
            patch.insert(JOB.into(), self.job.clone());
        }
        Value::Object(patch)
    }

    /// For a job that has failed or was rejected, the path and reason to store as a rejection of `desired`.
    pub(crate) fn rejection(&self) -> Option<(Path, String)> {
        if !matches!(self.status, JobStatus::Failed | JobStatus::Rejected) {
            return None;
        }
        let mut reason = self.status.name().to_owned();
        if let Some(details) = &self.details {
            reason = format!("{reason}: {}", to_compact(details));
        }
        while reason.len() > REASON_BYTES_MAX {
            reason.pop();
        }
        Some((job_path(), reason))
    }
}

/// Rewrites a device's operations on `reported`, so that they preserve the outcome of a finished job. If the outcome
/// were lost, the job would run again.
pub(crate) fn keep_job_outcome(ops: &mut Vec<Op>, desired: &Section<Versioned>, reported: &Reported) {
    if JobExecution::read(desired, reported).is_none_or(|job| job.status.is_pending()) {
        return;
    }

    let outcome = [JOB, JOB_STATUS];
    ops.retain(|op| op.path().keys().first().is_none_or(|key| !outcome.contains(&&**key)));
    for op in ops {
        let Op::Replace { path, value: Value::Object(members) } = op else { continue };
        for key in outcome.into_iter().filter(|_| path.is_root()) {
            members.remove(key);
            members.extend(reported.get(&Path::from_keys([key])).map(|kept| (key.into(), kept)));
        }
    }
}

fn integer(members: &Members, name: &str) -> Option<i64> {
    match members.get(name)? {
        Value::Number(Number::Integer(integer)) => Some(*integer),
        _ => None,
    }
}

fn seconds(at: WallTime) -> i64 {
    at.get().div_euclid(1000)
}
