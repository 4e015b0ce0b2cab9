//! The fields of a twin that a query can name: Azure's fields, and Twinmesh's extensions.

use twin_core::path::Path;
use twin_core::section::{METADATA_KEY, SectionKind, VERSION_KEY};

use crate::token::FieldPathSegment;

/// The collection in a query's `FROM` clause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueriedCollection {
    /// `devices`: the twins.
    Devices,
    /// `devices.modules`: always empty, since Twinmesh does not support modules.
    Modules,
    /// `devices.jobs`: one row for each device of each job.
    Jobs,
}

/// A field of a twin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TwinField {
    /// The twin's id.
    DeviceId,
    /// Site of the twin.
    Site,
    /// A tag of the twin's site.
    SiteTag(Box<str>),
    /// Name of the gateway that serves the device; missing if none does.
    Gateway,
    /// Name of the cell that stores the twin.
    Cell,
    /// `Connected` or `Disconnected`. `Unknown` if the twin is read on a node other than the cell's leader, and only
    /// the leader knows the state.
    ConnectionState,
    /// A part of the availability that the gateway has declared; missing if the gateway has not declared that part.
    Availability(AvailabilityField),
    /// The time of the device's last activity, as RFC 3339 in UTC with milliseconds; missing if there has been none.
    LastActivityTime,
    /// The twin's version, which increases with every effective change of a section.
    Version,
    /// The twin's etag, which covers `tags` and `desired`.
    Etag,
    /// `enabled` or `disabled`.
    Status,
    /// `sas`, `selfSigned` or `none`.
    AuthenticationType,
    /// Thumbprint of the device's primary (0) or secondary (1) certificate.
    Thumbprint(usize),
    /// Always 0: the node does not queue cloud-to-device messages.
    CloudToDeviceMessageCount,
    /// Always false: edge devices are not supported.
    IotEdge,
    /// A part of a section.
    Section(SectionKind, SectionPart),
    /// The name of the convergence state of a property of `desired`, such as `applied`. Missing if `desired` lacks the
    /// property.
    Convergence(Path),
    /// The model that the device has announced.
    ModelId,
    /// The back office's reason for enabling or disabling the device.
    StatusReason,
    /// Whether the device is held after a restore, so that it keeps the desired values that it received after the
    /// backup.
    Held,
    /// The id and all tag values in lower case, one per line.
    SearchText,
    /// A field of [`QueriedCollection::Jobs`], apart from the device's id.
    Job(JobField),
    /// A field of Azure's twins that Twinmesh lacks, and that always evaluates as missing.
    Missing,
}

/// A part of a device's declared availability.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AvailabilityField {
    /// `polled`, `online` or `offline`.
    State,
    /// When the state began.
    Since,
    /// Why the device is offline.
    Reason,
    /// The failed component, such as a bus, that the device shares with other devices.
    Cause,
    /// The properties without a valid value, as an object that maps each JSON pointer to the reason.
    Unknown,
}

/// A field of a device's row in a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobField {
    /// The job's id.
    Id,
    /// `scheduleUpdateTwin` or `scheduleDeviceMethod`.
    Type,
    /// The progress of the job for this device.
    Status,
    /// When the job was created.
    CreatedAt,
    /// When the job started.
    StartedAt,
    /// When the job ended.
    EndedAt,
    /// The later of the job's start and end times.
    UpdatedAt,
    /// The status with which the device answered a method call.
    MethodStatus,
}

/// Part of a section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SectionPart {
    /// The value at a path, without metadata. The root path gives the whole section.
    Value(Path),
    /// `$version`
    Version,
    /// The `$lastUpdated` of a path in `$metadata`.
    ChangedAt(Path),
    /// The `$lastUpdatedVersion` of a path in `$metadata`.
    ChangedBy(Path),
}

