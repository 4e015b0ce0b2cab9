//! [`Route`], and the macro that declares the routes of a file.

use std::sync::OnceLock;

use actix_web::http::Method;
use twin_core::loss::LossKind;
use utoipa::openapi::RefOr;
use utoipa::openapi::path::{Operation, ParameterIn};
use utoipa::openapi::schema::Schema;

use super::handler::ErasedHandler;
use super::{CellOf, Idempotency, RouteTrait, Scope, SiteTokens};
use crate::request::consent::CONSENT_PARAMETERS;

/// The path prefix of the routes that need a token.
pub(crate) const API: &str = "/api/v1";

/// The named schemas of the OpenAPI description.
pub(crate) type Schemas = Vec<(String, RefOr<Schema>)>;

/// Builds a route's OpenAPI operation, and adds the schemas that it refers to.
pub(crate) type Describe = fn(&mut Schemas) -> Operation;

/// The declaration of a route: an HTTP method and path, with its handler and its rules for access and forwarding.
#[derive(Clone)]
pub(crate) struct Route {
    pub(crate) method: Method,
    /// The path pattern: `{name}` matches one segment, and `{name:.*}` matches all remaining segments.
    pub(crate) path: String,
    pub(crate) scope: Scope,
    pub(crate) cell: CellOf,
    pub(crate) site_tokens: SiteTokens,
    pub(crate) idempotency: Idempotency,
    pub(crate) handler: ErasedHandler,
    /// A query parameter that disables forwarding: a request with this parameter is served by any node that has a
    /// replica of the cell.
    pub(crate) local_with: Option<&'static str>,
    /// The query parameters of a route that is not in the OpenAPI description.
    pub(crate) parameters: &'static [&'static str],
    /// The result of [`Self::query_parameters`].
    pub(crate) known_parameters: OnceLock<Vec<String>>,
    pub(crate) traits: &'static [RouteTrait],
    /// What a request may lose without naming it. The handler refuses that, unless the caller consents.
    pub(crate) loses: &'static [LossKind],
    /// Builds the route's OpenAPI operation; `None` if the route is not in the OpenAPI description.
    pub(crate) describe: Option<Describe>,
    /// Additions to the OpenAPI operation that several routes share.
    pub(crate) extensions: Vec<fn(&mut Operation)>,
    /// The placeholders of a route template, each with its value; see [`Self::variant`].
    pub(crate) words: Vec<(&'static str, &'static str)>,
}

impl Route {
    /// Copies a route template, substituting `words` for the placeholders in its path and description.
    pub(crate) fn variant(&self, words: &[(&'static str, &'static str)]) -> Self {
        let mut variant = Self { words: words.to_vec(), ..self.clone() };
        variant.path = variant.fill(&self.path);
        variant
    }

    /// Replaces each `{word}` by its value, and each `{Word}` by the capitalised value.
    pub(crate) fn fill(&self, text: &str) -> String {
        let capitalised = |word: &str| {
            let (first, others) = word.split_at(word.len().min(1));
            first.to_uppercase() + others
        };
        self.words.iter().fold(text.to_owned(), |text, (word, value)| {
            text.replace(&format!("{{{word}}}"), value)
                .replace(&format!("{{{}}}", capitalised(word)), &capitalised(value))
        })
    }

    /// Returns the path template that appears in the OpenAPI description and in metric labels.
    pub(crate) fn template(&self, prefix: &str) -> String {
        format!("{prefix}{}", self.path).replace(":.*}", "}")
    }

    /// Builds the route's OpenAPI operation, without the parts that follow from its path and scope.
    pub(crate) fn operation(&self, schemas: &mut Schemas) -> Option<Operation> {
        let mut operation = self.describe?(schemas);
        for extend in &self.extensions {
            extend(&mut operation);
        }
        Some(operation)
    }

