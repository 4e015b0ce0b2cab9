//! Templates, which give new twins their initial values, describe their properties for display, and admit devices.

mod creation;
mod description;
mod limit_history;
mod limits;
mod losses;
mod own_limits;
mod site_tags;
mod temperature;
mod watch;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use twin_core::aws;
use twin_core::command::{Precondition, TwinCommand};
use twin_core::id_pattern::{self, IdPattern};
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::numbers::{Floor, WallTime};
use twin_core::path::Path;
use twin_core::refusal::{Refusal, RuleViolation};
use twin_core::rules::check_section;
use twin_core::section::SectionKind;
use twin_core::twin::{StepContext, Twin};
use twin_core::value::{Members, Number, Value};

pub use self::description::{DeviceKind, TemplateWords, TwinDescription};
use self::description::{Translation, short_text};
pub use self::limit_history::LimitHistory;
pub use self::limits::Side;
use self::limits::StatedLimits;
pub(crate) use self::limits::{Excess, LimitedProperty, NoReading, TwinLimit};
pub use self::losses::{LimitChange, LimitLoss, SwappedTwin, TwinUnder};
pub use self::own_limits::{APPLIED_TAG, LimitTag, OwnLimits};
pub use self::site_tags::SITE_TAG_PREFIX;
pub(crate) use self::watch::LinkedAlarm;
use super::wording::translations;
use super::{Definitions, MessageMap, StoredDefinition};
use crate::body::Body;
use crate::fields::{Selector, TwinFields};
use crate::limits::ADMITTED_MAX;

#[derive(Clone, Debug)]
pub(crate) struct Template {
    name: DefinitionName,
    revision: u64,
    pattern: Option<IdPattern>,
    pub(super) selector: Selector,
    /// The text of `where`.
    condition: Option<String>,
    tags: Members,
    desired: Members,
    /// The admission limit: a new device is admitted only while the site has fewer matching twins than this.
    admit: Option<usize>,
    /// Whether the first call or message to a matching id creates the twin.
    creates: bool,
    title: Option<String>,
    properties: Members,
    translations: BTreeMap<&'static str, Translation>,
    limit_tags: Vec<LimitTag>,
    /// The limits that the template declares, by property name.
    limits: BTreeMap<String, StatedLimits>,
    /// Whether a value contains the placeholder `{site.tags.NAME}`.
    reads_site_tags: bool,
    pub(crate) messages: Option<MessageMap>,
}

/// The values that templates give a new twin.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct InitialValues {
    /// The tags.
    pub tags: Members,
    /// The desired properties.
    pub desired: Members,
    /// The templates that select the twin and have values.
    pub templates: Vec<DefinitionName>,
    /// A site tag that a placeholder refers to but that the site lacks. The placeholder is left unexpanded.
    pub missing_site_tag: Option<String>,
}

/// The terms on which a template admits a device.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Admission {
    /// The template's pattern.
    pub pattern: IdPattern,
    /// The device is admitted only if fewer than this many of the site's twins match the pattern.
    pub twins_max: usize,
    /// The other sites to which this id could also belong. The device is admitted only if none of them exists.
    pub rival_sites: Vec<SiteId>,
}

impl Template {
    pub(super) fn parse(stored: &StoredDefinition) -> Result<Self, Refusal> {
        let known =
            ["id", "where", "tags", "desired", "admit", "create", "title", "properties", "messages", "translations"];
        let body = Body::new(&stored.body, Path::root(), "a template", &known)?;

        let pattern = body.text("id")?.map(IdPattern::parse).transpose().map_err(|why| body.invalid("id", why))?;
        let admit = body.read(
            "admit",
            &format!("the most devices of one site, from 1 to {ADMITTED_MAX}"),
            |value| match value {
                Value::Number(Number::Integer(most @ 1..=ADMITTED_MAX)) => Some(*most as usize),
                _ => None,
            },
        )?;
        if admit.is_some() && !pattern.as_ref().is_some_and(|pattern| pattern.has_site() && !pattern.is_for_boxes()) {
            return Err(body.invalid(
                "admit",
                "admit needs an `id` of devices with {site}, such as {site}-fridge-*, because ids are global",
            ));
        }

        let creates = body.flag("create")? == Some(true);
        if creates && admit.is_none() {
            return Err(
                body.invalid("create", "create needs `admit`, the most such twins of a site, and an `id` with {site}")
            );
        }

        let properties = body.read("properties", "an object", Value::as_object)?.cloned().unwrap_or_default();
        let tags = section(&body, SectionKind::Tags)?;
        let mut limit_tags = Vec::new();
        let mut limits = BTreeMap::new();
        for (name, value) in &properties {
            let description = description::check(value, body.path("properties").child(name))?;
            let own_tags = LimitTag::parse(name, &description)?;
            limits.insert(name.to_string(), StatedLimits::parse(&description, &own_tags, &tags)?);
            limit_tags.extend(own_tags);
        }

        Ok(Self {
            name: stored.name.clone(),
            revision: stored.revision,
            pattern,
            selector: Selector::parse(&body)?,
            condition: body.text("where")?.map(str::to_owned),
            tags,
            desired: section(&body, SectionKind::Desired)?,
            admit,
            creates,
            title: short_text(&body, "title")?.map(str::to_owned),
            translations: translations(&body, &["title", "properties"], |one| Translation::parse(one, &properties))?,
            properties,
            limit_tags,
            limits,
            reads_site_tags: ["tags", "desired"].into_iter().filter_map(|name| body.get(name)).any(site_tags::are_in),
            messages: MessageMap::parse(&stored.name, &body)?,
        })
    }