/// Members of Azure's twin documents that Twinmesh's twins lack. Queries may name them, and they evaluate as missing.
const MISSING: [&str; 10] = [
    "configurations",
    "connectionStateUpdatedTime",
    "deviceEtag",
    "deviceScope",
    "generationId",
    "moduleId",
    "parentScopes",
    "statusUpdateTime",
    "statusUpdatedTime",
    "capabilities",
];

/// Resolves a path to its field, and to the field's default column name in a result. The error message suggests a
/// correction.
pub(crate) fn field(
    collection: QueriedCollection,
    segments: &[FieldPathSegment],
) -> Result<(TwinField, String), String> {
    let segments = below_collection(collection, segments);
    let Some((FieldPathSegment::Key(first), below)) = segments.split_first() else {
        return Err("expected a field name, such as deviceId or tags.kind".to_owned());
    };
    if collection == QueriedCollection::Jobs {
        return job_field(segments);
    }

    let single = |field: TwinField, name: &str| match below {
        [] => Ok((field, name.to_owned())),
        _ => Err(format!("{name} has no nested fields")),
    };

    match first.to_ascii_lowercase().as_str() {
        "deviceid" => single(TwinField::DeviceId, "deviceId"),
        "id" => single(TwinField::DeviceId, "id"),
        "modelid" => single(TwinField::ModelId, "modelId"),
        "statusreason" => single(TwinField::StatusReason, "statusReason"),
        "held" => single(TwinField::Held, "held"),
        "searchtext" => single(TwinField::SearchText, "searchText"),
        "site" => match below {
            [] => Ok((TwinField::Site, "site".to_owned())),
            [_, FieldPathSegment::Key(tag)] if is_first(below, "tags") => {
                Ok((TwinField::SiteTag(tag.as_str().into()), tag.clone()))
            }
            _ => Err("expected site, or one of its tags, as in site.tags.region".to_owned()),
        },
        "gateway" => single(TwinField::Gateway, "gateway"),
        "cell" => single(TwinField::Cell, "cell"),
        "connectionstate" => single(TwinField::ConnectionState, "connectionState"),
        "availability" => availability(below),
        "lastactivitytime" => single(TwinField::LastActivityTime, "lastActivityTime"),
        "version" => single(TwinField::Version, "version"),
        "etag" => single(TwinField::Etag, "etag"),
        "status" => single(TwinField::Status, "status"),
        "authenticationtype" => single(TwinField::AuthenticationType, "authenticationType"),
        "cloudtodevicemessagecount" => single(TwinField::CloudToDeviceMessageCount, "cloudToDeviceMessageCount"),
        "tags" => section(SectionKind::Tags, below),
        "properties" => match below.split_first() {
            Some((FieldPathSegment::Key(name), below)) if name == "desired" => section(SectionKind::Desired, below),
            Some((FieldPathSegment::Key(name), below)) if name == "reported" => section(SectionKind::Reported, below),
            _ => Err("expected properties.desired or properties.reported".to_owned()),
        },
        "convergence" => convergence(below),
        "capabilities" if is_key(below, "iotEdge") => Ok((TwinField::IotEdge, "iotEdge".to_owned())),
        "x509thumbprint" if is_key(below, "primaryThumbprint") => {
            Ok((TwinField::Thumbprint(0), "primaryThumbprint".to_owned()))
        }
        "x509thumbprint" if is_key(below, "secondaryThumbprint") => {
            Ok((TwinField::Thumbprint(1), "secondaryThumbprint".to_owned()))
        }
        "x509thumbprint" => {
            Err("expected x509Thumbprint.primaryThumbprint or x509Thumbprint.secondaryThumbprint".to_owned())
        }
        "desired" | "reported" => {
            Err(format!("there is no field {first:?}: write properties.{first}, followed by the property name"))
        }
        _ => match MISSING.into_iter().find(|name| name.eq_ignore_ascii_case(first)) {
            Some(name) => Ok((TwinField::Missing, last_key(below).unwrap_or(name).to_owned())),
            None => Err(format!(
                "there is no field {first:?}: valid fields are deviceId, site, gateway, cell, status, \
                 connectionState, availability.state, lastActivityTime, version, etag, tags, properties.desired, properties.reported and \
                 convergence./property. A string needs quotes: '{first}'"
            )),
        },
    }
}

