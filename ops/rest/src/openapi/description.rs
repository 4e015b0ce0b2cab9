//! `/openapi.json`, made from the code, and `/docs`, a page to try it.

use std::sync::{Arc, LazyLock};

use actix_web::http::{Method, StatusCode, header};
use actix_web::{HttpRequest, HttpResponse};
use utoipa::openapi::content::ContentBuilder;
use utoipa::openapi::path::{Operation, Parameter, ParameterBuilder, ParameterIn, PathItem};
use utoipa::openapi::schema::{ObjectBuilder, SchemaType, Type};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityScheme};
use utoipa::openapi::server::Server;
use utoipa::openapi::{Ref, RefOr, Required, Response, ResponseBuilder};
use utoipa::{Modify, OpenApi};
use utoipa_swagger_ui::Config;

use super::idempotency::AddIdempotencyKeys;
use super::section_schema::{SECTION_INPUT, SectionInput, ValueInput};
use crate::request::body::JSON;
use crate::request::document;
use crate::request::problem::{HttpProblem, PROBLEM_JSON, ProblemBody};
use crate::request::query::QueryParameters;
use crate::request::segments::percent_decode;
use crate::routes::access::audit;
use crate::routes::access::tokens;
use crate::routes::automation;
use crate::routes::automation::AddAutomationPaths;
use crate::routes::bulk::batch;
use crate::routes::bulk::exports;
use crate::routes::changes::{control as changes, list as change_list};
use crate::routes::cluster::backup;
use crate::routes::cluster::cells;
use crate::routes::cluster::certificates;
use crate::routes::cluster::nodes;
use crate::routes::console::codes;
use crate::routes::console::sessions;
use crate::routes::content;
use crate::routes::content::delivery;
use crate::routes::monitoring::health;
use crate::routes::monitoring::metrics;
use crate::routes::sites::aws_things;
use crate::routes::sites::device_keys;
use crate::routes::sites::devices;
use crate::routes::sites::gateways;
use crate::routes::sites::list;
use crate::routes::sites::mqtt_devices;
use crate::routes::sites::settings;
use crate::routes::sites::summary;
use crate::routes::twins::alarms;
use crate::routes::twins::delta;
use crate::routes::twins::documents;
use crate::routes::twins::events;
use crate::routes::twins::history;
use crate::routes::twins::methods;
use crate::routes::twins::queries;
use crate::routes::twins::sections;
use crate::routes::twins::wait::AddWaitParameters;
use crate::routing::routes;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Twinmesh admin REST API",
        description = "Read and update device twins. Every route under /api/v1 requires an admin token with one of these scopes: `read`, \
                       `steer` (update twins and call devices; includes `read`) or `operate` (administration; includes both). Errors are \
                       RFC 9457 problem details with a stable `code`."
    ),
    paths(
        documents::list, documents::get, documents::put, documents::patch, documents::delete, queries::query, batch::update, batch::get, batch::import,
        exports::get, sections::get, sections::put, sections::patch, sections::delete, delta::get, alarms::get, methods::call, events::all,
        crate::routes::sites::place::explain,
        history::get,
        content::rows::list, content::rows::status, content::rows::delete, content::upload::put, content::upload::sign,
        content::download::get, content::download::get_named, content::download::stored,
        crate::routes::twins::transactions::post,
        crate::routes::twins::swaps::handlers::replace, crate::routes::twins::swaps::handlers::relocate,
        events::of_twin, list::list, summary::get, settings::delete, settings::get, settings::put, gateways::delete, gateways::end_old_key,
        gateways::post, gateways::rotate, devices::list, devices::post, mqtt_devices::post, device_keys::rotate, aws_things::post,
        aws_things::revoke, cells::list, cells::post, cells::recover, cells::remove, nodes::drain, nodes::invite, nodes::list, nodes::prefer, nodes::remove, nodes::resume,
        crate::routes::cluster::round_trips::list,
        crate::routes::fleet::enrolment::invite, crate::routes::fleet::enrolment::waiting, crate::routes::fleet::enrolment::accept,
        crate::routes::fleet::tunnels::open, crate::routes::fleet::tunnels::use_tunnel,
        tokens::delete, tokens::list, tokens::post, tokens::shown, codes::invite, audit::list, certificates::reload, backup::post,
        sessions::sign_in, sessions::sign_out,
        changes::list, changes::post, changes::get, change_list::put, changes::pause, changes::resume, changes::approve, changes::cancel, changes::revert,
        crate::routes::changes::preview::post,
        crate::routes::changes::list_file::put,
        crate::routes::changes::list_file::preview,
        delivery::get, delivery::put_rate,
        automation::edits::list, automation::edits::policy, automation::edits::patch_policy,
        automation::alarms::list, automation::alarms::act, automation::definitions::list, automation::definitions::get,
        automation::definitions::put, automation::definitions::delete, automation::rule_test::post, automation::sinks::test,
        automation::sinks::resume, automation::sinks::hosts, automation::reminders::list, automation::reminders::get,
        automation::reminders::put, automation::reminders::delete, automation::series::list, automation::series::get,
        automation::behaviours::roll_back, automation::behaviours::logs, automation::behaviours::of_twin,
        automation::behaviours::dry_run, automation::behaviours::send,
        gateways::patch, health::healthz, health::readyz, metrics::metrics, get,
    ),
    components(schemas(ProblemBody<'_>, events::EventBody<'_>, events::GatewayBody<'_>, document::ConvergenceBody, SectionInput, ValueInput)),
    modifiers(&AddSectionPaths, &AddAutomationPaths, &AddSharedParameters, &AddIdempotencyKeys, &AddWaitParameters, &AddProblemResponses, &AddBearerToken, &AddRequiredScopes),
)]
struct OpenApiDescription;

