//! The limits of a twin's properties, as its templates declare them.
//!
//! **Invariant:** screens, watches and coverage merge templates in the same way: for each member of a property's
//! description, the first template in name order that has the member wins.

use std::ops::RangeInclusive;
use std::sync::Arc;

use twin_core::id_pattern::{self, IdPattern};
use twin_core::ids::DefinitionName;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::section::SectionKind;
use twin_core::value::{Members, Value};
use twin_core::view::Scalar;

use super::own_limits::number;
use super::temperature::Scale;
use super::watch::Watch;
use super::{Definitions, LimitTag, Template};
use crate::body::Body;
use crate::fields::{Selector, TwinFields, TwinIds};
use crate::limits::{LOOSER_CELSIUS_MAX, MAX_AGE_MS, MAX_AGES_MS, TEMPLATES_MAX};

/// The lower or the upper end of a property's allowed range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    /// `min`, or `minTag`.
    Min,
    /// `max`, or `maxTag`.
    Max,
}

impl Side {
    pub(crate) const ALL: [Self; 2] = [Self::Max, Self::Min];

    /// The side's name in messages.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Min => "minimum",
            Self::Max => "maximum",
        }
    }

    /// Widens the allowed range by moving a limit outwards by `margin`.
    pub(crate) fn widen(self, limit: f64, margin: f64) -> f64 {
        // Round the result, so that 8.1 + 0.2 equals the 8.3 that a probe reports.
        let widened = if self == Self::Max { limit + margin } else { limit - margin };
        if margin == 0.0 { limit } else { (widened * 1e9).round() / 1e9 }
    }

    fn is_looser(self, limit: f64, range: &RangeInclusive<f64>) -> bool {
        self.is_beyond(limit, if self == Self::Max { *range.end() } else { *range.start() })
    }

    pub(crate) fn is_beyond(self, value: f64, limit: f64) -> bool {
        if self == Self::Max { value > limit } else { value < limit }
    }
}

/// The maximum time for which a value may go without a report that confirms it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MaxAge {
    Ms(u64),
    Unlimited,
}

/// The members of one property's description that affect its limits.
#[derive(Clone, Debug)]
pub(super) struct StatedLimits {
    /// `min` and `max`.
    fixed: [Option<f64>; 2],
    tags: Vec<(Path, LimitTag)>,
    /// The initial value that the template gives to the tag named by `maxTag`.
    initial_max: Option<f64>,
    /// Set if the property has a unit. Holds the temperature scale if the unit is a temperature unit.
    unit: Option<UnitKind>,
    decimals: Option<u8>,
    has_absolute: bool,
    max_age: Option<MaxAge>,
    /// Whether the member `watch` is present, even if it is `false`.
    states_watch: bool,
    pub(super) watch: Option<Watch>,
}

#[derive(Clone, Copy, Debug)]
struct UnitKind(Option<Scale>);

impl StatedLimits {
    /// Parses the limits in a property's description. `initial_tags` are the tags that the template gives to new twins.
    pub(super) fn parse(description: &Body<'_>, tags: &[LimitTag], initial_tags: &Members) -> Result<Self, Refusal> {
        let stated = |member| description.get(member).and_then(|value| number(value.into()));
        let fixed = ["min", "max"].map(stated);
        let max_tag = tags.iter().find(|tag| tag.is_max);

        let max_age = if description.get("maxAge").and_then(Value::as_str) == Some("none") {
            Some(MaxAge::Unlimited)
        } else {
            description.duration_ms("maxAge", MAX_AGES_MS)?.map(MaxAge::Ms)
        };

        let watch = Watch::parse(description, fixed)?;
        for tag in tags.iter().filter(|_| watch.is_some()) {
            let (side, member) = if tag.is_max { (Side::Max, "max") } else { (Side::Min, "min") };
            if fixed[side as usize].zip(tag.range.as_ref()).is_some_and(|(limit, range)| side.is_looser(limit, range)) {
                return Err(description.invalid(member, format!("{member} is looser than limitRange allows")));
            }
        }

        Ok(Self {
            fixed,
            tags: tags.iter().map(|tag| (Path::root().child(&tag.tag), tag.clone())).collect(),
            initial_max: max_tag.and_then(|tag| number(initial_tags.get(&*tag.tag)?.into())),
            unit: description.text("unit")?.map(|unit| UnitKind(Scale::of(unit))),
            decimals: stated("decimals").map(|decimals| decimals as u8),
            has_absolute: description.get("absolute").is_some(),
            max_age,
            states_watch: description.get("watch").is_some(),
            watch,
        })
    }