fn availability(below: &[FieldPathSegment]) -> Result<(TwinField, String), String> {
    use AvailabilityField::{Cause, Reason, Since, State, Unknown};
    let parts = [("state", State), ("since", Since), ("reason", Reason), ("cause", Cause), ("unknown", Unknown)];
    let part = parts.into_iter().find(|(name, _)| is_key(below, name));
    part.map(|(name, part)| (TwinField::Availability(part), name.to_owned()))
        .ok_or_else(|| "expected availability.state, .since, .reason, .cause or .unknown".to_owned())
}

fn job_field(segments: &[FieldPathSegment]) -> Result<(TwinField, String), String> {
    const FIELDS: [(&str, TwinField); 10] = [
        ("deviceId", TwinField::DeviceId),
        ("jobId", TwinField::Job(JobField::Id)),
        ("jobType", TwinField::Job(JobField::Type)),
        ("status", TwinField::Job(JobField::Status)),
        ("createdTimeUtc", TwinField::Job(JobField::CreatedAt)),
        ("createdDateTimeUtc", TwinField::Job(JobField::CreatedAt)),
        ("startTimeUtc", TwinField::Job(JobField::StartedAt)),
        ("endTimeUtc", TwinField::Job(JobField::EndedAt)),
        ("lastUpdatedDateTimeUtc", TwinField::Job(JobField::UpdatedAt)),
        ("outcome.deviceMethodResponse.status", TwinField::Job(JobField::MethodStatus)),
    ];
    let written = keys(segments)?.keys().join(".");
    let found = FIELDS.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(&written));
    let unknown = || {
        format!("devices.jobs has no field {written:?}; valid fields are {}", FIELDS.map(|(name, _)| name).join(", "))
    };
    found.map(|(name, field)| (field, name.to_owned())).ok_or_else(unknown)
}

/// Strips the collection's name from a path: `devices.deviceId` is `deviceId`.
fn below_collection(collection: QueriedCollection, segments: &[FieldPathSegment]) -> &[FieldPathSegment] {
    let strip = |segments: &[FieldPathSegment], name: &str| is_first(segments, name) && segments.len() > 1;
    let Some(below) = segments.get(1..).filter(|_| strip(segments, "devices")) else { return segments };
    let collection = match collection {
        QueriedCollection::Devices => return below,
        QueriedCollection::Modules => "modules",
        QueriedCollection::Jobs => "jobs",
    };
    if strip(below, collection) { &below[1..] } else { below }
}

fn is_first(segments: &[FieldPathSegment], name: &str) -> bool {
    matches!(segments, [FieldPathSegment::Key(key), ..] if key.eq_ignore_ascii_case(name))
}

/// Whether the path is exactly this one key, ignoring case.
fn is_key(segments: &[FieldPathSegment], name: &str) -> bool {
    segments.len() == 1 && is_first(segments, name)
}

fn last_key(segments: &[FieldPathSegment]) -> Option<&str> {
    match segments.last()? {
        FieldPathSegment::Key(key) => Some(key),
        FieldPathSegment::Pointer(path) => path.keys().last().map(|key| &**key),
    }
}

fn keys(segments: &[FieldPathSegment]) -> Result<Path, String> {
    let keys = segments.iter().map(|segment| match segment {
        FieldPathSegment::Key(key) => Ok(key.as_str()),
        FieldPathSegment::Pointer(path) => {
            Err(format!("a JSON pointer is allowed only after convergence; write .{} with dots", path.keys().join(".")))
        }
    });
    Ok(Path::from_keys(keys.collect::<Result<Vec<_>, _>>()?))
}

