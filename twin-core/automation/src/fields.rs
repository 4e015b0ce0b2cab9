//! Conditions in the query language, and the fields of a twin that they may read.

use std::fmt;
use std::sync::Arc;

use twin_core::ids::{SiteId, TwinId};
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::section::SectionKind;
use twin_core::site::{Closure, SiteProfile};
use twin_core::twin::Twin;
use twin_core::value::Value;
use twin_core::view::{Scalar, StoredTwin};
use twin_query::{FieldSource, ParsedQuery, SectionPart, TwinField};

use crate::body::Body;
use crate::body::invalid;
use crate::definitions::APPLIED_TAG;
use crate::store::lookup;

/// The fields of a twin, or of a site without a twin.
#[derive(Clone, Copy, Debug)]
pub enum TwinFields<'a> {
    /// An active twin, during its turn.
    Live(&'a Twin),
    /// A twin's id and committed rows. A field in a row that is absent or unreadable is missing.
    Stored(&'a str, StoredTwin<'a>),
    /// A site's id.
    Site(&'a str),
    /// A box's copy of a twin, which has no tags.
    Local(LocalFields<'a>),
}

/// The ids of a twin and of its site.
#[derive(Clone, Copy, Debug)]
pub struct TwinIds<'a> {
    /// The twin's id.
    pub twin: &'a str,
    /// The site's id.
    pub site: &'a str,
}

/// The fields of a twin that a box knows.
#[derive(Clone, Copy, Debug)]
pub struct LocalFields<'a> {
    pub(crate) twin: &'a str,
    pub(crate) site: &'a str,
    pub(crate) desired: &'a Value,
    /// The values that the device has reported; null for a value that was removed.
    pub(crate) reported: &'a [(Path, Value)],
}

impl<'a> TwinFields<'a> {
    /// The twin's tag `title`.
    pub fn title(self) -> Option<&'a str> {
        self.text_tag("title")
    }

    /// The id of the device that this twin's device replaced.
    pub fn replaces(self) -> Option<TwinId> {
        self.text_tag("replaces")?.parse().ok()
    }

    /// Whether the device has replaced another, or was moved by a table of devices.
    pub fn is_successor(self) -> bool {
        self.replaces().is_some() || self.applied("was").is_some()
    }

    /// Whether a table of devices is putting the twin in another's place. It may still have the former probe's offset.
    pub(crate) fn is_taking_over(self) -> bool {
        self.applied("isMoving").or_else(|| self.applied("movedTo")).is_some()
    }

    /// Whether the device's row was removed from a table of devices.
    pub(crate) fn is_retired(self) -> bool {
        matches!((self.applied("removed"), self.ids()), (Some(Scalar::Text(id)), Some(ids)) if id == ids.twin)
    }

    pub(crate) fn predecessor(self) -> Option<crate::departure::Predecessor> {
        Some((self.replaces()?, self.text_tag("replacesIncarnation").and_then(|text| text.parse().ok())))
    }

    pub(crate) fn site(self) -> Option<SiteId> {
        match self {
            Self::Live(twin) => twin.site().cloned(),
            Self::Stored(_, rows) => rows.site().ok()?.parse().ok(),
            Self::Site(site) | Self::Local(LocalFields { site, .. }) => site.parse().ok(),
        }
    }

    pub(crate) fn ids(self) -> Option<TwinIds<'a>> {
        match self {
            Self::Live(twin) => Some(TwinIds { twin: twin.id().as_str(), site: twin.site()?.as_str() }),
            Self::Stored(twin, rows) => Some(TwinIds { twin, site: rows.site().ok()? }),
            Self::Local(LocalFields { twin, site, .. }) => Some(TwinIds { twin, site }),
            Self::Site(_) => None,
        }
    }

    /// A member of the tag in which `twinctl config apply` keeps its state.
    pub fn applied(self, member: &str) -> Option<Scalar<'a>> {
        self.section(SectionKind::Tags, &Path::from_keys([APPLIED_TAG, member]))
    }

    /// The twin's tags.
    pub fn tags(self) -> Option<Value> {
        match self {
            Self::Live(twin) => Some(twin.tags()?.to_value()),
            Self::Stored(_, rows) => rows.value(SectionKind::Tags, &Path::root()).ok()?,
            Self::Site(_) | Self::Local(_) => None,
        }
    }

    fn text_tag(self, name: &str) -> Option<&'a str> {
        match self.section(SectionKind::Tags, &Path::root().child(name))? {
            Scalar::Text(text) if !text.is_empty() => Some(text),
            _ => None,
        }
    }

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
    type Error = !;

    fn scalar(&self, field: &TwinField) -> Result<Option<Scalar<'_>>, !> {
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

    fn value(&self, field: &TwinField) -> Result<Option<Value>, !> {
        Ok(self.scalar(field)?.and_then(Scalar::to_value))
    }
}

/// Finds the profile of a site by its id, for conditions that read `site.tags`.
#[derive(Clone)]
pub struct SiteLookup(pub Arc<dyn Fn(&str) -> SiteProfile + Send + Sync>);

impl fmt::Debug for SiteLookup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SiteLookup")
    }
}

/// A twin's fields together with its site's tags.
struct WithSiteTags<'a>(TwinFields<'a>, &'a SiteProfile);

impl FieldSource for WithSiteTags<'_> {
    type Error = !;

    fn scalar(&self, field: &TwinField) -> Result<Option<Scalar<'_>>, !> {
        match field {
            TwinField::SiteTag(tag) => Ok(self.1.tags.get(tag).map(Scalar::from)),
            field => self.0.scalar(field),
        }
    }

    fn value(&self, field: &TwinField) -> Result<Option<Value>, !> {
        Ok(self.scalar(field)?.and_then(Scalar::to_value))
    }
}