static DOCUMENT: LazyLock<String> = LazyLock::new(|| serde_json::to_string(&description()).unwrap_or_default());

/// The name of [`DOCS_DOCUMENT`] under `/docs/`.
const DOCS_DOCUMENT_FILE: &str = "openapi.json";

/// The description for the page at `/docs/`. Its server is relative, so that the page's requests keep a reverse proxy's path prefix.
/// `/openapi.json` names no server, so a saved copy can be used with any base URL.
static DOCS_DOCUMENT: LazyLock<String> = LazyLock::new(|| {
    let mut description = description();
    description.servers = Some(vec![Server::new("..")]);
    serde_json::to_string(&description).unwrap_or_default()
});

/// The OpenAPI description that `/openapi.json` serves, for tools that need it without a running node.
pub fn openapi_json() -> String {
    DOCUMENT.clone()
}

/// The description of this REST.
pub(crate) fn description() -> utoipa::openapi::OpenApi {
    OpenApiDescription::openapi()
}

#[utoipa::path(
    get, path = "/openapi.json", tag = "health", operation_id = "openapi", summary = "Returns this OpenAPI description",
    responses((status = 200, description = "OpenAPI 3.1", body = serde_json::Value)), security(()),
)]
pub(crate) async fn get(request: HttpRequest) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    Ok(HttpResponse::Ok().content_type(JSON).body(DOCUMENT.as_str()))
}

/// Adds the slash that the page's relative addresses need. The location is relative too, to keep a reverse proxy's path prefix.
pub(crate) async fn docs_root() -> HttpResponse {
    HttpResponse::PermanentRedirect().insert_header((header::LOCATION, "docs/")).finish()
}

/// Content policy of the vendored page, whose scripts write styles into elements.
const DOCS_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; connect-src 'self'; img-src 'self' data:; \
                           base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// A file of the vendored page.
