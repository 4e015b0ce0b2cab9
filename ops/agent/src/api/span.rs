//! Creates the tracing span of a request to the local API.

use std::sync::LazyLock;

use hyper::Request;
use serde_json::Value;
use twin_core::trace::Span;

/// The templates of the routes' paths.
static ROUTES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let description: Value = serde_json::from_str(include_str!("openapi.json")).unwrap_or_default();
    description["paths"].as_object().into_iter().flat_map(|paths| paths.keys().cloned()).collect()
});

/// Starts a request's span, which continues the program's trace.
pub(super) fn request_span<B>(request: &Request<B>) -> Span {
    let traceparent = request.headers().get("traceparent").and_then(|value| value.to_str().ok());
    let span = Span::start_or_propagate("HTTP", traceparent);
    if span.is_enabled() {
        let route = ROUTES.iter().find(|route| is_match(route, request.uri().path()));
        span.set_http_request(request.method().as_str(), "http", route.map(String::as_str));
    }
    span
}

fn is_match(route: &str, path: &str) -> bool {
    route.split('/').count() == path.split('/').count()
        && route.split('/').zip(path.split('/')).all(|(expected, given)| expected == given || expected.starts_with('{'))
}