    fn selects(&self, twin: &Twin) -> bool {
        self.selects_fields(twin.id(), TwinFields::Live(twin))
    }

    fn selects_fields(&self, id: &TwinId, twin: TwinFields<'_>) -> bool {
        twin.site().is_some_and(|site| id_pattern::selects(self.pattern.as_ref(), id, &site))
            && self.selector.selects(twin)
    }
}

fn section(body: &Body<'_>, kind: SectionKind) -> Result<Members, Refusal> {
    let members = body.read(kind.name(), "an object", Value::as_object)?.cloned().unwrap_or_default();
    let invalid = |violation: RuleViolation| body.invalid(kind.name(), Refusal::from(violation).to_string());
    check_section(&Value::Object(members.clone()), kind).map_err(invalid)?;
    if kind == SectionKind::Desired && members.contains_key(aws::JOB) {
        return Err(body.invalid(kind.name(), aws::refuse_job().to_string()));
    }
    Ok(members)
}

/// Builds a temporary twin with these tags, for evaluating conditions. The result is a nonexistent twin if the tags
/// break a document rule.
pub(crate) fn draft(id: &TwinId, site: &SiteId, tags: &Members) -> Twin {
    draft_with(id, site, tags, None)
}

fn draft_with(id: &TwinId, site: &SiteId, tags: &Members, desired: Option<Value>) -> Twin {
    let put = TwinCommand::PutBriefly {
        site: Some(site.clone()),
        tags: Some(Value::Object(tags.clone())),
        desired,
        precondition: Precondition::None,
        credentials: None,
    };
    let context = StepContext::new(WallTime::default(), Floor::default());
    let mut twin = Twin::absent(id.clone());
    twin.step(put, context);
    twin
}

impl InitialValues {
    /// Copies into `target` the values of `defaults` that `target` lacks, at any depth.
    pub fn fill(target: &mut Members, defaults: &Members) {
        for (name, default) in defaults {
            match (target.get_mut(name), default) {
                (Some(Value::Object(target)), Value::Object(defaults)) => Self::fill(target, defaults),
                (Some(_), _) => {}
                (None, default) => drop(target.insert(name.clone(), default.clone())),
            }
        }
    }

    /// The values of `members` that are missing from `defaults`, or differ from them.
    pub fn beyond(members: &Members, defaults: &Members) -> Members {
        let differing = members.iter().filter_map(|(name, value)| match (value, defaults.get(name)) {
            (Value::Object(members), Some(Value::Object(defaults))) => {
                let own = Self::beyond(members, defaults);
                (!own.is_empty()).then(|| (name.clone(), Value::Object(own)))
            }
            (value, default) => (Some(value) != default).then(|| (name.clone(), value.clone())),
        });
        differing.collect()
    }
}

impl Definitions {
    /// Returns the initial values of a new twin that has `own_tags`. Templates are selected in two passes: the first
    /// uses only `own_tags`, and the second also sees the tags added by the templates selected in the first.
    pub fn initial_values(&self, id: &TwinId, site: &SiteId, own_tags: &Members) -> InitialValues {
        let mut selected = BTreeSet::new();
        let mut values = InitialValues::default();
        for _ in 0..2 {
            let mut tags = own_tags.clone();
            InitialValues::fill(&mut tags, &values.tags);
            let count = selected.len();
            selected.extend(self.selecting(id, site, &tags));
            if selected.len() == count {
                break;
            }

            values = InitialValues::default();
            let mut reads_site_tags = false;
            let templates = selected.iter().map(|at| &self.templates[*at]);
            for template in templates.filter(|template| !template.tags.is_empty() || !template.desired.is_empty()) {
                InitialValues::fill(&mut values.tags, &template.tags);
                InitialValues::fill(&mut values.desired, &template.desired);
                values.templates.push(template.name.clone());
                reads_site_tags |= template.reads_site_tags;
            }
            if reads_site_tags {
                values.missing_site_tag =
                    self.insert_site_tags(site, values.tags.values_mut().chain(values.desired.values_mut()));
            }
            if values.tags.is_empty() {
                break;
            }
        }
        values
    }

    /// The templates that select a twin with these tags.
    pub fn templates_of(&self, id: &TwinId, site: &SiteId, tags: &Members) -> Vec<&DefinitionName> {
        self.selecting(id, site, tags).map(|at| &self.templates[at].name).collect()
    }