pub(crate) async fn docs(request: HttpRequest) -> Result<HttpResponse, HttpProblem> {
    let file = percent_decode(request.uri().path().trim_start_matches("/docs/"))?;
    if file == DOCS_DOCUMENT_FILE {
        return Ok(HttpResponse::Ok().content_type(JSON).body(DOCS_DOCUMENT.as_str()));
    }
    // By default the page loads a badge from an online validator, which the content policy blocks.
    let config = Arc::new(Config::new([DOCS_DOCUMENT_FILE]).validator_url("none"));
    match utoipa_swagger_ui::serve(&file, config) {
        Ok(Some(file)) => Ok(HttpResponse::Ok()
            .insert_header((header::CONTENT_SECURITY_POLICY, DOCS_POLICY))
            .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
            .content_type(file.content_type)
            .body(file.bytes.into_owned())),
        Ok(None) => Err(HttpProblem::new(
            StatusCode::NOT_FOUND,
            "route-not-found",
            format!("file {file:?} not found in the API documentation"),
        )),
        Err(error) => Err(HttpProblem::internal(format!("failed to serve the API documentation: {error}"))),
    }
}

pub(crate) fn operations(item: &mut PathItem) -> Vec<&mut Operation> {
    [&mut item.get, &mut item.put, &mut item.post, &mut item.patch, &mut item.delete].into_iter().flatten().collect()
}

/// The sections share their handlers, but each has its own paths: OpenAPI has no parameter that spans segments, and a
/// `{section}` would also match `delta`.
struct AddSectionPaths;

impl Modify for AddSectionPaths {
    fn modify(&self, openapi: &mut utoipa::openapi::OpenApi) {
        let Some(template) = openapi.paths.paths.remove("/api/v1/twins/{id}/{section}") else { return };
        for (section, name) in [("tags", "Tags"), ("desired", "Desired"), ("reported", "Reported")] {
            for (suffix, property) in [("", ""), ("/{pointer}", "Property")] {
                let mut item = template.clone();
                if section == "reported" {
                    (item.put, item.patch, item.delete) = (None, None, None);
                }
                for operation in operations(&mut item) {
                    if suffix.is_empty() {
                        takes_section(operation);
                    }
                    operation.operation_id =
                        operation.operation_id.take().map(|verb| format!("{verb}{name}{property}"));
                }
                openapi.paths.paths.insert(format!("/api/v1/twins/{{id}}/{section}{suffix}"), item);
            }
        }
    }
}

/// A whole section is an object; a property in it may be any value.
fn takes_section(operation: &mut Operation) {
    let Some(RefOr::T(body)) = &mut operation.request_body else { return };
    for content in body.content.values_mut() {
        if let RefOr::T(content) = content {
            content.schema = Some(Ref::from_schema_name(SECTION_INPUT).into());
        }
    }
}

/// Parameters that many operations share.
struct AddSharedParameters;

impl Modify for AddSharedParameters {
    fn modify(&self, openapi: &mut utoipa::openapi::OpenApi) {
        for (path, item) in &mut openapi.paths.paths {
            let part = path.strip_prefix("/api/v1/twins/{id}").map(|rest| rest.split('/').nth(1));
            let conditional = matches!(part, Some(None | Some("tags" | "desired" | "reported")));
            let (reads, mut writes) = (item.get.is_some(), operations(item));
            for (at, operation) in writes.iter_mut().enumerate() {
                let is_read = reads && at == 0;
                let shared = shared_parameters(path, conditional, is_read);
                operation.parameters.get_or_insert_default().extend(shared.into_iter().map(RefOr::T));
            }
        }
    }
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
        // The last alternative is what the body shows as `etag`, sent back as it is.
        let any_or_tags = r#"^(\*|(W/)?"[!#-~]*"(, *(W/)?"[!#-~]*")*|[!#-)+\--~]+)$"#;
        let (matching, none, none_pattern) = if is_read {
            // Whatever else it may be, it is no current etag.
            (
                "A list of etags. The response is 412 unless one of them is current",
                "A list of etags. The response is 304 if one of them is current",
                "^[!-~]([ -~]*[!-~])?$",
            )
        } else {
            (
                "A list of etags, or `*` for any. The response is 412 unless one of them is current",
                "Only `*`. The response is 412 if the twin exists",
                r"^\*$",
            )
        };
        let bounds = |pattern| (1, UNBOUNDED, pattern);
        parameters.push(text_parameter("If-Match", ParameterIn::Header, matching, bounds(any_or_tags)));
        parameters.push(text_parameter("If-None-Match", ParameterIn::Header, none, bounds(none_pattern)));
    }
    parameters
}

