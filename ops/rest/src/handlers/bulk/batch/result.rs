//! The result lines that several kinds of batch share.

use serde::Serialize;
use twin_core::command::CommandAnswer;
use twin_core::ids::TwinId;
use twin_core::once::IdempotentOutcome;
use utoipa::ToSchema;

use super::job::{BatchItemRemarks, BatchOperation};
use super::window::{FinishedLine, ResultSubject};
use crate::request::problem::{HttpProblem, ItemProblem};

/// A response line for an item that failed. No part of the item was applied, unless the status is 500 or above: the
/// outcome may then be unknown.
#[derive(Serialize, ToSchema)]
pub(crate) struct BatchRefused<'a> {
    /// The item's id, if it could be parsed.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
    /// The line number in the request, starting at 1.
    line: u64,
    #[serde(flatten)]
    problem: ItemProblem<'a>,
}

/// A response line for an item that was written to its twin.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BatchDone<'a> {
    /// The twin's id.
    id: &'a str,
    /// 200, or 201 if an import created the twin. The write is committed.
    status: u16,
    /// The twin's version, as its document shows it.
    version: u64,
    /// The version of `desired` after the write. The `applied` event carries this version once the device has applied
    /// the write.
    desired_version: u64,
    /// The twin's etag, as its document shows it.
    etag: &'a str,
    /// True if the idempotency key was already known: the item was applied earlier, with these versions, and was not
    /// applied again.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    replayed: bool,
    /// Members of the item that were ignored, such as another service's internal device fields. Each member is listed
    /// once per response, for the first item that contains it.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    #[schema(required = false)]
    ignored: &'a [&'static str],
    /// For a device imported from another service: why it cannot authenticate with this cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    locked_out: Option<&'a str>,
    /// True if an imported key or thumbprint of the device is tied to a group credential, and so can be revoked with
    /// it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    in_group: bool,
}

/// The versions and etag of a twin after a change.
#[derive(Debug)]
pub(super) struct ChangedVersions {
    created: bool,
    version: u64,
    desired_version: u64,
    etag: String,
    replayed: bool,
}

impl ChangedVersions {
    pub(super) fn of(answer: CommandAnswer) -> Result<Self, HttpProblem> {
        match answer {
            CommandAnswer::Steered { created, version, desired_version, steering_etag } => Ok(Self {
                created,
                version,
                desired_version: desired_version.get(),
                etag: steering_etag,
                replayed: false,
            }),
            CommandAnswer::Once(once) => {
                let IdempotentOutcome { created, version, desired_version, steering_etag } = once.outcome;
                let desired_version = desired_version.get();
                let replayed = once.replayed;
                Ok(Self { created, version, desired_version, etag: steering_etag, replayed })
            }
            other => Err(HttpProblem::internal(format!("unexpected reply from the twin to a write: {other:?}"))),
        }
    }

    pub(super) fn write(
        &self,
        twin: &TwinId,
        remarks: &BatchItemRemarks,
        out: &mut Vec<u8>,
    ) -> Result<(), HttpProblem> {
        let Self { created, version, desired_version, ref etag, replayed } = *self;
        let status = if created { 201 } else { 200 };
        let ignored = &remarks.ignored[..];
        let locked_out = remarks.locked_out.as_deref();
        let in_group = remarks.in_group;
        let id = twin.as_str();
        let done = BatchDone { id, status, version, desired_version, etag, replayed, ignored, locked_out, in_group };
        serde_json::to_writer(out, &done).map_err(|error| HttpProblem::internal(error.to_string()))
    }
}

/// Appends the result line for a finished item.
pub(super) fn write<J: BatchOperation>(job: &J, finished: &FinishedLine<J::Outcome>, out: &mut Vec<u8>) {
    let from = out.len();
    let shown = match (&finished.named, &finished.outcome) {
        (ResultSubject::Twin(twin), Ok(outcome)) => job.write(twin, outcome, &finished.remarks, out),
        (_, Ok(_)) => Err(HttpProblem::internal("internal error: a batch item without a twin id produced a result")),
        (_, Err(problem)) => {
            write_refused(finished.line, &finished.named, problem, out);
            Ok(())
        }
    };
    if let Err(problem) = &shown {
        // An internal error. The item succeeded, but its line can only report that the result failed to render.
        tracing::error!(%problem, line = finished.line, "failed to render a batch result");
        out.truncate(from);
        write_refused(finished.line, &finished.named, problem, out);
    }
    // Always end the line, because clients match results to items by counting lines.
    out.push(b'\n');
}

/// Appends the result of a refused item, without the newline.
pub(super) fn write_refused(line: u64, named: &ResultSubject, problem: &HttpProblem, out: &mut Vec<u8>) {
    let refused = BatchRefused { id: named.as_str(), line, problem: problem.of_item() };
    if let Err(error) = serde_json::to_writer(out, &refused) {
        // Serializing strings and numbers into memory should never fail.
        tracing::error!(%error, line, "failed to serialize a batch result");
    }
}