    /// The indices of the templates that select a twin with these tags. A temporary twin is built only if a `where`
    /// must be evaluated.
    fn selecting(&self, id: &TwinId, site: &SiteId, tags: &Members) -> impl Iterator<Item = usize> {
        let twin = LazyCell::new(|| draft(id, site, tags));
        (0..self.templates.len()).filter(move |at| {
            let template = &self.templates[*at];
            id_pattern::selects(template.pattern.as_ref(), id, site)
                && (!template.selector.is_some() || template.selects(&twin))
        })
    }

    /// Checks a new twin that has only these values against the filters.
    pub fn check_initial_values(&self, id: &TwinId, site: &SiteId, values: &InitialValues) -> Result<(), Refusal> {
        let twin = draft_with(id, site, &values.tags, Some(Value::Object(values.desired.clone())));
        self.check_filters(&Twin::absent(id.clone()), &twin)
    }

    /// The `messages` of the template with this name.
    pub fn message_map(&self, name: &DefinitionName) -> Option<&MessageMap> {
        self.templates.iter().find(|template| template.name == *name)?.messages.as_ref()
    }

    /// The index of the first template with `messages` that selects a twin.
    pub(crate) fn messages_of(&self, id: &TwinId, twin: TwinFields<'_>) -> Option<usize> {
        self.templates.iter().position(|template| template.messages.is_some() && template.selects_fields(id, twin))
    }

    /// Returns true if the twin's message map produces the property at `path`, and the map's template has an `id` or a
    /// `where`.
    pub(crate) fn maps_property(&self, id: &TwinId, twin: TwinFields<'_>, path: &Path) -> bool {
        let (Some(at), [name]) = (self.messages_of(id, twin), path.keys()) else { return false };
        let Template { pattern, selector, messages, .. } = &self.templates[at];
        (pattern.is_some() || selector.is_some())
            && messages.as_ref().is_some_and(|map| map.values.reported.contains_key(&**name))
    }

    /// Returns true if a template that has an `id` or a `where` selects the twin.
    pub(crate) fn has_own_template(&self, id: &TwinId, twin: TwinFields<'_>) -> bool {
        let mut specific = self.templates.iter().filter(|one| one.pattern.is_some() || one.selector.is_some());
        specific.any(|template| template.selects_fields(id, twin))
    }

    /// Builds a temporary twin in which the templates' tags override the twin's own, for evaluating conditions. Returns
    /// `None` if the tags do not differ.
    pub fn with_template_tags(&self, id: &TwinId, twin: TwinFields<'_>) -> Option<Twin> {
        let mut tags = Members::new();
        for template in
            self.templates.iter().filter(|template| !template.tags.is_empty() && template.selects_fields(id, twin))
        {
            InitialValues::fill(&mut tags, &template.tags);
            if template.reads_site_tags {
                self.insert_site_tags(&twin.site()?, tags.values_mut());
            }
        }
        if tags.is_empty() {
            return None;
        }
        let Value::Object(own) = twin.tags()? else { return None };
        InitialValues::fill(&mut tags, &own);
        let site = twin.site().filter(|_| tags != own)?;
        // With these tags, further templates may select the twin.
        let further = self.initial_values(id, &site, &tags).tags;
        InitialValues::fill(&mut tags, &further);
        Some(draft(id, &site, &tags))
    }

    /// The terms of the first template that admits this device.
    pub fn admission(&self, id: &TwinId, site: &SiteId) -> Option<Admission> {
        self.admission_by(id, site, |template| template.admit.is_some())
    }

    fn admission_by(&self, id: &TwinId, site: &SiteId, admits: fn(&Template) -> bool) -> Option<Admission> {
        let admitting = || self.templates.iter().filter(|template| admits(template));
        let twin = admitting().next().map(|_| draft(id, site, &Members::new()))?;
        let template = admitting().find(|template| template.selects(&twin))?;
        Some(Admission {
            pattern: template.pattern.clone()?,
            twins_max: template.admit?,
            rival_sites: self.rival_sites(id, site),
        })
    }

    /// Returns true if the id matches a template's id pattern that contains `{site}`, with `site` substituted for the
    /// placeholder.
    pub fn is_named_for(&self, id: &TwinId, site: &SiteId) -> bool {
        let mut patterns = self.templates.iter().filter_map(|template| template.pattern.as_ref());
        patterns.any(|pattern| pattern.has_site() && pattern.matches(id.as_str(), site.as_str()))
    }

    /// The other sites, existing or not, to which a template assigns this twin id. If a template also assigns the id to
    /// `site`, returns only the sites whose site id is at least as long as that of `site`.
    pub fn rival_sites(&self, id: &TwinId, site: &SiteId) -> Vec<SiteId> {
        let patterns = self.templates.iter().filter_map(|template| template.pattern.as_ref());
        let is_own = self.is_named_for(id, site);
        patterns.flat_map(|pattern| if is_own { pattern.rival_sites(id, site) } else { pattern.sites_of(id) }).collect()
    }
}
