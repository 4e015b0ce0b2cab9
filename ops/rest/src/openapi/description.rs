//! Builds the OpenAPI description from the declarations of the routes.

use actix_web::http::Method;
use serde_json::{Map, Value};
use twin_api::{SectionInput, ValueInput};
use twin_core::loss::LossKind;
use utoipa::__dev::{SchemaReferences, Tags};
use utoipa::OpenApi;
use utoipa::openapi::content::ContentBuilder;
use utoipa::openapi::path::{Operation, Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::schema::{ObjectBuilder, SchemaType, Type};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityScheme};
use utoipa::openapi::{Ref, RefOr, Required, Response, ResponseBuilder, SecurityRequirement};

use super::generators::normalise;
use super::idempotency::describe_key;
use crate::declaration::{API, Idempotency, Route, RouteTrait, Schemas, Scope};
use crate::handlers::ROUTES;
use crate::handlers::bulk::batch::{BatchDone, BatchRefused};
use crate::handlers::bulk::exports::{ExportBroken, ExportEnd};
use crate::handlers::twins::events;
use crate::request::problem::{PROBLEM_JSON, ProblemBody};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Twinmesh admin REST API",
        description = "Read and update device twins. Every route under /api/v1 requires an admin token with one of these scopes: `read`, \
                       `steer` (update twins and call devices; includes `read`) or `operate` (administration; includes both). A token of \
                       scope `report` only posts devices' messages. Errors are RFC 9457 problem details with a stable `code`."
    ),
    components(schemas(ProblemBody<'_>, events::EventBody<'_>, events::GatewayBody<'_>, BatchDone<'_>, BatchRefused<'_>, ExportEnd, ExportBroken<'_>, SectionInput, ValueInput)),
)]
struct OpenApiDescription;

/// The schemas of the bodies that have no Rust type: definitions, twin documents and batch lines, which have parsers of
/// their own, and responses that are written without copying.
const DOCUMENTS: &str = include_str!("documents.json");

/// Builds the OpenAPI description from all routes that declare an operation.
pub(super) fn description() -> Value {
    let mut schemas = Schemas::new();
    let mut paths = Value::Null;
    for route in ROUTES.iter() {
        let Some(mut operation) = route.operation(&mut schemas) else { continue };
        let path = route.template(if route.scope == Scope::Public { "" } else { API });
        complete(&mut operation, route, &path);
        let operation = route.fill(&serde_json::to_string(&operation).expect("plain data always encodes"));
        paths[path][route.method.as_str().to_lowercase()] =
            serde_json::from_str(&operation).expect("the operation was just encoded");
    }

    let mut openapi = OpenApiDescription::openapi();
    let components = openapi.components.get_or_insert_default();
    components.schemas.extend(schemas);
    components.add_security_scheme("token", SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer)));
    openapi.security = Some(vec![SecurityRequirement::new("token", Vec::<String>::new())]);

    let text = serde_json::to_string(&openapi).expect("plain data always encodes");
    let mut description: Value = serde_json::from_str(&text).expect("the description was just encoded");
    description["paths"] = paths;
    for (name, schema) in serde_json::from_str::<Map<_, _>>(DOCUMENTS).expect("a test reads the file") {
        description["components"]["schemas"][name] = schema;
    }

    // A request's `ChangeMethod` must not have unknown members. The Rust type cannot declare that, because clients also
    // parse responses with it.
    description["components"]["schemas"]["ChangeMethod"]["additionalProperties"] = false.into();
    // A definition has further members, which depend on its kind.
    description["components"]["schemas"]["Definition"]["additionalProperties"] = true.into();

    normalise(&mut description);
    description
}

/// Returns the operation that `utoipa::path` has generated, and adds its referenced schemas to `schemas`.
pub(crate) fn operation_of<P: utoipa::Path + Tags<'static> + SchemaReferences>(schemas: &mut Schemas) -> Operation {
    P::schemas(schemas);
    let mut operation = P::operation();
    operation.tags = Some(P::tags().into_iter().map(str::to_owned).collect());
    operation
}

/// Adds the parameters, errors and security requirement that follow from a route's path, scope and idempotency.
fn complete(operation: &mut Operation, route: &Route, path: &str) {
    let part = path.strip_prefix("/api/v1/twins/{id}").map(|rest| rest.split('/').nth(1));
    let is_read = route.method == Method::GET;
    let reads_twin = is_read && matches!(part, Some(None | Some("tags" | "desired" | "reported")));
    let shared = shared_parameters(path, reads_twin || route.has(RouteTrait::Conditional), is_read);
    operation.parameters.get_or_insert_default().extend(shared.into_iter().map(RefOr::T));
    if let Idempotency::Keyed(effect) = route.idempotency {
        describe_key(operation, effect);
    }
    if !route.loses.is_empty() {
        describe_losses(operation, route.loses);
    }
    add_problems(operation, path, route);
    if let Some(scope) = route.scope.of_token() {
        operation.security = Some(vec![SecurityRequirement::new("token", [scope.as_str()])]);
    }
}

fn describe_losses(operation: &mut Operation, kinds: &[LossKind]) {
    let names = kinds.iter().map(|kind| kind.name()).collect::<Vec<_>>().join("|");
    let what =
        "The losses to accept, separated by commas. Without consent, a write that loses something changes nothing";
    let discard = text_parameter("discard", ParameterIn::Query, what, (0, 64, &format!("^(({names})(,({names}))*)?$")));
    operation.parameters.get_or_insert_default().push(RefOr::T(discard));

    let conflict =
        || RefOr::T(ResponseBuilder::new().description("The write would lose something (`loses-KIND`)").build());
    operation.responses.responses.entry("409".to_owned()).or_insert_with(conflict);
}

