//! Finds a request's route by its path and method.
//!
//! This replaces actix-web's own routing, which runs a regular expression for each path with a parameter, and boxes
//! every layer around a handler. That overhead would account for a third of the time to read a twin.

use std::rc::Rc;

use actix_web::http::{Method, StatusCode};

use crate::declaration::Route;
use crate::metrics::{RequestMetrics, RouteMetrics};
use crate::request::problem::HttpProblem;

/// The routes below one prefix, for one worker.
pub(crate) struct RouteTable(Vec<Rc<RoutedPath>>);

/// A path pattern, with one route for each of its HTTP methods.
pub(crate) struct RoutedPath {
    segments: Vec<PathSegment>,
    /// The path's routes, one for each HTTP method. Never empty.
    routes: Vec<&'static Route>,
    pub(crate) metrics: RouteMetrics,
}

/// A segment of a route's path. If two routes match a path, the variant that is declared first here wins.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PathSegment {
    /// Matches this text.
    Is(&'static str),
    /// Matches any text that is not empty.
    Name,
    /// The rest of the path, including slashes.
    Rest,
}

impl RouteTable {
    pub(crate) fn new(metrics: &RequestMetrics, prefix: &str, routes: impl Iterator<Item = &'static Route>) -> Self {
        let mut paths: Vec<RoutedPath> = Vec::new();
        for route in routes {
            let segments = segments(&route.path);
            if let Some(path) = paths.iter_mut().find(|path| path.segments == segments) {
                path.routes.push(route);
            } else {
                let metrics = RouteMetrics::new(metrics, &route.template(prefix));
                paths.push(RoutedPath { segments, routes: vec![route], metrics });
            }
        }
        paths.sort_by(|one, other| one.segments.cmp(&other.segments));
        Self(paths.into_iter().map(Rc::new).collect())
    }

    pub(crate) fn find(&self, path: &str) -> Option<Rc<RoutedPath>> {
        let path = path.strip_prefix('/')?;
        let first = path.split('/').next()?;
        let begin =
            self.0.partition_point(|routed| matches!(routed.segments[0], PathSegment::Is(text) if text < first));
        self.0[begin..].iter().find(|routed| matches(&routed.segments, path)).cloned()
    }
}

impl RoutedPath {
    /// Returns this path's route for an HTTP method. A GET route also serves HEAD.
    ///
    /// # Errors
    /// 405, which lists the path's allowed methods.
    pub(crate) fn route(&self, method: &Method) -> Result<&'static Route, HttpProblem> {
        let serves =
            |route: &&Route| route.method == *method || (route.method == Method::GET && *method == Method::HEAD);
        self.routes.iter().copied().find(serves).ok_or_else(|| {
            let mut allowed: Vec<&str> = self.routes.iter().map(|route| route.method.as_str()).collect();
            if allowed.contains(&"GET") {
                allowed.push("HEAD");
            }
            let allowed = allowed.join(", ");
            let detail = format!("method {method} is not allowed for this route; allowed methods: {allowed}");
            HttpProblem::new(StatusCode::METHOD_NOT_ALLOWED, "method-not-allowed", detail).allowing(&allowed)
        })
    }

    /// Returns the route that determines how a request is forwarded and its token is checked. If the path does not
    /// support `method`, returns the path's first route, so that only an authorised client gets the 405.
    pub(crate) fn route_or_first(&self, method: &Method) -> &'static Route {
        self.route(method).unwrap_or(self.routes[0])
    }
}

fn segments(pattern: &'static str) -> Vec<PathSegment> {
    let segment = |text: &'static str| match text.strip_prefix('{') {
        None => PathSegment::Is(text),
        Some(name) if name.ends_with(":.*}") => PathSegment::Rest,
        Some(_) => PathSegment::Name,
    };
    pattern.split('/').skip(1).map(segment).collect()
}

/// Whether `path`, given without its leading slash, matches the pattern `segments`.
fn matches(segments: &[PathSegment], path: &str) -> bool {
    let mut given = path.split('/');
    for segment in segments {
        match (segment, given.next()) {
            (PathSegment::Rest, Some(_)) => return true,
            (PathSegment::Name, Some(text)) if !text.is_empty() => {}
            (PathSegment::Is(name), Some(text)) if *name == text => {}
            _ => return false,
        }
    }
    given.next().is_none()
}

#[cfg(test)]
mod tests {
    use prometheus_client::registry::Registry;

    use super::*;
    use crate::declaration::{Idempotency, RouteTrait, Scope, SiteTokens};
    use crate::handlers::ROUTES;

    fn table(is_public: bool) -> RouteTable {
        let routes = ROUTES.iter().filter(|route| (route.scope == Scope::Public) == is_public);
        RouteTable::new(&RequestMetrics::register(&mut Registry::default()), "", routes)
    }

    #[test]
    fn a_path_is_found_by_its_segments() {
        let table = table(false);
        for (path, pattern) in [
            ("/twins", Some("/twins")),
            ("/twins:batchGet", Some("/twins:batchGet")),
            ("/twins/a:b(c)%25", Some("/twins/{id}")),
            ("/twins/a/desired", Some("/twins/{id}/desired")),
            ("/twins/a/desired/", Some("/twins/{id}/desired/{pointer:.*}")),
            ("/twins/a/desired/x/y//z/", Some("/twins/{id}/desired/{pointer:.*}")),
            ("/twins/a/methods/m", Some("/twins/{id}/methods/{name}")),
            ("/sites/s/gateways/g/keys/old", Some("/sites/{id}/gateways/{name}/keys/old")),
            ("/content/c/status", Some("/content/{id}/status")),
            ("/content/c/a.bin", Some("/content/{id}/{name}")),
            ("", None),
            ("/", None),
            ("twins", None),
            ("/twins/", None),
            ("//twins", None),
            ("/twins/a/", None),
            ("/twins//desired", None),
            ("/twins/a/wanted", None),
            ("/twins/a/methods/m/n", None),
        ] {
            assert_eq!(table.find(path).map(|routed| routed.routes[0].path.as_str()), pattern, "{path}");
        }
    }

    #[test]
    fn no_route_is_hidden_by_another() {
        let tables = [table(false), table(true)];
        for route in ROUTES.iter() {
            let routed = tables[usize::from(route.scope == Scope::Public)].find(&route.path).unwrap();
            assert!(std::ptr::eq(routed.route(&route.method).unwrap(), route), "{} {}", route.method, route.path);
        }
    }

    #[test]
    fn steer_and_operate_writes_do_not_ignore_idempotency_keys_and_operate_refuses_site_tokens() {
        for route in ROUTES.iter() {
            let is_write = route.method != Method::GET && matches!(route.scope, Scope::Steer | Scope::Operate);
            let ignores_key = route.idempotency == Idempotency::Ignored;
            assert!(!is_write || !ignores_key || route.has(RouteTrait::Query), "{} {}", route.method, route.path);
            assert!(route.scope != Scope::Operate || route.site_tokens == SiteTokens::Refused, "{}", route.path);
        }
    }
}
