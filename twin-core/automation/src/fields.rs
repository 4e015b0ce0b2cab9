//! Conditions in the query language, and the fields of a twin that they may read.

use std::convert::Infallible;

use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::section::SectionKind;
use twin_core::twin::Twin;
use twin_core::value::Value;
use twin_core::view::{Scalar, StoredTwin};
use twin_query::{FieldSource, ParsedQuery, SectionPart, TwinField};

use crate::body::Body;
use crate::store::lookup;

/// The fields of a twin, or of a site without a twin.
#[derive(Clone, Copy, Debug)]
pub enum TwinFields<'a> {
    /// A twin in its turn.
    Live(&'a Twin),
    /// A twin's id and committed rows. A field in a row that is absent or unreadable is missing.
    Stored(&'a str, StoredTwin<'a>),
    /// A site's id.
    Site(&'a str),
    /// A box's copy of a twin, which has no tags.
    Local(LocalFields<'a>),
}

/// The fields of a twin that a box knows.
#[derive(Clone, Copy, Debug)]
pub struct LocalFields<'a> {
    pub(crate) twin: &'a str,
    pub(crate) site: &'a str,
    pub(crate) desired: &'a Value,
    /// The values that were heard; null for one that was removed.
    pub(crate) reported: &'a [(Path, Value)],
}

impl<'a> TwinFields<'a> {
    pub(crate) fn section(self, kind: SectionKind, path: &Path) -> Option<Scalar<'a>> {
        match self {
            Self::Live(twin) => twin.scalar(kind, path),
            Self::Stored(_, rows) => rows.scalar(kind, path).ok().flatten(),
            Self::Site(_) => None,
            Self::Local(local) => {
                let value = match kind {
                    SectionKind::Tags => None,
                    SectionKind::Desired => lookup(local.desired, path),
                    SectionKind::Reported => local.reported.iter().find(|(own, _)| own == path).map(|(_, value)| value),
                };
                value.filter(|value| **value != Value::Null).map(Scalar::from)
            }
        }
    }
}

impl FieldSource for TwinFields<'_> {
    type Error = Infallible;

    fn scalar(&self, field: &TwinField) -> Result<Option<Scalar<'_>>, Infallible> {
        Ok(match (field, *self) {
            (TwinField::Section(kind, SectionPart::Value(path)), _) => self.section(*kind, path),
            (TwinField::DeviceId, Self::Live(twin)) => Some(Scalar::Text(twin.id().as_str())),
            (TwinField::DeviceId, Self::Stored(id, _)) => Some(Scalar::Text(id)),
            (TwinField::Site, Self::Live(twin)) => twin.site().map(|site| Scalar::Text(site.as_str())),
            (TwinField::Site, Self::Stored(_, rows)) => rows.site().ok().map(Scalar::Text),
            (TwinField::Site, Self::Site(site)) => Some(Scalar::Text(site)),
            (TwinField::DeviceId, Self::Local(local)) => Some(Scalar::Text(local.twin)),
            (TwinField::Site, Self::Local(local)) => Some(Scalar::Text(local.site)),
            _ => None,
        })
    }

    fn value(&self, field: &TwinField) -> Result<Option<Value>, Infallible> {
        Ok(self.scalar(field)?.and_then(Scalar::to_value))
    }
}

/// A condition over `deviceId`, `site` and some sections.
#[derive(Clone, Debug)]
pub(crate) struct Condition(ParsedQuery);

impl Condition {
    /// Parses a member that may read these sections.
    pub(crate) fn parse(body: &Body<'_>, member: &str, sections: &[SectionKind]) -> Result<Option<Self>, Refusal> {
        let Some(text) = body.text(member)? else { return Ok(None) };
        let query =
            ParsedQuery::parse_condition(text).map_err(|error| body.invalid(member, format!("{member}: {error}")))?;
        let is_allowed = |field: &TwinField| match field {
            TwinField::Section(kind, SectionPart::Value(_)) => sections.contains(kind),
            field => matches!(field, TwinField::DeviceId | TwinField::Site),
        };
        if !query.fields().iter().all(is_allowed) {
            let sections: Vec<&str> = sections.iter().map(|kind| section_name(*kind)).collect();
            let message =
                format!("{member} may refer only to deviceId, site, and property values in {}", sections.join(", "));
            return Err(body.invalid(member, message));
        }
        Ok(Some(Self(query)))
    }

    /// Evaluates the condition; `None`: unknown, as a value is missing or has another type.
    pub(crate) fn truth(&self, fields: TwinFields<'_>) -> Option<bool> {
        let Ok(truth) = self.0.truth(&fields);
        truth
    }

    pub(crate) fn holds(&self, fields: TwinFields<'_>) -> bool {
        self.truth(fields) == Some(true)
    }

    /// The properties that the condition reads.
    pub(crate) fn paths(&self) -> impl Iterator<Item = (SectionKind, &Path)> {
        self.0.fields().iter().filter_map(|field| match field {
            TwinField::Section(kind, SectionPart::Value(path)) => Some((*kind, path)),
            _ => None,
        })
    }
}

/// The `where` of a definition. It reads only what reports cannot change, so its result is cached in the grain.
#[derive(Clone, Debug)]
pub(crate) struct Selector(pub(crate) Option<Condition>);

impl Selector {
    pub(crate) fn parse(body: &Body<'_>) -> Result<Self, Refusal> {
        Condition::parse(body, "where", &[SectionKind::Tags]).map(Self)
    }

    pub(crate) fn selects(&self, fields: TwinFields<'_>) -> bool {
        self.0.as_ref().is_none_or(|condition| condition.holds(fields))
    }
}

/// Parses the name of a reported property, such as `properties.reported.temperature`.
pub(crate) fn reported_path(body: &Body<'_>, member: &str, text: &str) -> Result<Path, Refusal> {
    let parsed = ParsedQuery::parse_condition(&format!("IS_DEFINED({text})")).ok().filter(|_| !text.contains(')'));
    match parsed.as_ref().map(ParsedQuery::fields) {
        Some([TwinField::Section(SectionKind::Reported, SectionPart::Value(path))]) if !path.is_root() => {
            Ok(path.clone())
        }
        _ => Err(body.invalid(
            member,
            format!("{member} must name a reported property, such as properties.reported.temperature"),
        )),
    }
}

/// A section's name in the query language.
pub(crate) const fn section_name(kind: SectionKind) -> &'static str {
    match kind {
        SectionKind::Tags => "tags",
        SectionKind::Desired => "properties.desired",
        SectionKind::Reported => "properties.reported",
    }
}

/// A path's keys, joined by dots.
pub(crate) fn dotted(path: &Path) -> String {
    path.keys().join(".")
}
