//! Validates and encodes the application's messages before they get sequence numbers, so that an invalid message never
//! uses up a number.

use std::sync::Arc;

use parking_lot::RwLock;
use serde::Deserialize as _;
use twin_core::alarm::{Alarm, Severity};
use twin_core::command::StateBody;
use twin_core::ids::TwinId;
use twin_core::json::{compact_len, hub_len};
use twin_core::limits::{REASON_BYTES_MAX, REPORTED_BYTES_MAX};
use twin_core::merge::ops_of_patch;
use twin_core::numbers::{Version, WallTime};
use twin_core::path::Path;
use twin_core::provenance::ReportOrigin;
use twin_core::refusal::{Refusal, RuleViolation};
use twin_core::rules::{check_name, check_ops, check_path, check_payload};
use twin_core::section::SectionKind;
use twin_core::value::Value;

use crate::core::append::MessageDrafts;
use crate::error::ReportError;
use crate::limits::SOURCE_BYTES_MAX;
use crate::outbox::body::{Body, encode_body};
use crate::outbox::dictionary::{DictionaryLengthNeeded, PathDictionary};
use crate::outbox::format::{Class, Measurement, MeasurementDetail};
use crate::patch::encode_patch;

/// A report, for [`crate::Gateway::report_all`].
#[derive(Clone, Debug, PartialEq)]
pub struct Report {
    /// The device.
    pub twin: TwinId,
    /// A merge patch of the twin's `reported` section: `null` removes a property, and arrays are replaced whole. The
    /// `Arc` lets several reports share a patch without copying it.
    pub patch: Arc<Value>,
    /// The report's position in its source, such as a file, if it was read from a source.
    pub source: Option<SourcePosition>,
}

/// A position in a source of reports, stored atomically with the report. After a crash, resume reading the source from
/// [`crate::Gateway::position`], so that no report takes effect twice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcePosition {
    /// The source's name, such as a file name. At most 256 bytes.
    pub source: Arc<str>,
    /// The position, which must increase with each report from the source.
    pub position: u64,
}

impl Report {
    /// Creates a report for a device.
    pub fn new(twin: TwinId, patch: impl Into<Arc<Value>>) -> Self {
        Self { twin, patch: patch.into(), source: None }
    }

    /// Sets the report's position in its source, which is stored in the same commit. Positions must increase. The
    /// report is sent only once it is durable, so if the application resumes reading the source from
    /// [`crate::Gateway::position`] after a crash, each report takes effect once.
    #[must_use]
    pub fn at(mut self, source: impl Into<Arc<str>>, position: u64) -> Self {
        self.source = Some(SourcePosition { source: source.into(), position });
        self
    }

    pub(crate) fn draft(
        self,
        dictionary: &RwLock<PathDictionary>,
        drafts: &mut MessageDrafts,
    ) -> Result<(), ReportError> {
        let source = checked(self.source)?;
        let known = encode_patch(&self.patch, &dictionary.read(), &mut drafts.bodies);
        let paths = match known {
            Some(paths) => paths,
            None => encode_checked(Arc::unwrap_or_clone(self.patch), dictionary, drafts)?,
        };
        drafts.push(self.twin, Class::State, paths, source);
        Ok(())
    }
}

/// A report with its origin and its time, for [`crate::Gateway::report_observations`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Observation {
    /// The report.
    pub report: Report,
    /// Where the values come from, such as the device itself or a retained MQTT message.
    pub origin: ReportOrigin,
    /// When the values were measured; `None` means now.
    ///
    /// A time before 2020, or more than five minutes ahead of the cluster's clock, is ignored and counted in
    /// [`crate::Status::ignored_times`]. The report is then timestamped as if this field were `None`.
    pub measured_at: Option<WallTime>,
}

impl Observation {
    /// Creates an observation that the device itself has just made.
    pub fn new(report: Report) -> Self {
        Self { report, origin: ReportOrigin::Device, measured_at: None }
    }

    /// Sets the origin of the values.
    #[must_use]
    pub fn with_origin(self, origin: ReportOrigin) -> Self {
        Self { origin, ..self }
    }

