//! `/api/v1/rules`, `/filters`, `/series`, `/sinks`, `/behaviours`, `/templates`, `/roles`, `/policies` and `/sign-in`,
//! which share their handlers.

use std::collections::BTreeMap;

use actix_web::http::header::{ETag, EntityTag};
use actix_web::http::{Method, StatusCode};
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_api::automation as api;
use twin_automation::{DefinitionKind, StoredDefinition};
use twin_automation_engine::{CellStatus, Destination, EditTerms, PutOutcome};
use twin_core::availability::clipped;
use twin_core::ids::DefinitionName;
use twin_core::loss::LossKind;
use twin_core::time_text::rfc3339;
use twin_core::value::Value;
use twin_notification::Notification;
use twin_people::SignIn;
use utoipa::ToSchema;

use super::losses::{Checked, LossCheck, losses_of};
use super::warnings::warnings;
use crate::RestState;
use crate::declaration::{Route, Scope, routes};
use crate::limits::{EDIT_ATTEMPTS_MAX, FOLDER_NAME_BYTES_MAX};
use crate::request::body::{AcceptedContentType, bodiless, read_json};
use crate::request::conditional::precondition;
use crate::request::consent::consent;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::{collection, definition_name};
use crate::routing::guard::{audit_detail, audit_former};