fn shared_parameters(path: &str, conditional: bool, is_read: bool) -> Vec<Parameter> {
    let mut parameters = Vec::new();
    if path.starts_with("/api/v1/twins/{id}") {
        let ids = r"^(?!\.{1,2}$)[A-Za-z0-9\-._%#*?!(),:;=@$'+]+$";
        parameters.push(text_parameter("id", ParameterIn::Path, "The twin's id, percent-encoded", (1, 128, ids)));
    }
    if path.starts_with("/api/v1/sites/{id}") {
        let ids = r"^(?!\.{1,2}$)[A-Za-z0-9._-]+$";
        parameters.push(text_parameter("id", ParameterIn::Path, "The site's id", (1, 64, ids)));
    }

    if path.ends_with("/{pointer}") {
        let what = "The remainder of a JSON pointer (RFC 6901): keys separated by slashes, optionally percent-encoded. Within a key, \
                    `~1` stands for a slash and `~0` for a tilde";
        let keys = r"^([^\u0000-\u001f\u007f-\u009f.$ ~]|~[01])*$";
        parameters.push(text_parameter("pointer", ParameterIn::Path, what, (0, POINTER_CHARACTERS_MAX, keys)));
    }

    if conditional {
        // The pattern's last alternative matches a twin's `etag` member, which a client may send back without quotes.
        let any_or_tags = r#"^(\*|(W/)?"[!#-~]*"(, *(W/)?"[!#-~]*")*|[!#-)+\--~]+)$"#;
        let (matching, none, none_pattern) = if is_read {
            // A read accepts any `If-None-Match` value: anything other than the current etag simply does not match.
            (
                "A list of etags. The response is 412 unless one of them is current",
                "A list of etags. The response is 304 if one of them is current",
                "^[!-~]([ -~]*[!-~])?$",
            )
        } else {
            (
                "A list of etags, or `*` for any. The response is 412 unless one of them is current",
                "Only `*`. The response is 412 if the target exists",
                r"^\*$",
            )
        };
        let bounds = |pattern| (1, UNBOUNDED, pattern);
        parameters.push(text_parameter("If-Match", ParameterIn::Header, matching, bounds(any_or_tags)));
        parameters.push(text_parameter("If-None-Match", ParameterIn::Header, none, bounds(none_pattern)));
    }

    parameters
}

/// Maximum length of a JSON pointer according to the OpenAPI description. The server may accept longer pointers.
const POINTER_CHARACTERS_MAX: usize = 4096;
/// Placeholder for the maximum length of a parameter that has no limit other than the size of the request's headers.
const UNBOUNDED: usize = usize::MAX;

pub(crate) fn text_parameter(
    name: &str,
    place: ParameterIn,
    description: &str,
    (length_min, length_max, pattern): (usize, usize, &str),
) -> Parameter {
    let required = if place == ParameterIn::Path { Required::True } else { Required::False };
    let schema = ObjectBuilder::new()
        .schema_type(SchemaType::Type(Type::String))
        .min_length(Some(length_min))
        .max_length((length_max != UNBOUNDED).then_some(length_max))
        .pattern(Some(pattern));
    ParameterBuilder::new()
        .name(name)
        .parameter_in(place)
        .required(required)
        .description(Some(description))
        .schema(Some(schema.build()))
        .build()
}

/// Adds the error responses that any operation may return, and sets the body of every error response to the problem
/// schema.
fn add_problems(operation: &mut Operation, path: &str, route: &Route) {
    let mut errors = vec![
        ("400", "Malformed path, query, header or body"),
        ("405", "Method not allowed; the Allow header lists the supported methods"),
    ];
    if path.starts_with("/api/v1") {
        errors.extend([
            ("401", "The token is missing, invalid or expired"),
            ("403", "The token's scope is insufficient, or a site token was used for a request beyond its site"),
            ("429", "The node is busy; retry after the time in Retry-After"),
            ("503", "There is no active node, or it is unreachable; retry after the time in Retry-After"),
        ]);
    }
    if operation.request_body.is_some() {
        errors.extend([
            ("408", "Timed out reading the request body"),
            ("413", "The body or a twin section exceeds its size limit"),
            ("415", "Unsupported content type"),
            ("422", "The body violates a rule for twin documents, such as a limit on key names, nesting or values"),
        ]);
    }
    if path.ends_with("/{pointer}") && operation.request_body.is_none() {
        errors.push(("422", "The JSON pointer has an invalid key, or is nested too deeply"));
    }
    if route.has(RouteTrait::Conditional) {
        errors.push(("412", "The condition in If-Match or If-None-Match does not hold"));
    }
    if route.method != Method::GET && path.starts_with("/api/v1") {
        errors.push(("504", "The connection to the active node was lost after the request was forwarded, so the outcome is unknown. A write of up to 64 KiB with an Idempotency-Key has already been retried"));
    }

    let responses = &mut operation.responses.responses;
    for (status, description) in errors {
        let new = || RefOr::T(ResponseBuilder::new().description(description).build());
        responses.entry(status.to_owned()).or_insert_with(new);
    }

    for (status, response) in responses.iter_mut() {
        if let RefOr::T(response) = response
            && status.as_str() >= "400"
        {
            carry_problem(response);
        }
    }
}

fn carry_problem(response: &mut Response) {
    let content = ContentBuilder::new().schema(Some(Ref::from_schema_name("Problem"))).build();
    response.content.insert(PROBLEM_JSON.to_owned(), content.into());
}
