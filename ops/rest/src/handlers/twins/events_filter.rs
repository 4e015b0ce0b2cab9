//! Filters the events for an observer.

use twin_cluster::ReportSelection;
use twin_cluster::event_ring::ObserverEvent;
use twin_cluster::replay::SiteIncarnations;
use twin_core::event::{TwinEvent, TwinEventKind};
use twin_core::ids::{SiteId, TwinId};
use twin_core::limits::TWIN_ID_BYTES_MAX;
use twin_core::op::Op;
use twin_core::path::Path;
use twin_core::report::PackedReport;
use twin_core::section::SectionKind;
use twin_core::site::SiteGroup;
use twin_query::{ParsedQuery, TwinField};

use super::queries::bad_query_problem;
use crate::ClusterAccess;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::parse_site;

/// An observer's filter criteria. A criterion that is not set matches all events.
#[derive(Debug, Default)]
pub(crate) struct EventFilter {
    pub(crate) site: Option<SiteId>,
    /// The group of sites that the caller is limited to. Events of other sites are filtered out.
    pub(crate) group: Option<SiteGroup>,
    /// The incarnation of `site` or, if `site` is `None`, of each site in the group. Stored events of earlier
    /// incarnations are filtered out.
    pub(crate) site_incarnations: SiteIncarnations,
    pub(crate) twin: Option<TwinId>,
    prefix: Option<String>,
    place: Option<DocumentPath>,
    /// Whether to omit `reported` events, which are the majority of events.
    skips_reports: bool,
    /// The `where` condition that the twin must match. [`Self::passes`] does not evaluate it, because that requires
    /// reading the twin.
    condition: Option<TwinCondition>,
}

/// A condition on twins, with the cluster handle that is needed to read them.
struct TwinCondition {
    parsed: ParsedQuery,
    cluster: ClusterAccess,
}

impl std::fmt::Debug for TwinCondition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.parsed.fmt(f)
    }
}

/// A path in one section of a twin's document.
#[derive(Debug)]
struct DocumentPath {
    section: FilterSection,
    path: Path,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FilterSection {
    Tags,
    Desired,
    Reported,
}

impl EventFilter {
    /// Parses the query parameters of a request for all twins' events, except `where`.
    pub(crate) fn of_all(query: &QueryParameters) -> Result<Self, HttpProblem> {
        let prefix = query.get("prefix").map(str::to_owned);
        if prefix.as_ref().is_some_and(|prefix| prefix.len() > TWIN_ID_BYTES_MAX) {
            let detail = format!("the prefix exceeds the maximum twin id length of {TWIN_ID_BYTES_MAX} characters");
            return Err(HttpProblem::bad_request("bad-id", detail).with_limit(TWIN_ID_BYTES_MAX as u64));
        }
        let site = query.get("site").map(parse_site).transpose()?;
        let skips_reports = query.flag("reports")? == Some(false);
        Ok(Self { site, prefix, skips_reports, ..Self::of_twin(None, query)? })
    }

    /// Parses the query parameters of a request for all twins' events, including `where`.
    pub(crate) fn of_all_with_condition(query: &QueryParameters, cluster: &ClusterAccess) -> Result<Self, HttpProblem> {
        let parsed = query.get("where").map(ParsedQuery::parse_condition).transpose();
        let parsed = parsed.map_err(|error| bad_query_problem(&error))?;
        let is_supported = |field: &TwinField| {
            matches!(
                field,
                TwinField::DeviceId | TwinField::Site | TwinField::Gateway | TwinField::Section(SectionKind::Tags, _)
            )
        };
        if parsed.as_ref().is_some_and(|parsed| !parsed.fields().iter().all(is_supported)) {
            let detail = "an event stream's `where` can use only deviceId, site, gateway and tags; use `path` to follow a property";
            return Err(HttpProblem::bad_request("bad-question", detail));
        }
        let condition = parsed.map(|parsed| TwinCondition { parsed, cluster: cluster.clone() });
        Ok(Self { condition, ..Self::of_all(query)? })
    }

    /// Parses the query parameters of a request for one twin's events.
    pub(crate) fn of_twin(twin: Option<TwinId>, query: &QueryParameters) -> Result<Self, HttpProblem> {
        let place = query.get("path").map(DocumentPath::read).transpose()?;
        Ok(Self { twin, place, ..Self::default() })
    }

    pub(crate) fn passes(&self, event: &ObserverEvent) -> bool {
        match event {
            ObserverEvent::Twin(event) => self.passes_twin(event),
            // An observer that filters by twin, prefix, path or condition gets no gateway events.
            ObserverEvent::Gateway(change) => {
                self.has_site(&change.gateway.site)
                    && self.twin.is_none()
                    && self.prefix.is_none()
                    && self.place.is_none()
                    && self.condition.is_none()
            }
            ObserverEvent::Arrival(arrival) => self.has_site(&arrival.site),
            ObserverEvent::Departure { .. } | ObserverEvent::MoreReports => false,
        }
    }