routes! {
    GET "/{kinds}" => list {
        scope: Read, cell: First, site_tokens: Refused, idempotency: Ignored,
        variants: each_kind,
        openapi(
            tag = "automation", operation_id = "list{Kinds}", summary = "Lists the {kinds}",
            responses((status = 200, description = "The {kinds}", body = DefinitionsBody<'_>)),
        )
    }

    GET "/{kinds}/{name}" => get {
        scope: Read, cell: First, site_tokens: Refused, idempotency: Ignored,
        variants: each_kind,
        openapi(
            tag = "automation", operation_id = "get{Kind}", summary = "Reads a {kind}",
            responses((status = 200, description = "The {kind}", body = DefinitionBody<'_>), (status = 404, description = "{Kind} not found")),
        )
    }

    PUT "/{kinds}/{name}" => put {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("storing a definition (the request is safe to retry)"),
        parameters: ["folder"],
        traits: [Conditional],
        variants: each_kind,
        openapi(
            tag = "automation", operation_id = "put{Kind}", summary = "Creates or replaces a {kind}",
            description = "The definition is in effect on all reachable cells (Raft groups) when the response arrives. Repeating the request changes nothing.",
            request_body(content = ref("#/components/schemas/{Kind}Input"), content_type = "application/json"),
            responses(
                (status = 200, description = "Replaced", body = DefinitionBody<'_>),
                (status = 201, description = "Created", body = DefinitionBody<'_>),
            ),
        )
    }

    DELETE "/{kinds}/{name}" => delete {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Refused("deleting a definition"),
        traits: [Conditional],
        variants: each_kind,
        openapi(
            tag = "automation", operation_id = "delete{Kind}", summary = "Deletes a {kind}",
            responses(
                (status = 204, description = "Deleted"),
                (status = 404, description = "{Kind} not found"),
            ),
        )
    }

    GET "/sign-in" => get {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "access", operation_id = "getSignIn", summary = "Reads how people sign in, and checks the identity provider",
            responses((status = 200, description = "The settings", body = DefinitionBody<'_>), (status = 404, description = "Sign-in is not set up")),
        )
    }

    PUT "/sign-in" => put {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Refused("storing a definition (the request is safe to retry)"),
        parameters: ["folder"],
        traits: [Conditional],
        openapi(
            tag = "access", operation_id = "putSignIn", summary = "Sets how people sign in",
            request_body(content = ref("#/components/schemas/SignInInput"), content_type = "application/json"),
            responses(
                (status = 200, description = "Replaced", body = DefinitionBody<'_>),
                (status = 201, description = "Created", body = DefinitionBody<'_>),
            ),
        )
    }

    DELETE "/sign-in" => delete {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Refused("deleting a definition"),
        traits: [Conditional],
        openapi(
            tag = "access", operation_id = "deleteSignIn", summary = "Turns sign-in off. People's sessions stop working",
            responses((status = 204, description = "Deleted"), (status = 404, description = "Sign-in is not set up")),
        )
    }
}

/// Expands the template into one route for each kind of definition. Reading sinks, roles and policies needs scope
/// `operate`, because they contain addresses.
fn each_kind(template: Route) -> Vec<Route> {
    let of = |(kind, kinds)| {
        let mut route = template.variant(&[("kind", kind), ("kinds", kinds)]);
        if let Some((_, kind)) = COLLECTIONS.into_iter().find(|(name, _)| *name == kinds && !route.method.is_safe()) {
            route.loses = losses_of(kind);
            // Only a sink's deletion discards its queue.
            if route.method == Method::PUT {
                route.loses = route.loses.strip_suffix(&[LossKind::Queues]).unwrap_or(route.loses);
            }
        }
        route
    };
    let open = [
        ("rule", "rules"),
        ("filter", "filters"),
        ("series", "series"),
        ("behaviour", "behaviours"),
        ("template", "templates"),
    ]
    .map(of);
    let closed = [("sink", "sinks"), ("role", "roles"), ("policy", "policies")].map(of);
    open.into_iter().chain(closed.map(|route| Route { scope: Scope::Operate, ..route })).collect()
}

/// The path segment of each kind of definition.
pub(super) const COLLECTIONS: [(&str, DefinitionKind); 9] = [
    ("templates", DefinitionKind::Template),
    ("rules", DefinitionKind::Rule),
    ("filters", DefinitionKind::Filter),
    ("series", DefinitionKind::Series),
    ("sinks", DefinitionKind::Sink),
    ("behaviours", DefinitionKind::Behaviour),
    ("roles", DefinitionKind::Role),
    ("policies", DefinitionKind::Policy),
    ("sign-in", DefinitionKind::SignIn),
];

/// Members that a GET response adds to a definition. A PUT ignores them, so that a client can read a definition, edit
/// it and write it back.
const READ_ONLY: [&str; 6] = ["name", "revision", "cells", "endpoint", "paused", "warnings"];

/// A definition and its current state. Includes the members of the PUT request that stored it, except `url`, secrets
/// and code.
#[derive(Serialize, ToSchema)]
#[schema(as = Definition)]
pub(crate) struct DefinitionBody<'a> {
    /// The definition's name.
    name: &'a str,
    #[serde(flatten)]
    #[schema(ignore, value_type = Object)]
    members: &'a Value,
    /// The revision at which the definition was last edited, from a counter shared by all definitions.
    revision: u64,
    /// The scheme, host and port of a sink's URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    endpoint: Option<&'a str>,
    /// For a paused sink: the reason for the pause. A paused sink keeps queueing its items.
    #[serde(skip_serializing_if = "Option::is_none")]
    paused: Option<&'a str>,
    /// The key that signs a webhook's requests. Returned only by the PUT that generated it.
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<&'a str>,
    /// Likely mistakes, such as a role that matches no site. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    warnings: Vec<String>,
    /// The definition's state in each cell, keyed by cell name.
    cells: BTreeMap<&'a str, MaybeCellBody>,
}

/// The state of a definition in one cell; null if the cell did not respond.
#[derive(Serialize, ToSchema)]
#[schema(as = DefinitionInCellOrNull)]
struct MaybeCellBody(Option<api::DefinitionInCell>);

/// All definitions of one kind.
#[derive(Serialize, ToSchema)]
#[schema(as = Definitions)]
pub(crate) struct DefinitionsBody<'a> {
    /// The definitions, ordered by name.
    items: Vec<DefinitionBody<'a>>,
}

impl<'a> DefinitionBody<'a> {
    pub(super) fn new(definition: &'a StoredDefinition, cells: &'a [(String, Option<CellStatus>)]) -> Self {
        let in_cell = |cell: &CellStatus| status_in_cell(definition, cell);
        Self {
            name: definition.name.as_str(),
            members: &definition.body,
            revision: definition.revision,
            endpoint: definition.target.as_ref().map(|target| target.endpoint.as_str()),
            paused: definition.paused.as_deref(),
            secret: None,
            warnings: Vec::new(),
            cells: cells
                .iter()
                .map(|(name, status)| (name.as_str(), MaybeCellBody(status.as_ref().map(in_cell))))
                .collect(),
        }
    }

    /// Builds the response, with the revision as its ETag.
    fn respond(&self, status: StatusCode) -> HttpResponse {
        let etag = ETag(EntityTag::new_strong(self.revision.to_string()));
        HttpResponse::build(status).insert_header(etag).json(self)
    }
}

fn status_in_cell(definition: &StoredDefinition, cell: &CellStatus) -> api::DefinitionInCell {
    let sink = cell.sinks.iter().find(|sink| definition.kind == DefinitionKind::Sink && sink.name == definition.name);
    let queue = sink.map(|sink| api::SinkQueue {
        items: sink.queued_items,
        bytes: sink.queued_bytes,
        dropped: sink.dropped_items,
        error: sink.failure.as_ref().map(|(error, _)| error.clone()),
        failing_since: sink.failure.as_ref().map(|(_, since)| rfc3339(*since)),
        drops: sink.drops.as_ref().map(|drops| api::SinkDrops {
            total: drops.total,
            last_at: rfc3339(drops.last_at),
            reason: drops.reason.clone(),
        }),
    });

    let undelivered = cell.undelivered.iter().flatten().find(|steps| steps.policy == definition.number);
    let undelivered = undelivered.map(|steps| api::UndeliveredSteps {
        steps: steps.steps,
        oldest: steps.oldest.clone(),
        oldest_seconds: steps.oldest_ms / 1000,
    });

    let audit = cell.audit.as_ref().filter(|audit| definition.has_watch() && audit.revision >= definition.revision);
    let watched_twins = audit.map(|audit| audit.watched_twins.get(&definition.name).copied().unwrap_or(0));

    api::DefinitionInCell {
        revision: cell.revision,
        sites_to_sweep: cell.sites_to_sweep,
        queue,
        undelivered,
        watched_twins,
    }
}

fn kind(request: &HttpRequest) -> Result<DefinitionKind, HttpProblem> {
    let collection = collection(request)?;
    let found = COLLECTIONS.into_iter().find(|(name, _)| *name == collection);
    found
        .map(|(_, kind)| kind)
        .ok_or_else(|| HttpProblem::internal(format!("internal error: unknown resource type {collection}")))
}

fn kind_and_name(request: &HttpRequest) -> Result<(DefinitionKind, DefinitionName), HttpProblem> {
    let kind = kind(request)?;
    Ok((kind, if kind == DefinitionKind::SignIn { SignIn::definition_name() } else { definition_name(request)? }))
}

pub(super) fn not_found(kind: DefinitionKind, name: &DefinitionName) -> HttpProblem {
    HttpProblem::new(StatusCode::NOT_FOUND, "definition-not-found", format!("{kind} {name} not found"))
}

/// Reads a definition from the request body, without its read-only members.
pub(super) async fn read_definition(request: &HttpRequest, payload: Payload) -> Result<Value, HttpProblem> {
    let mut body = read_json(request, payload, AcceptedContentType::Json).await?.value;
    if let Value::Object(members) = &mut body {
        members.retain(|name, _| !READ_ONLY.contains(&&**name));
    }
    Ok(body)
}

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let kind = kind(&request)?;
    let automation = rest.cluster.automation().of_all_sites()?;
    let mut definitions = automation.definitions().await?.all;
    definitions.retain(|definition| definition.kind == kind);
    let cells = if definitions.is_empty() { Vec::new() } else { automation.status().await? };
    let mut items = Vec::new();
    for definition in &definitions {
        items.push(DefinitionBody {
            warnings: warnings(&rest, definition, &cells).await?,
            ..DefinitionBody::new(definition, &cells)
        });
    }
    json(StatusCode::OK, &DefinitionsBody { items })
}

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let (kind, name) = kind_and_name(&request)?;
    let automation = rest.cluster.automation().of_all_sites()?;
    let definitions = automation.definitions().await?;
    let definition = definitions.get(kind, &name).ok_or_else(|| not_found(kind, &name))?;
    let cells = automation.status().await?;
    let warnings = warnings(&rest, definition, &cells).await?;
    Ok(DefinitionBody { warnings, ..DefinitionBody::new(definition, &cells) }.respond(StatusCode::OK))
}

/// Validates a definition and stores it.
pub(super) async fn store(
    rest: &RestState,
    (kind, name): (DefinitionKind, &DefinitionName),
    body: Value,
    destination: Destination<'_>,
) -> Result<PutOutcome, HttpProblem> {
    let automation = rest.cluster.automation().of_all_sites()?;
    Ok(match kind {
        DefinitionKind::Behaviour => super::behaviours::put(&automation, name, body, destination).await?,
        DefinitionKind::Role => rest.cluster.people()?.put_role(name, body, destination).await?,
        DefinitionKind::SignIn => rest.cluster.people()?.put_sign_in(body, destination).await?,
        DefinitionKind::Policy => {
            rest.cluster.cell()?.feature::<Notification>().put_policy(name, body, destination).await?
        }
        kind => automation.put(kind, name, body, destination).await?,
    })
}

/// Checks an edit for losses, and commits it. Without a `body`, the edit is a deletion. Returns the check, the result
/// of `commit`, and the check's warnings.
async fn edit<'a, T>(
    request: &HttpRequest,
    rest: &'a RestState,
    body: Option<&Value>,
    commit: impl AsyncFn(EditTerms) -> Result<T, HttpProblem>,
) -> Result<(LossCheck<'a>, T, Vec<String>), HttpProblem> {
    let (kind, name) = kind_and_name(request)?;
    let folder = QueryParameters::of(request)?.get("folder").map(|folder| clipped(folder, FOLDER_NAME_BYTES_MAX));
    let discards_coverage = consent(request).allows(LossKind::Coverage);
    let terms = EditTerms { precondition: precondition(request)?, checked_at: None, discards_coverage, folder };

    let mut attempts = 0;
    loop {
        let check = LossCheck::begin(rest, request).await?;
        let mut draft = check.stored.clone();
        match body {
            None if draft.get(kind, &name).is_none() => return Err(not_found(kind, &name)),
            _ if losses_of(kind).is_empty() => {}
            Some(body) => {
                drop(Box::pin(store(rest, (kind, &name), body.clone(), Destination::Draft(&mut draft))).await?);
            }
            None => draft.check_removal(kind, &name).map(|()| _ = draft.remove(kind, &name))?,
        }
        terms.check(&check.stored, kind, &name)?;
        let Checked { revision, warnings } = Box::pin(check.edit((kind, &name), draft)).await?;

        attempts += 1;
        match Box::pin(commit(EditTerms { checked_at: revision, ..terms.clone() })).await {
            // Another edit has come between the check and the commit.
            Err(problem) if problem.code() == "busy" && revision.is_some() && attempts < EDIT_ATTEMPTS_MAX => {}
            result => return Ok((check, result?, warnings)),
        }
    }
}

async fn put(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let (kind, name) = kind_and_name(&request)?;
    let body = read_definition(&request, payload).await?;
    let commit = async |terms| store(&rest, (kind, &name), body.clone(), Destination::Registry(terms)).await;
    let (check, outcome, mut effects) = Box::pin(edit(&request, &rest, Some(&body), commit)).await?;
    if let Some(former) = check.stored.get(kind, &name).filter(|former| former.revision != outcome.definition.revision)
    {
        audit_former(&request, &former.body);
    }

    // Ignore failures of the next two calls: the definition is already stored, and the caller must receive its secret.
    let cells = rest.cluster.automation().of_all_sites()?.status().await.unwrap_or_default();
    let mut warnings = warnings(&rest, &outcome.definition, &[]).await.unwrap_or_default();
    effects.retain(|effect| !warnings.iter().any(|known| effect.ends_with(known)));
    warnings.extend(effects);

    let body = DefinitionBody {
        secret: outcome.new_secret.as_deref(),
        warnings,
        ..DefinitionBody::new(&outcome.definition, &cells)
    };
    let to = body.endpoint.map_or_default(|endpoint| format!(", to {endpoint}"));
    audit_detail(&request, format!("revision {}{to}", body.revision));
    Ok(check.continue_plan(body.respond(if outcome.is_created { StatusCode::CREATED } else { StatusCode::OK })))
}

async fn delete(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let (kind, name) = kind_and_name(&request)?;
    bodiless(payload, "deleting a definition").await?;
    let automation = rest.cluster.automation().of_all_sites()?;
    let commit = async |terms| Ok(automation.remove(kind, &name, terms).await?);
    let (check, existed, _) = Box::pin(edit(&request, &rest, None, commit)).await?;
    if !existed {
        return Err(not_found(kind, &name));
    }

    check.stored.get(kind, &name).into_iter().for_each(|former| audit_former(&request, &former.body));
    Ok(check.continue_plan(HttpResponse::NoContent().finish()))
}