    /// The names of the query parameters that the route accepts: exactly those that it declares.
    pub(crate) fn query_parameters(&self) -> &[String] {
        self.known_parameters.get_or_init(|| {
            let described = self.operation(&mut Schemas::new()).and_then(|operation| operation.parameters);
            let described = described.into_iter().flatten().filter_map(|parameter| match parameter {
                RefOr::T(parameter) if parameter.parameter_in == ParameterIn::Query => Some(parameter.name),
                _ => None,
            });
            let of_consent = if self.takes_consent() { &CONSENT_PARAMETERS[..] } else { &[] };
            described.chain(self.parameters.iter().chain(of_consent).map(ToString::to_string)).collect()
        })
    }

    /// Whether the route is a write of Twinmesh's own API. Each accepts consent, so a client need not know what can be
    /// lost where.
    pub(crate) fn takes_consent(&self) -> bool {
        !self.method.is_safe() && self.scope != Scope::Public && self.describe.is_some()
    }

    /// Whether the route is a write that cannot honour conditional headers.
    pub(crate) fn refuses_conditions(&self) -> bool {
        !self.method.is_safe() && !self.has(RouteTrait::Query) && !self.has(RouteTrait::Conditional)
    }

    pub(crate) fn has(&self, route_trait: RouteTrait) -> bool {
        self.traits.contains(&route_trait)
    }
}

/// Declares the routes of a file, by generating a function `routes` that returns them. The first four fields are
/// required: a route that omits any of them does not compile.
///
/// | field | value |
/// |---|---|
/// | `scope`, `cell`, `site_tokens`, `idempotency` | a [`Scope`], [`CellOf`], [`SiteTokens`] and [`Idempotency`] |
/// | `local_with`, `parameters`, `traits`, `loses` | see [`Route`] |
/// | `extend` | one of [`Route::extensions`] |
/// | `variants` | a function that turns a template into its routes, with [`Route::variant`] |
/// | `openapi(…)` | the arguments of `utoipa::path`, without method and path |
macro_rules! routes {
    ($(
        $method:ident $path:literal => $handler:path {
            scope: $scope:ident,
            cell: $cell:ident,
            site_tokens: $site_tokens:ident,
            idempotency: $idempotency:ident $(($text:expr))?,
            $(local_with: $parameter:expr,)?
            $(parameters: [$($name:expr),+],)?
            $(traits: [$($route_trait:ident),+],)?
            $(loses: [$($loss:ident),+],)?
            $(extend: $extend:path,)?
            $(variants: $variants:path,)?
            $(openapi($($operation:tt)+))?
        }
    )+) => {
        /// The routes of this file.
        pub(crate) fn routes() -> Vec<$crate::declaration::Route> {
            let mut routes = Vec::new();
            $(
                let route = $crate::declaration::Route {
                    method: actix_web::http::Method::$method,
                    path: $path.to_owned(),
                    scope: $crate::declaration::Scope::$scope,
                    cell: $crate::declaration::CellOf::$cell,
                    site_tokens: $crate::declaration::SiteTokens::$site_tokens,
                    idempotency: $crate::declaration::Idempotency::$idempotency $(($text))?,
                    handler: |request, body, rest| $crate::declaration::Handler::call($handler, request, body, rest),
                    local_with: None $(.or(Some($parameter)))?,
                    parameters: &[$($($name),+)?],
                    known_parameters: std::sync::OnceLock::new(),
                    traits: &[$($($crate::declaration::RouteTrait::$route_trait),+)?],
                    loses: &[$($(twin_core::loss::LossKind::$loss),+)?],
                    describe: $crate::declaration::routes!(@describe $($($operation)+)?),
                    extensions: vec![$($extend)?],
                    words: Vec::new(),
                };
                routes.extend([route].into_iter() $(.flat_map($variants))?);
            )+
            routes
        }
    };
    (@describe) => { None };
    (@describe $($operation:tt)+) => {{
        #[utoipa::path(get, path = "/", $($operation)+)]
        #[allow(dead_code, reason = "utoipa describes only functions")]
        fn operation() {}

        let describe: $crate::declaration::Describe = $crate::openapi::description::operation_of::<__path_operation>;
        Some(describe)
    }};
}
pub(crate) use routes;
