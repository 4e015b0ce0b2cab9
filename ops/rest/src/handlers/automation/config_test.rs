//! `/api/v1/config:test`: the dry run behind `twinctl config apply`.

use std::collections::BTreeSet;

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::automation::{ConfigTest, TestedItem};
use twin_automation::{Body, DefinitionKind, DefinitionSet, Definitions, StoredDefinition, beyond, invalid};
use twin_automation_engine::{CalendarChange, Destination, ProfileChange};
use twin_core::ids::{DefinitionName, GatewayId, SiteId};
use twin_core::numbers::WallTime;
use twin_core::path::Path;
use twin_core::value::Value;
use twin_health::{CoverageDraft, CoveragePreview, Health};
use twin_people::SignIn;
use twin_transports::frames::fleet::check_serial;

use super::definitions::{COLLECTIONS, store};
use super::warnings::{lost_readings, midnight_step_warning};
use crate::RestState;
use crate::declaration::routes;
use crate::handlers::sites::settings::title;
use crate::limits::CONFIG_DEFINITIONS_MAX;
use crate::request::body::{AcceptedContentType, members, read_json};
use crate::request::document::{json, json_value};
use crate::request::problem::HttpProblem;
use crate::request::segments::{parse_gateway, parse_site};
use crate::request::typed::decode_member;

routes! {
    POST "/config:test" => post {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Ignored,
        traits: [Query],
        openapi(
            tag = "automation", operation_id = "testConfig", summary = "Validates definitions and sites together, and stores nothing",
            request_body(content = ref("#/components/schemas/ConfigInput"), content_type = "application/json"),
            responses((status = 200, description = "A result for each item, also for an invalid one", body = ConfigTest)),
        )
    }
}

async fn post(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let given = read_json(&request, payload, AcceptedContentType::Json).await?.value;
    let body = Body::new(&given, Path::root(), "a configuration", &["definitions", "sites", "prune", "effects"])?;
    let objects = |member| {
        let read = body.read(member, "an array of objects", |value| match value {
            Value::Array(items) if items.iter().all(|item| item.as_object().is_some()) => Some(&items[..]),
            _ => None,
        });
        read.map(Option::unwrap_or_default)
    };
    let prunes = body.flag("prune")?;
    let items = objects("definitions")?;
    if items.len() > CONFIG_DEFINITIONS_MAX {
        return Err(beyond(
            "/definitions",
            CONFIG_DEFINITIONS_MAX,
            format!("a test takes at most {CONFIG_DEFINITIONS_MAX} definitions"),
        )
        .into());
    }
    let items =
        items.iter().enumerate().map(|(at, item)| definition(item, body.path("definitions").child(&at.to_string())));
    let items = items.collect::<Result<Vec<_>, _>>()?;
    let sites =
        objects("sites")?.iter().map(|site| test_site(site, rest.clock.wall()).unwrap_or_else(refused)).collect();

    let mut draft = rest.cluster.automation().of_all_sites()?.definitions().await?;
    let before = Definitions::compile(&draft)?;
    let folders = draft.all.iter().filter_map(|stored| {
        let (collection, _) = COLLECTIONS.into_iter().find(|(_, kind)| *kind == stored.kind)?;
        Some((format!("{collection}/{}", stored.name), stored.folder.clone()?))
    });
    let folders = folders.collect();
    let effects =
        body.get("effects").map(|effects| coverage_draft(effects, body.path("effects"), &mut draft)).transpose()?;

    let is_listed = |stored: &StoredDefinition| {
        let is_named = |name: &str| stored.kind == DefinitionKind::SignIn || name == stored.name.as_str();
        items.iter().any(|(kind, name, _)| *kind == stored.kind && is_named(name))
    };
    let mut definitions = Vec::new();
    for (kind, name, body) in &items {
        if *kind == DefinitionKind::Policy && prunes == Some(true) {
            draft.all.retain(|stored| {
                !matches!(stored.kind, DefinitionKind::Role | DefinitionKind::Sink) || is_listed(stored)
            });
        }
        let is_described = body.as_object().is_some_and(|members| members.contains_key("sha256"));
        let tested = if *kind == DefinitionKind::Behaviour && is_described && effects.is_some() {
            add_tested_behaviour(&mut draft, name, body)
        } else {
            test_definition(&rest, &mut draft, *kind, name, body).await
        };
        definitions.push(match tested {
            Err(problem) if problem.status().is_client_error() && problem.status() != StatusCode::TOO_MANY_REQUESTS => {
                refused(problem)
            }
            tested => tested?,
        });
        // Yield between items, because each test compiles all definitions.
        tokio::task::yield_now().await;
    }
    draft.prune(|stored| prunes != Some(true) || is_listed(stored));
    let watch_series = draft
        .all
        .iter()
        .filter(|stored| draft.is_series_of_watch(stored))
        .map(|stored| stored.name.to_string())
        .collect();
    let after = Definitions::compile(&draft)?;
    let mut warnings = lost_readings(&before, &after);
    let loses_readings = !warnings.is_empty();
    let directory = rest.cluster.people()?.directory()?;
    let stored_zones: BTreeSet<&str> =
        directory.sites().iter().map(|(_, profile)| profile.time_zone.as_deref().unwrap_or("UTC")).collect();
    let new_zones: BTreeSet<&str> =
        objects("sites")?.iter().filter_map(|site| site.as_object()?.get("timeZone")?.as_str()).collect();
    warnings.extend(after.kept_series().filter_map(|series| {
        let is_tested = draft.get(DefinitionKind::Series, series.0).is_some_and(is_listed);
        midnight_step_warning(
            series,
            new_zones.iter().chain(stored_zones.iter().filter(|_| is_tested)).copied(),
            rest.clock.wall(),
        )
    }));
    let mut preview = CoveragePreview::default();
    if let Some(effects) = effects.filter(|_| definitions.iter().all(|tested| tested.problem.is_none())) {
        let health = rest.cluster.cell()?.feature::<Health>();
        preview = health.preview(CoverageDraft { definitions: draft, ..effects }).await?;
    }
    warnings.extend(preview.warnings);
    json(
        StatusCode::OK,
        &ConfigTest {
            definitions,
            sites,
            warnings,
            loses_readings,
            loses_coverage: !preview.losses.is_empty() || preview.unchecked.is_some(),
            loses_checked_coverage: Some(!preview.losses.is_empty()),
            watch_series,
            revision: Some(before.revision.max(1)),
            folders,
        },
    )
}