    fn tag(&self, side: Side) -> Option<&(Path, LimitTag)> {
        self.tags.iter().find(|(_, tag)| tag.is_max == (side == Side::Max))
    }

    pub(super) fn has(&self, side: Side) -> bool {
        self.fixed[side as usize].is_some() || self.tag(side).is_some()
    }

    pub(super) fn scale(&self) -> Option<Scale> {
        self.unit?.0
    }

    /// Returns true if a user could take these limits for watched, although nothing checks them.
    pub(super) fn only_seem_binding(&self) -> bool {
        let is_cold = self.scale().is_some_and(|scale| self.maxima().any(|max| scale.is_cold(max)));
        let has_limit = self.has(Side::Max) || self.has(Side::Min) && self.scale().is_some();
        has_limit && !self.states_watch && (!is_cold || self.has_absolute)
    }

    /// All maxima that the template itself specifies: `max`, the upper end of `limitRange`, and the initial value of
    /// the `maxTag` tag.
    pub(super) fn maxima(&self) -> impl Iterator<Item = f64> {
        let range_end = self.tag(Side::Max).and_then(|(_, tag)| Some(*tag.range.as_ref()?.end()));
        [self.fixed[Side::Max as usize], range_end, self.initial_max].into_iter().flatten()
    }
}

/// The limits that one template declares for a property, with the selectors of the twins to which they apply.
#[derive(Clone, Debug)]
pub(crate) struct Declaration {
    pub(crate) template: DefinitionName,
    pub(super) revision: u64,
    pattern: Option<IdPattern>,
    selector: Selector,
    pub(super) stated: StatedLimits,
}

impl Declaration {
    fn selects(&self, twin: TwinFields<'_>) -> bool {
        let Some(TwinIds { twin: id, site }) = twin.ids() else { return false };

        // Most twins fail the first check, which allocates nothing.
        self.pattern.as_ref().is_none_or(|pattern| pattern.matches(id, site))
            && (id.parse().ok().zip(site.parse().ok()))
                .is_some_and(|(id, site)| id_pattern::selects(self.pattern.as_ref(), &id, &site))
            && self.selector.selects(twin)
    }
}

/// A property whose limits may be binding (checked by coverage) for some twins.
#[derive(Debug)]
pub(crate) struct LimitedProperty {
    pub(crate) name: String,
    pub(crate) path: Path,
    /// The templates' declarations for the property, ordered by template name.
    pub(super) declarations: Vec<Declaration>,
}

const _: () = assert!(TEMPLATES_MAX <= u64::BITS as usize);

impl LimitedProperty {
    /// Collects the properties that have a watch, or that have a temperature unit and a maximum low enough for chilled
    /// or frozen goods.
    pub(super) fn all(templates: &[Template]) -> Vec<Arc<Self>> {
        let mut names: Vec<&str> = templates.iter().flat_map(|one| one.limits.keys()).map(String::as_str).collect();
        names.sort_unstable();
        names.dedup();

        let property = |name: &str| {
            let declarations = templates.iter().take(TEMPLATES_MAX).filter_map(|template| {
                Some(Declaration {
                    stated: template.limits.get(name)?.clone(),
                    template: template.name.clone(),
                    revision: template.revision,
                    pattern: template.pattern.clone(),
                    selector: template.selector.clone(),
                })
            });
            Self { name: name.to_owned(), path: Path::from_keys(name.split('.')), declarations: declarations.collect() }
        };
        names.into_iter().map(property).filter(Self::may_bind).map(Arc::new).collect()
    }