    /// Selects the `reported` events to subscribe to: only those that could pass this filter.
    pub(crate) fn reports(&self) -> ReportSelection {
        match (&self.place, &self.twin, &self.site) {
            _ if self.skips_reports => ReportSelection::None,
            (Some(place), ..) if place.section != FilterSection::Reported => ReportSelection::None,
            (_, Some(twin), _) => ReportSelection::Twin(twin.clone()),
            (_, None, Some(site)) => ReportSelection::Site(site.clone()),
            (_, None, None) => ReportSelection::All,
        }
    }

    /// Whether the filter has a condition, which the caller must evaluate with [`Self::concerns`].
    pub(crate) fn has_condition(&self) -> bool {
        self.condition.is_some()
    }

    /// Whether the twin currently matches the condition, if there is one. Returns `true` if that cannot be determined,
    /// such as for a deleted or unreadable twin. Does blocking I/O.
    pub(crate) fn concerns(&self, twin: &TwinId, site: &SiteId) -> bool {
        let holds = |condition: &TwinCondition| condition.cluster.may_concern(&condition.parsed, twin, site);
        self.condition.as_ref().is_none_or(holds)
    }

    fn passes_twin(&self, event: &TwinEvent) -> bool {
        !(self.skips_reports && matches!(event.kind, TwinEventKind::Reported { .. }))
            && self.names(&event.twin, &event.site)
            && self.place.as_ref().is_none_or(|place| place.concerns(&event.kind))
    }

    /// Whether this twin's `event` and `alarm` events pass the filter, regardless of their content. These kinds never
    /// match a `path` filter. Does blocking I/O if the filter has a condition.
    pub(crate) fn passes_events_and_alarms_of(&self, twin: &TwinId, site: &SiteId) -> bool {
        self.place.is_none() && self.names(twin, site) && self.concerns(twin, site)
    }

    fn has_site(&self, site: &SiteId) -> bool {
        self.site.as_ref().is_none_or(|wanted| wanted == site)
            && self.group.as_ref().is_none_or(|group| group.contains(site))
    }

    fn names(&self, twin: &TwinId, site: &SiteId) -> bool {
        self.has_site(site)
            && self.twin.as_ref().is_none_or(|wanted| wanted == twin)
            && self.prefix.as_ref().is_none_or(|prefix| twin.as_str().starts_with(prefix))
    }
}

impl DocumentPath {
    fn read(pointer: &str) -> Result<Self, HttpProblem> {
        let wrong = |why: String| {
            let detail = format!(
                "invalid query parameter \"path\": {why}; expected a JSON pointer such as /desired/price or /reported"
            );
            HttpProblem::bad_request("bad-pointer", detail)
        };
        let whole = Path::from_pointer(pointer).map_err(|error| wrong(error.to_string()))?;
        let Some((section, keys)) = whole.keys().split_first() else {
            return Err(wrong("the pointer refers to the whole twin".to_owned()));
        };
        let section = match &**section {
            "tags" => FilterSection::Tags,
            "desired" => FilterSection::Desired,
            "reported" => FilterSection::Reported,
            other => return Err(wrong(format!("{other:?} is not tags, desired or reported"))),
        };
        Ok(Self { section, path: Path::from_keys(keys.iter().cloned()) })
    }