/// Parses the member `effects` into a coverage draft that has no definitions yet. Also removes from `definitions` the
/// entries that `effects.removedDefinitions` lists.
fn coverage_draft(effects: &Value, at: Path, definitions: &mut DefinitionSet) -> Result<CoverageDraft, HttpProblem> {
    let body = Body::new(
        effects,
        at,
        "effects",
        &["siteTags", "removedGateways", "removedDefinitions", "enableCoverage", "twins"],
    )?;
    body.flag("enableCoverage")?;

    let definition = |text: &str| {
        let (collection, name) = text.split_once('/')?;
        Some((COLLECTIONS.into_iter().find(|(own, _)| *own == collection)?.1, name.parse::<DefinitionName>().ok()?))
    };
    for text in body.texts("removedDefinitions")?.into_iter().flatten() {
        let (kind, name) = definition(text).ok_or_else(|| {
            body.invalid("removedDefinitions", "name each definition as COLLECTION/NAME, such as rules/warm")
        })?;
        definitions.check_removal(kind, &name)?;
        definitions.remove(kind, &name);
    }

    let site_tags = body.read("siteTags", "an object with the tags of each site", |sites| {
        sites
            .as_object()?
            .iter()
            .map(|(site, tags)| Some((SiteId::new(site).ok()?, tags.as_object()?.clone())))
            .collect()
    })?;

    let gateway = |text: &str| {
        let (site, name) = text.split_once('/').unwrap_or((text, ""));
        Ok(GatewayId { site: parse_site(site)?, name: parse_gateway(name)? })
    };
    let removed = body.texts("removedGateways")?.into_iter().flatten().map(gateway);
    let twins = body.read("twins", "an object with `tags`, a merge patch for each twin id", |twins| {
        serde_json::from_value(json_value(twins)).ok().filter(|_| twins.as_object().is_some())
    })?;

    Ok(CoverageDraft {
        twins: twins.unwrap_or_default(),
        definitions: DefinitionSet::default(),
        site_tags: site_tags.unwrap_or_default(),
        removed_gateways: removed.collect::<Result<_, HttpProblem>>()?,
        unused: false,
    })
}