    fn may_bind(&self) -> bool {
        let stated = || self.declarations.iter().map(|declaration| &declaration.stated);
        let is_cold = |scale: Scale| stated().flat_map(StatedLimits::maxima).any(|max| scale.is_cold(max));
        self.has_watch() || stated().filter_map(StatedLimits::scale).any(is_cold)
    }

    pub(crate) fn has_watch(&self) -> bool {
        self.declarations.iter().any(|declaration| declaration.stated.watch.is_some())
    }

    pub(crate) fn reads_tags(&self) -> bool {
        self.declarations.iter().any(|declaration| declaration.selector.is_some())
    }

    /// The largest `decimals` among the templates with a watch; `None` if any of those templates omits `decimals`.
    pub(crate) fn decimals(&self) -> Option<u8> {
        let watched = self.declarations.iter().filter(|declaration| declaration.stated.watch.is_some());
        watched.map(|declaration| declaration.stated.decimals).try_fold(0, |most, own| Some(own?.max(most)))
    }

    /// The templates whose declaration alone is enough to make the property's limit binding.
    pub(crate) fn binding_templates(&self) -> impl Iterator<Item = &DefinitionName> {
        let binds = |at: &usize| TwinLimit { property: self, selected: 1 << at }.is_binding();
        (0..self.declarations.len()).filter(binds).map(|at| &self.declarations[at].template)
    }

    /// The position of a template among those that describe the property.
    pub(super) fn position(&self, template: &DefinitionName) -> usize {
        self.declarations.partition_point(|declaration| declaration.template < *template)
    }

    /// The limits of a twin, if its watch comes from the template at position `at`.
    pub(crate) fn watched_by(&self, at: usize, twin: TwinFields<'_>) -> Option<TwinLimit<'_>> {
        // Check this template's selectors first, to avoid merging limits for a rule whose template does not select the
        // twin.
        let own = self.declarations.get(at).filter(|own| own.selects(twin))?;
        self.of(twin).filter(|limit| limit.deciding().is_some_and(|deciding| std::ptr::eq(deciding, own)))
    }

    /// The twin's merged limits for this property, or `None` if none of its templates describes the property.
    pub(crate) fn of(&self, twin: TwinFields<'_>) -> Option<TwinLimit<'_>> {
        let selecting = self.declarations.iter().enumerate().filter(|(_, declaration)| declaration.selects(twin));
        let selected = selecting.fold(0, |selected, (at, _)| selected | 1 << at);
        (selected != 0).then_some(TwinLimit { property: self, selected })
    }
}

/// The reason why a reading cannot be compared with a limit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum NoReading {
    Missing,
    NotNumber,
    Implausible(f64),
}

/// The merged limits of one twin's property.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TwinLimit<'a> {
    pub(crate) property: &'a LimitedProperty,
    /// A bit for each declaration that selects the twin.
    selected: u64,
}