/// Longest pointer that is described as possible; more may work.
const POINTER_CHARACTERS_MAX: usize = 4096;
/// A text that only the size of a request's head bounds.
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

/// Every error is a problem body, and some can befall any operation.
struct AddProblemResponses;

impl Modify for AddProblemResponses {
    fn modify(&self, openapi: &mut utoipa::openapi::OpenApi) {
        for (path, item) in &mut openapi.paths.paths {
            let reads = item.get.is_some();
            for (at, operation) in operations(item).into_iter().enumerate() {
                let changes = at > 0 || !reads;
                let mut befall = vec![
                    ("400", "Malformed path, query, header or body"),
                    ("405", "Method not allowed; the Allow header lists the supported methods"),
                ];
                if path.starts_with("/api/v1") {
                    befall.extend([
                        ("401", "The token is missing, invalid or expired"),
                        (
                            "403",
                            "The token's scope is insufficient, or a site token was used for a request beyond its site",
                        ),
                        ("429", "The node is busy; retry after the time in Retry-After"),
                        ("503", "There is no active node, or it is unreachable; retry after the time in Retry-After"),
                    ]);
                }
                if operation.request_body.is_some() {
                    befall.extend([
                        ("408", "Timed out reading the request body"),
                        ("413", "The body or a twin section exceeds its size limit"),
                        ("415", "Unsupported content type"),
                        ("422", "The body violates a rule for twin documents, such as a limit on key names, nesting or values"),
                    ]);
                }
                if path.ends_with("/{pointer}") && operation.request_body.is_none() {
                    befall.push(("422", "The JSON pointer has an invalid key, or is nested too deeply"));
                }
                if changes && path.starts_with("/api/v1") {
                    befall.push(("504", "The connection to the active node was lost after the request was forwarded, so the outcome is unknown. A write of up to 64 KiB with an Idempotency-Key has already been retried"));
                }
                let responses = &mut operation.responses.responses;
                for (status, description) in befall {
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
        }
    }
}

fn carry_problem(response: &mut Response) {
    let content = ContentBuilder::new().schema(Some(Ref::from_schema_name("Problem"))).build();
    response.content.insert(PROBLEM_JSON.to_owned(), content.into());
}

/// The bearer token, needed unless an operation says otherwise.
struct AddBearerToken;

impl Modify for AddBearerToken {
    fn modify(&self, openapi: &mut utoipa::openapi::OpenApi) {
        let scheme = SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer));
        openapi.components.get_or_insert_default().add_security_scheme("token", scheme);
        let required = utoipa::openapi::SecurityRequirement::new("token", Vec::<String>::new());
        openapi.security = Some(vec![required]);
    }
}

/// The scope that each operation needs, as the table of routes has it.
struct AddRequiredScopes;

impl Modify for AddRequiredScopes {
    fn modify(&self, openapi: &mut utoipa::openapi::OpenApi) {
        let endpoints = routes::api();
        for (path, item) in &mut openapi.paths.paths {
            let methods = [
                (Method::GET, &mut item.get),
                (Method::PUT, &mut item.put),
                (Method::POST, &mut item.post),
                (Method::PATCH, &mut item.patch),
                (Method::DELETE, &mut item.delete),
            ];
            for (method, operation) in methods {
                if let (Some(operation), Some(scope)) = (operation, routes::scope_of(&endpoints, path, &method)) {
                    let needs = utoipa::openapi::SecurityRequirement::new("token", [scope.as_str()]);
                    operation.security = Some(vec![needs]);
                }
            }
        }
    }
}