/// Adds a behaviour to the draft without testing it, so that it counts against the limits on the whole set of
/// definitions. A behaviour's code alone can fill a request, so the client has already tested it in a separate request.
fn add_tested_behaviour(draft: &mut DefinitionSet, name: &str, body: &Value) -> Result<TestedItem, HttpProblem> {
    draft.put_behaviour(&DefinitionName::new(name).map_err(|error| invalid("", error.to_string()))?, body.clone())?;
    Ok(TestedItem::default())
}

/// Returns the names of the secret members that the request omits, and that the definition inherits from its stored
/// version.
fn kept_secrets(given: &Value, after: &StoredDefinition) -> Vec<String> {
    let Some(target) = &after.target else { return Vec::new() };
    let is_sink = after.kind == DefinitionKind::Sink;
    let token = if is_sink && !after.has_member("tokenUrl") { "token" } else { "clientSecret" };
    let stored = [("url", is_sink), (token, target.token.is_some()), ("clientKey", target.client_key.is_some())];
    let is_given = |member: &str| given.as_object().is_some_and(|members| members.contains_key(member));
    stored
        .into_iter()
        .filter(|(member, is_stored)| *is_stored && !is_given(member))
        .map(|(member, _)| member.to_owned())
        .collect()
}

fn definition(item: &Value, at: Path) -> Result<(DefinitionKind, &str, &Value), HttpProblem> {
    let item = Body::new(item, at, "an item", &["kind", "name", "definition"])?;
    let kind = item.read("kind", "a collection, such as rules", |kind| {
        COLLECTIONS.into_iter().find(|(name, _)| Some(*name) == kind.as_str())
    })?;
    Ok((
        kind.ok_or_else(|| item.missing("kind"))?.1,
        item.text("name")?.ok_or_else(|| item.missing("name"))?,
        item.get("definition").filter(|body| body.as_object().is_some()).ok_or_else(|| item.missing("definition"))?,
    ))
}

fn refused(problem: HttpProblem) -> TestedItem {
    TestedItem {
        problem: Some(problem.detail().to_owned()),
        pointer: problem.pointer().map(str::to_owned),
        ..TestedItem::default()
    }
}

async fn test_definition(
    rest: &RestState,
    draft: &mut DefinitionSet,
    kind: DefinitionKind,
    name: &str,
    body: &Value,
) -> Result<TestedItem, HttpProblem> {
    let name = match kind {
        DefinitionKind::SignIn => SignIn::definition_name(),
        _ => DefinitionName::new(name).map_err(|error| invalid("", error.to_string()))?,
    };
    let before = draft.get(kind, &name).cloned();
    let after = Box::pin(store(rest, (kind, &name), body.clone(), Destination::Draft(draft))).await?.definition;
    let secrets =
        |stored: &StoredDefinition| stored.target.clone().map(|target| (target.url, target.token, target.client_key));
    Ok(TestedItem {
        changes_secrets: before.as_ref().is_some_and(|before| secrets(before) != secrets(&after)),
        kept_secrets: kept_secrets(body, &after),
        before: before.map_or_default(|before| json_value(&before.body)),
        after: json_value(&after.body),
        ..TestedItem::default()
    })
}

fn test_site(site: &Value, now: WallTime) -> Result<TestedItem, HttpProblem> {
    let given =
        members(site.clone(), &["site", "title", "tags", "timeZone", "calendar", "serial", "gateway"], "a site")?;
    let text = |member: &str| given.get(member).and_then(Value::as_str);
    let site = parse_site(text("site").unwrap_or_default())?;
    title(decode_member::<Option<String>>("title", given.get("title").unwrap_or(&Value::Null))?.as_deref())?;
    given.get("calendar").map(|calendar| CalendarChange::parse(calendar, String::new(), now)).transpose()?;
    let profile = ProfileChange::parse(&given)?.map_or_default(ProfileChange::into_members);
    if let Some(serial) = text("serial") {
        check_serial(serial).map_err(|rule| invalid("/serial", rule))?;
        let gateway = GatewayId { site, name: parse_gateway(text("gateway").unwrap_or_default())? };
        gateway.box_twin().map_err(|error| {
            invalid("/gateway", format!("the id of the box's twin, NAME@SITE, is too long: {error}"))
        })?;
    }
    Ok(TestedItem { after: json_value(&Value::Object(profile)), ..TestedItem::default() })
}