impl<'a> TwinLimit<'a> {
    fn declarations(self) -> impl Iterator<Item = &'a Declaration> {
        let all = self.property.declarations.iter().enumerate();
        all.filter(move |(at, _)| self.selected & 1 << at != 0).map(|(_, declaration)| declaration)
    }

    fn first<T>(self, member: impl Fn(&'a StatedLimits) -> Option<T>) -> Option<T> {
        self.declarations().find_map(|declaration| member(&declaration.stated))
    }

    /// The first declaration that has the member `watch`, even if it turns the watch off.
    fn deciding(self) -> Option<&'a Declaration> {
        self.declarations().find(|declaration| declaration.stated.states_watch)
    }

    pub(crate) fn watch(self) -> Option<&'a Watch> {
        self.deciding()?.stated.watch.as_ref()
    }

    /// The first template that has the member `watch`, or else the first template with a limit.
    pub(crate) fn template(self) -> &'a DefinitionName {
        let limiting = || self.declarations().find(|one| Side::ALL.into_iter().any(|side| one.stated.has(side)));
        &self.deciding().or_else(limiting).unwrap_or(&self.property.declarations[0]).template
    }

    fn scale(self) -> Option<Scale> {
        self.first(|stated| stated.unit)?.0
    }

    /// Returns true if the limit is binding, so that coverage checks it. `watch = false` makes a limit non-binding.
    /// Without the member `watch`, a limit is binding only if it is for chilled or frozen goods and no template
    /// declares `absolute`.
    pub(crate) fn is_binding(self) -> bool {
        if let Some(deciding) = self.deciding() {
            return deciding.stated.watch.is_some();
        }

        let is_cold =
            |scale: Scale| self.declarations().flat_map(|one| one.stated.maxima()).any(|max| scale.is_cold(max));
        self.scale().is_some_and(is_cold) && self.declarations().all(|one| !one.stated.has_absolute)
    }

    /// Returns true if the twin must report the value: the property has a watch, or a template with an `id` or a
    /// `where` describes it.
    pub(crate) fn is_required(self) -> bool {
        self.watch().is_some() || self.declarations().any(|one| one.pattern.is_some() || one.selector.is_some())
    }

    pub(crate) fn has(self, side: Side) -> bool {
        self.declarations().any(|declaration| declaration.stated.has(side))
    }

    /// The name of the tag that holds a twin's own limit, as given by `minTag` or `maxTag`.
    pub(crate) fn tag(self, side: Side) -> Option<&'a str> {
        self.first(|stated| stated.tag(side)).map(|(_, tag)| tag.tag.as_str())
    }

    /// The name and value of the tag that holds the twin's own limit. The value may be of any type.
    pub(crate) fn own<'t>(self, side: Side, twin: TwinFields<'t>) -> Option<(&'a str, Scalar<'t>)> {
        let (path, tag) = self.first(|stated| stated.tag(side))?;
        Some((&tag.tag, twin.section(SectionKind::Tags, path)?))
    }

    /// The effective limit: the twin's own limit if that is a number, or else the fixed limit of its templates.
    pub(crate) fn bound(self, side: Side, twin: TwinFields<'_>) -> Option<f64> {
        let own = self.own(side, twin).and_then(|(_, value)| number(value));
        own.or_else(|| self.first(|stated| stated.fixed[side as usize]))
    }

    /// The other template, if any, whose looser fixed limit overrides the limit in the template that declares the
    /// watch.
    pub(crate) fn loosened_by(self, side: Side) -> Option<&'a DefinitionName> {
        let fixed = |one: &Declaration| one.stated.fixed[side as usize];
        let meant = fixed(self.deciding().filter(|_| self.watch().is_some())?)?;
        let first = self.declarations().find(|one| fixed(one).is_some())?;
        side.is_beyond(fixed(first)?, meant).then_some(&first.template)
    }

    /// The reason why the tag with the twin's own limit cannot be trusted; `None` if it has no fault.
    pub(crate) fn tag_fault(self, side: Side, twin: TwinFields<'_>) -> Option<String> {
        let (_, LimitTag { tag, range, .. }) = self.first(|stated| stated.tag(side))?;
        let Some((_, own)) = self.own(side, twin) else {
            return self.bound(side, twin).is_none().then(|| format!("tags.{tag} is missing"));
        };
        let Some(own) = number(own) else { return Some(format!("tags.{tag} is not a number")) };

        let (low, high) = range.clone().filter(|range| side.is_looser(own, range))?.into_inner();
        Some(format!("tags.{tag} is {own}, which is outside its limitRange of {low} to {high}"))
    }

    /// The template whose fixed limit applies.
    pub(super) fn fixed_by(self, side: Side) -> Option<&'a DefinitionName> {
        self.declarations().find(|one| one.stated.fixed[side as usize].is_some()).map(|one| &one.template)
    }

    /// The reason why the twin's own limit is probably a typing error; `None` if it is plausible or absent.
    pub(super) fn range_fault(self, side: Side, twin: TwinFields<'_>) -> Option<String> {
        let Some(own) = number(self.own(side, twin)?.1) else { return Some("it is not a number".to_owned()) };
        if let Some(range) = &self.first(|stated| stated.tag(side))?.1.range {
            let (low, high) = (range.start(), range.end());
            return (!range.contains(&own)).then(|| format!("{own} is outside its limitRange of {low} to {high}"));
        }

        let usual =
            self.first(|stated| stated.fixed[side as usize].or(stated.initial_max.filter(|_| side == Side::Max)))?;
        let loosest = side.widen(usual, self.scale()?.difference(LOOSER_CELSIUS_MAX));
        side.is_beyond(own, loosest)
            .then(|| format!("{own} is far from the template's {usual}, and it has no limitRange"))
    }

    /// The value of one unit in the last displayed decimal place.
    pub(crate) fn resolution(self) -> f64 {
        0.1_f64.powi(self.first(|stated| stated.decimals).unwrap_or(1).into())
    }

    /// The maximum age of the value; `None` if it is unlimited.
    pub(crate) fn max_age_ms(self) -> Option<u64> {
        match self.first(|stated| stated.max_age) {
            Some(MaxAge::Unlimited) => None,
            Some(MaxAge::Ms(ms)) => Some(ms),
            None => Some(MAX_AGE_MS),
        }
    }

    pub(crate) fn states_max_age(self) -> bool {
        self.first(|stated| stated.max_age).is_some()
    }

    /// The range of plausible readings. `None` if the property has no watch, or the watch has neither `valid` nor a
    /// temperature unit.
    fn valid(self, twin: TwinFields<'_>) -> Option<RangeInclusive<f64>> {
        let watch = self.watch()?;
        let outermost = |side: Side| Some(side.widen(self.bound(side, twin)?, watch.critical.unwrap_or(0.0)));
        watch.valid.clone().or_else(|| Some(self.scale()?.plausible(outermost(Side::Min), outermost(Side::Max))))
    }

    /// Returns true unless the value is a number outside the watch's range of plausible readings.
    pub(crate) fn is_plausible(self, value: Scalar<'_>, twin: TwinFields<'_>) -> bool {
        number(value).zip(self.valid(twin)).is_none_or(|(value, valid)| valid.contains(&value))
    }

    /// The twin's present reading.
    pub(crate) fn reading(self, twin: TwinFields<'_>) -> Result<f64, NoReading> {
        let value = twin.section(SectionKind::Reported, &self.property.path).ok_or(NoReading::Missing)?;
        let value = number(value).ok_or(NoReading::NotNumber)?;
        if self.valid(twin).is_none_or(|valid| valid.contains(&value)) {
            Ok(value)
        } else {
            Err(NoReading::Implausible(value))
        }
    }

    /// The reading and its limit, if the reading is beyond the limit.
    pub(crate) fn excess(self, side: Side, twin: TwinFields<'_>) -> Option<Excess> {
        let (value, bound) = self.reading(twin).ok().zip(self.bound(side, twin))?;
        side.is_beyond(value, bound).then_some(Excess { value, bound })
    }
}

/// A reading that is beyond its limit.
pub(crate) struct Excess {
    pub(crate) value: f64,
    pub(crate) bound: f64,
}

impl Definitions {
    /// The twin's binding limits, which coverage checks.
    pub(crate) fn binding_limits<'a>(&'a self, twin: TwinFields<'_>) -> Vec<TwinLimit<'a>> {
        self.limited.iter().filter_map(|property| property.of(twin)).filter(|limit| limit.is_binding()).collect()
    }

    /// Returns true if the templates may give any twin a binding limit.
    pub fn has_binding_limit(&self) -> bool {
        !self.limited.is_empty()
    }

    /// The properties that may have binding limits.
    pub fn limited_properties(&self) -> impl Iterator<Item = &Path> {
        self.limited.iter().map(|property| &property.path)
    }

    /// Returns true if any template has a watch.
    pub fn has_watch(&self) -> bool {
        self.limited.iter().any(|property| property.has_watch())
    }
}