    /// Sets the time of measurement.
    #[must_use]
    pub fn with_time(self, measured_at: impl Into<Option<WallTime>>) -> Self {
        Self { measured_at: measured_at.into(), ..self }
    }

    pub(crate) fn draft(
        self,
        dictionary: &RwLock<PathDictionary>,
        drafts: &mut MessageDrafts,
    ) -> Result<(), ReportError> {
        self.report.draft(dictionary, drafts)?;
        let detail =
            MeasurementDetail { origin: self.origin.code(), given: self.measured_at, ..MeasurementDetail::default() };
        drafts.set_measurement(Measurement { detail, ..Measurement::default() });
        Ok(())
    }
}

/// Validates and encodes a patch that the fast path cannot handle, such as a patch with new paths or a rule violation.
fn encode_checked(
    patch: Value,
    dictionary: &RwLock<PathDictionary>,
    drafts: &mut MessageDrafts,
) -> Result<DictionaryLengthNeeded, ReportError> {
    // A patch that alone exceeds the size limit of `reported` can never fit. Only the node can check the size of the
    // merged section.
    let size_bytes = compact_len(&patch);
    if size_bytes > REPORTED_BYTES_MAX && hub_len(&patch) > REPORTED_BYTES_MAX {
        return Err(too_large("report", size_bytes, REPORTED_BYTES_MAX));
    }
    let ops = ops_of_patch(patch);
    check_ops(&ops, SectionKind::Reported)?;
    Ok(encode_body(&Body::State(StateBody::Report(ops)), &mut dictionary.write(), &mut drafts.bodies))
}

fn checked(source: Option<SourcePosition>) -> Result<Option<(Arc<str>, u64)>, ReportError> {
    match source {
        Some(SourcePosition { source, .. }) if source.is_empty() || source.len() > SOURCE_BYTES_MAX => {
            Err(invalid(format!("a source name must be 1 to {SOURCE_BYTES_MAX} bytes long, got {}", source.len())))
        }
        source => Ok(source.map(|at| (at.source, at.position))),
    }
}

pub(crate) fn event(name: &str, payload: Value) -> Result<Body, ReportError> {
    check_name(name, "event")?;
    check_payload(&payload, "event payload")?;
    Ok(Body::Event(name.to_owned(), payload))
}

pub(crate) fn alarm(name: &str, severity: Severity, raised_at: WallTime, payload: Value) -> Result<Body, ReportError> {
    let alarm = Alarm { name: name.to_owned(), severity, raised_at, payload };
    alarm.check()?;
    Ok(Body::Alarm(Some(Box::new(alarm))))
}

pub(crate) fn applied(version: Version) -> Body {
    Body::State(StateBody::DesiredApplied(version))
}

pub(crate) fn rejected(path: &Path, version: Version, reason: &str) -> Result<Body, ReportError> {
    check_path(path, SectionKind::Desired)?;
    if reason.len() > REASON_BYTES_MAX {
        return Err(too_large("reason", reason.len(), REASON_BYTES_MAX));
    }
    Ok(Body::State(StateBody::DesiredRejected { path: path.clone(), version, reason: reason.to_owned() }))
}

/// Converts a `serde_json` value. Fails for integers outside the range that documents allow.
pub(crate) fn value_of(json: &serde_json::Value) -> Result<Value, ReportError> {
    Value::deserialize(json).map_err(|error| {
        ReportError::Invalid(Refusal::Rule(RuleViolation {
            code: "integer-range".into(),
            pointer: "/reported".into(),
            message: error.to_string(),
            limit: None,
        }))
    })
}

pub(crate) fn invalid(message: String) -> ReportError {
    ReportError::Invalid(Refusal::Invalid { message })
}

pub(crate) fn too_large(what: &str, size_bytes: usize, limit_bytes: usize) -> ReportError {
    ReportError::Invalid(Refusal::TooLarge {
        what: what.into(),
        pointer: String::new(),
        size_bytes: size_bytes as u64,
        limit_bytes: limit_bytes as u64,
    })
}