fn section(kind: SectionKind, below: &[FieldPathSegment]) -> Result<(TwinField, String), String> {
    let name = last_key(below).unwrap_or(kind.name()).to_owned();
    let path = keys(below)?;
    let part = match path.keys() {
        [key] if **key == *VERSION_KEY => SectionPart::Version,
        [key, at @ .., what] if **key == *METADATA_KEY => {
            let at = Path::from_keys(at.iter().cloned());
            match &**what {
                "$lastUpdated" => SectionPart::ChangedAt(at),
                "$lastUpdatedVersion" => SectionPart::ChangedBy(at),
                _ => {
                    return Err(
                        "expected $lastUpdated or $lastUpdatedVersion at the end of a $metadata path".to_owned()
                    );
                }
            }
        }
        [key] if **key == *METADATA_KEY => {
            return Err(
                "incomplete $metadata path: write $metadata.$lastUpdated, or $metadata.price.$lastUpdated".to_owned()
            );
        }
        _ => SectionPart::Value(path),
    };
    Ok((TwinField::Section(kind, part), name))
}

fn convergence(below: &[FieldPathSegment]) -> Result<(TwinField, String), String> {
    let path = match below {
        [FieldPathSegment::Pointer(path)] => path.clone(),
        // A pointer with special characters, written as a quoted key.
        [FieldPathSegment::Key(text)] if text.starts_with('/') => {
            Path::from_pointer(text).map_err(|error| error.to_string())?
        }
        _ => {
            return Err(
                "expected the JSON pointer of one property after convergence, as in convergence./price".to_owned()
            );
        }
    };
    if path.is_root() {
        return Err("convergence applies to a single property, as in convergence./price".to_owned());
    }
    let name = path.keys().last().map_or_default(ToString::to_string);
    Ok((TwinField::Convergence(path), name))
}

impl TwinField {
    /// Whether the field's value is a timestamp, which queries write as a string.
    pub(crate) fn is_time(&self) -> bool {
        matches!(
            self,
            Self::LastActivityTime
                | Self::Availability(AvailabilityField::Since)
                | Self::Section(_, SectionPart::ChangedAt(_))
                | Self::Job(JobField::CreatedAt | JobField::StartedAt | JobField::EndedAt | JobField::UpdatedAt)
        )
    }

    /// The possible values of the field, if it is an enumeration.
    pub(crate) fn fixed_values(&self) -> Option<&'static [&'static str]> {
        Some(match self {
            Self::ConnectionState => &["Connected", "Disconnected", "Unknown"],
            Self::Availability(AvailabilityField::State) => &["polled", "online", "offline"],
            Self::Status => &["enabled", "disabled"],
            Self::AuthenticationType => &["sas", "selfSigned", "certificateAuthority", "none"],
            Self::Convergence(_) => &["pending", "delivered", "applied", "rejected", "superseded"],
            Self::Job(JobField::Type) => &["scheduleUpdateTwin", "scheduleDeviceMethod"],
            // The Azure-compatible API spells the status `cancelled` as `canceled`, so both spellings are accepted.
            Self::Job(JobField::Status) => {
                &["pending", "scheduled", "running", "completed", "failed", "cancelled", "canceled"]
            }
            _ => return None,
        })
    }

    pub(crate) fn can_be_boolean(&self) -> bool {
        matches!(
            self,
            Self::Section(_, SectionPart::Value(_)) | Self::SiteTag(_) | Self::IotEdge | Self::Held | Self::Missing
        )
    }

    pub(crate) fn can_be_number(&self) -> bool {
        let is_number =
            matches!(self, Self::Version | Self::CloudToDeviceMessageCount | Self::Job(JobField::MethodStatus));
        is_number || matches!(self, Self::Section(..) | Self::SiteTag(_) | Self::Missing) && !self.is_time()
    }
}