/// A view of a twin's fields in which one number, at the given path, is the only reported value.
struct WithReading<'a>(TwinFields<'a>, &'a Path, f64);

impl FieldSource for WithReading<'_> {
    type Error = !;

    fn scalar(&self, field: &TwinField) -> Result<Option<Scalar<'_>>, !> {
        match field {
            TwinField::Section(SectionKind::Reported, SectionPart::Value(path)) => {
                Ok((path == self.1).then_some(Scalar::Float(self.2)))
            }
            field => self.0.scalar(field),
        }
    }

    fn value(&self, field: &TwinField) -> Result<Option<Value>, !> {
        Ok(self.scalar(field)?.and_then(Scalar::to_value))
    }
}

/// A group of sites: a condition over `site` and `site.tags`.
#[derive(Clone, Debug)]
pub struct SiteCondition(ParsedQuery);

impl SiteCondition {
    /// Parses the member `sites` of a body.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        let query = ParsedQuery::parse_condition(text).map_err(|error| invalid("/sites", format!("sites: {error}")))?;
        if query.fields().is_empty() || !query.fields().iter().all(is_of_site) {
            return Err(invalid(
                "/sites",
                "sites must be a condition over site and site.tags, such as site.tags.region = 'north'",
            ));
        }
        Ok(Self(query))
    }

    /// Is the site in the group?
    pub fn holds(&self, site: &SiteId, profile: &SiteProfile) -> bool {
        self.0.holds(&WithSiteTags(TwinFields::Site(site.as_str()), profile)) == Ok(true)
    }
}

const fn is_of_site(field: &TwinField) -> bool {
    matches!(field, TwinField::Site | TwinField::SiteTag(_))
}

/// A condition over `deviceId`, `site`, the permitted sections and, in a `where`, `site.tags`. The `SiteLookup` is set
/// by `Selector::bind` if the condition reads `site.tags`.
#[derive(Clone, Debug)]
pub(crate) struct Condition(ParsedQuery, Option<SiteLookup>);

impl Condition {
    /// Parses the condition in `member`, which may read only `sections`.
    pub(crate) fn parse(body: &Body<'_>, member: &str, sections: &[SectionKind]) -> Result<Option<Self>, Refusal> {
        let Some(text) = body.text(member)? else { return Ok(None) };
        let query =
            ParsedQuery::parse_condition(text).map_err(|error| body.invalid(member, format!("{member}: {error}")))?;
        let is_allowed = |field: &TwinField| match field {
            TwinField::Section(kind, SectionPart::Value(_)) => sections.contains(kind),
            TwinField::SiteTag(_) => member == "where",
            field => matches!(field, TwinField::DeviceId | TwinField::Site),
        };
        if !query.fields().iter().all(is_allowed) {
            let sections: Vec<&str> = sections.iter().map(|kind| section_name(*kind)).collect();
            let site_tags = if member == "where" { " site.tags," } else { "" };
            let message = format!(
                "{member} may refer only to deviceId, site,{site_tags} and property values in {}",
                sections.join(", ")
            );
            return Err(body.invalid(member, message));
        }
        Ok(Some(Self(query, None)))
    }

    /// Evaluates the condition. Returns `None` (unknown) if a value is missing or has the wrong type.
    pub(crate) fn truth(&self, fields: TwinFields<'_>) -> Option<bool> {
        if let Some(SiteLookup(profile_of)) = &self.1
            && let Ok(Some(Scalar::Text(site))) = fields.scalar(&TwinField::Site)
        {
            let Ok(truth) = self.0.truth(&WithSiteTags(fields, &profile_of(site)));
            return truth;
        }
        let Ok(truth) = self.0.truth(&fields);
        truth
    }

    /// Evaluates the condition as if `value` at `path` were the twin's only reported value.
    pub(crate) fn truth_with(&self, fields: TwinFields<'_>, path: &Path, value: f64) -> Option<bool> {
        let Ok(truth) = self.0.truth(&WithReading(fields, path, value));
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

/// The `where` of a definition. It reads only fields that reports cannot change, so its result is cached in the grain.
#[derive(Clone, Debug)]
pub struct Selector(pub(crate) Option<Condition>);

impl Selector {
    /// Parses the member `where`.
    pub fn parse(body: &Body<'_>) -> Result<Self, Refusal> {
        Condition::parse(body, "where", &[SectionKind::Tags]).map(Self)
    }

    /// Parses the condition in the member `off` of a site's closure.
    pub fn of_closure(off: &str) -> Result<Self, Refusal> {
        if off == Closure::ALL {
            return Ok(Self(None));
        }
        let body = Value::Object([("off".into(), off.into())].into());
        Condition::parse(&Body::new(&body, Path::root(), "a closure", &["off"])?, "off", &[SectionKind::Tags]).map(Self)
    }

    /// Lets the condition look up the tags of sites. Until this is called, site tags evaluate as missing.
    pub fn bind(&mut self, sites: &SiteLookup) {
        if let Some(Condition(query, lookup)) = &mut self.0 {
            *lookup = query.fields().iter().any(|field| matches!(field, TwinField::SiteTag(_))).then(|| sites.clone());
        }
    }

    /// Returns true if the twin or site is selected. A site is selected unless its id or tags rule it out, so a
    /// condition on device tags also selects the site.
    pub fn selects(&self, fields: TwinFields<'_>) -> bool {
        self.0.as_ref().is_none_or(|condition| match fields {
            TwinFields::Site(_) if !condition.0.fields().iter().all(is_of_site) => {
                condition.truth(fields) != Some(false)
            }
            _ => condition.holds(fields),
        })
    }

    /// Does the selector have a condition?
    pub const fn is_some(&self) -> bool {
        self.0.is_some()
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