    /// Whether the event may affect the value at this path, or that value's convergence. A matching event is sent in
    /// full, because it represents a whole version of its section.
    fn concerns(&self, kind: &TwinEventKind) -> bool {
        let touches = |path: &Path| path.covers(&self.path) || self.path.covers(path);
        let changes = |section, ops: &[Op]| self.section == section && ops.iter().any(|op| touches(op.path()));
        let reports = |ops: &PackedReport| self.section == FilterSection::Reported && ops.paths().any(touches);
        match kind {
            // Creating or deleting the twin affects every path.
            TwinEventKind::Created | TwinEventKind::Deleted { .. } => true,
            TwinEventKind::Reported { ops, .. } => reports(ops),
            TwinEventKind::Desired { ops, .. } => changes(FilterSection::Desired, ops),
            TwinEventKind::Tags { ops, .. } => changes(FilterSection::Tags, ops),
            TwinEventKind::Delivered { .. } | TwinEventKind::Applied { .. } => self.section == FilterSection::Desired,
            TwinEventKind::Rejected { path, .. } => self.section == FilterSection::Desired && touches(path),
            TwinEventKind::Attached { .. }
            | TwinEventKind::Detached { .. }
            | TwinEventKind::Availability { .. }
            | TwinEventKind::Alarm { .. }
            | TwinEventKind::Event { .. } => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::test::TestRequest;
    use twin_cluster::event_ring::GatewayChange;
    use twin_core::ids::{GatewayId, GatewayName};
    use twin_core::numbers::{Incarnation, Version, WallTime};

    fn filter(query: &str) -> Result<EventFilter, &'static str> {
        let request = TestRequest::with_uri(&format!("/x?{query}")).to_http_request();
        let query = QueryParameters::of(&request).unwrap();
        EventFilter::of_all(&query).map_err(|problem| problem.code())
    }

    #[test]
    fn report_subscription_is_narrowed_by_site_path_and_reports_flag() {
        let of_site = ReportSelection::Site(SiteId::new("s").unwrap());
        for (query, wanted) in [
            ("prefix=a", ReportSelection::All),
            ("site=s", of_site.clone()),
            ("site=s&path=/reported/a", of_site),
            ("site=s&path=/desired", ReportSelection::None),
            ("path=/tags", ReportSelection::None),
            ("site=s&reports=false", ReportSelection::None),
        ] {
            assert_eq!(filter(query).unwrap().reports(), wanted, "{query}");
        }
    }

    fn event(twin: &str, kind: TwinEventKind) -> TwinEvent {
        let (twin, site) = (TwinId::new(twin).unwrap(), SiteId::new("s").unwrap());
        TwinEvent { twin, site, incarnation: Incarnation::new(1), at: WallTime::new(1), kind, no: None }
    }

    fn reported(pointer: &str) -> TwinEventKind {
        let ops = [Op::Set { path: Path::from_pointer(pointer).unwrap(), value: 1.into() }];
        TwinEventKind::Reported { version: Version::new(2), ops: PackedReport::from(&ops[..]) }
    }

    fn passes(query: &str, twin: &str, kind: TwinEventKind) -> bool {
        filter(query).unwrap().passes(&ObserverEvent::Twin(event(twin, kind)))
    }

    #[test]
    fn gateway_events_pass_a_matching_site_filter_but_no_prefix_or_path_filter() {
        let gateway = GatewayId { site: SiteId::new("s").unwrap(), name: GatewayName::new("g").unwrap() };
        let came = ObserverEvent::Gateway(GatewayChange { gateway, at: WallTime::new(1), way: None });
        let passes = |query| filter(query).unwrap().passes(&came);
        assert!(passes("") && passes("site=s"));
        assert!(!passes("site=t") && !passes("prefix=g") && !passes("path=/reported"));
    }

    #[test]
    fn reports_false_omits_reported_events() {
        assert!(!passes("reports=false", "t", reported("/a")) && passes("reports=true", "t", reported("/a")));
        assert!(passes("reports=false", "t", TwinEventKind::Applied { version: Version::new(1) }));
        assert_eq!(filter("reports=no").unwrap_err(), "bad-flag");
    }

    #[test]
    fn event_must_match_both_site_and_prefix() {
        assert!(passes("", "label-7", TwinEventKind::Created));
        assert!(passes("site=s&prefix=label-", "label-7", TwinEventKind::Created));
        assert!(!passes("site=t&prefix=label-", "label-7", TwinEventKind::Created));
        assert!(!passes("site=s&prefix=label-8", "label-7", TwinEventKind::Created));
        assert!(!passes("prefix=label-77", "label-7", TwinEventKind::Created));
    }

    #[test]
    fn path_filter_matches_changes_of_ancestors_and_descendants() {
        for (path, touched) in
            [("/reported/a/b", true), ("/reported/a", true), ("/reported", true), ("/reported/a/b/c", true)]
        {
            assert_eq!(passes(&format!("path={path}"), "t", reported("/a/b")), touched, "{path}");
        }
        for path in ["/reported/a/c", "/reported/ab", "/desired/a/b", "/tags"] {
            assert!(!passes(&format!("path={path}"), "t", reported("/a/b")), "{path}");
        }
        let rejected = |pointer| TwinEventKind::Rejected {
            path: Path::from_pointer(pointer).unwrap(),
            version: Version::new(1),
            reason: String::new(),
        };
        assert!(passes("path=/desired/p", "t", rejected("/p")) && !passes("path=/desired/p", "t", rejected("/q")));
        let applied = || TwinEventKind::Applied { version: Version::new(1) };
        assert!(passes("path=/desired/p", "t", applied()) && !passes("path=/reported/p", "t", applied()));
        assert!(passes("path=/tags/x", "t", TwinEventKind::Deleted { gateway: None }));
        let button = TwinEventKind::Event { name: "button".into(), payload: "pressed".into() };
        assert!(!passes("path=/reported", "t", button));
        let (twin, site) = (TwinId::new("t").unwrap(), SiteId::new("s").unwrap());
        let happened = |query| filter(query).unwrap().passes_events_and_alarms_of(&twin, &site);
        assert!(
            happened("site=s&prefix=t") && !happened("path=/reported") && !happened("site=t") && !happened("prefix=u")
        );
    }

    #[test]
    fn invalid_path_and_overlong_prefix_are_refused() {
        for path in ["reported", "/nothing", "/", "/desired/~2"] {
            assert_eq!(filter(&format!("path={path}")).unwrap_err(), "bad-pointer", "{path}");
        }
        assert_eq!(filter(&format!("prefix={}", "x".repeat(129))).unwrap_err(), "bad-id");
    }
}
