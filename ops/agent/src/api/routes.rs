//! The routes of the local API.

use std::collections::BTreeMap;
use std::sync::Arc;

use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SetOnce};
use tokio::time::timeout;
use twin_automation::store::{DeviceAnswer, EditAuthor};
use twin_core::time_text::parse_zoned_time;
use twin_gateway::{MethodAnswer, Path, Severity, SourcePosition, TwinId, TwinLink};

use super::problem::{Problem, Response, empty, ok, response};
use super::{availability, calls, drivers, edits};
use crate::agent::Agent;
use crate::edits::{send_answer, take_answer};
use crate::limits::{BODY_BYTES_MAX, PATTERNS_MAX, REQUEST_TIMEOUT, STREAMS_MAX};
use crate::subscriptions::TwinPatterns;
use crate::twin_reader::TwinReader;
use crate::twins::{Object, ReportPatch};

pub(super) struct Api {
    pub(super) reader: TwinReader,
    /// Set once the outbox is open. Until then, only reads of local twins and `GET /v1/events` are served, and other
    /// requests wait.
    pub(super) agent: Arc<SetOnce<Arc<Agent>>>,
    pub(super) streams: Arc<Semaphore>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReportBody {
    twin: String,
    reported: Object,
    at: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AlarmBody {
    severity: Option<String>,
    #[serde(default)]
    payload: Value,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AppliedBody {
    revision: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RejectedBody {
    revision: u64,
    path: String,
    #[serde(default)]
    reason: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AnswerBody {
    status: Option<u16>,
    #[serde(default)]
    payload: twin_gateway::Value,
}

type Query = BTreeMap<String, String>;

impl Api {
    pub(super) async fn handle(&self, request: Request<Incoming>) -> Result<Response, Problem> {
        let (head, body) = request.into_parts();
        let decoded: Vec<_> =
            head.uri.path().split('/').skip(1).map(|segment| percent_decode_str(segment).decode_utf8_lossy()).collect();
        let segments: Vec<&str> = decoded.iter().map(AsRef::as_ref).collect();
        let query = |known: &[&str]| parse_query(head.uri.query().unwrap_or_default(), known);

        match (head.method.as_str(), &segments[..]) {
            ("GET", ["v1", "events"]) => return self.events(&query(&["twins", "calls"])?),
            ("GET", ["v1", "twins", id]) => {
                return self.read_twin(&twin_id(id)?, flag(&query(&["fresh"])?, "fresh")?).await;
            }
            ("GET" | "HEAD", ["v1", "content", hash] | ["v1", "content", hash, _]) => {
                return super::content::get(
                    &self.agent.wait().await.contents,
                    hash,
                    query(&["verify"])?.get("verify"),
                    &head,
                )
                .await;
            }
            ("PATCH", ["v1", "twins", id, "reported"]) => {
                let query = query(&["source", "position", "at"])?;
                let source = source_position(&query)?;
                let report = (self.device(id)?, dated(read(body).await?, query.get("at").map(String::as_str))?);
                self.agent.wait().await.report_from_program(vec![report], source).await?;
                return Ok(empty(StatusCode::ACCEPTED));
            }
            _ => query(&[])?,
        };

        let agent = self.agent.wait().await;
        let gateway = &agent.gateway;
        match (head.method.as_str(), &segments[..]) {
            ("GET", ["openapi.json"]) => {
                return Ok(response(StatusCode::OK, "application/json", include_str!("openapi.json")));
            }
            ("GET", ["v1", "drivers", name, "events"]) => {
                return Ok(super::stream::maps(agent, driver_name(name)?, self.stream_permit()?));
            }
            ("PUT", ["v1", "drivers", name, "status"]) => {
                return drivers::status(agent, driver_name(name)?, body).await;
            }
            ("POST", ["v1", "drivers", name, "polls"]) => {
                return drivers::polls(self, agent, driver_name(name)?, body).await;
            }
            ("GET", ["v1", "status"]) => return Ok(ok(&agent.status())),
            ("GET", ["v1", "sources", name]) => return Ok(ok(&json!({"position": gateway.position(name)}))),
            ("GET", ["v1", "twins"]) => {
                let ids: Vec<TwinId> =
                    agent.twins.lock().by_id.keys().filter(|id| **id != agent.own_id).cloned().collect();
                let links: BTreeMap<_, _> = ids.iter().map(|id| (id.as_str(), self.link(id))).collect();
                return Ok(ok(&json!({"twins": links})));
            }
            (method @ ("PUT" | "DELETE"), ["v1", "twins", id]) => {
                let id = self.device(id)?;
                if method == "PUT" {
                    agent.serve(&id)?;
                } else if agent
                    .twins
                    .lock()
                    .by_id
                    .get(&id)
                    .is_some_and(|twin| crate::availability::has_unsent_expiry(agent, &id, twin))
                {
                    let detail =
                        "the cluster does not know yet that one of the device's values has expired; retry once it does";
                    return Err(Problem::new(StatusCode::CONFLICT, "expiry-pending", detail));
                } else if !agent.release(&id) {
                    let detail =
                        "the twin has local edits that the cluster has not accepted or refused yet; retry once it has";
                    return Err(Problem::new(StatusCode::CONFLICT, "edits-pending", detail));
                }
                agent
                    .save(false)
                    .await
                    .map_err(|error| Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", error))?;
                return Ok(empty(StatusCode::NO_CONTENT));
            }
            ("PATCH", ["v1", "twins", id, "desired"]) => {
                return edits::patch(agent, &self.device(id)?, EditAuthor::Program, &head.headers, body).await;
            }
            (method @ ("PUT" | "DELETE"), ["v1", "twins", id, "availability"]) => {
                return availability::set(agent, &self.device(id)?, (method == "PUT").then_some(body)).await;
            }
            ("POST", ["v1", "twins", id, "calls", name]) => {
                return calls::post(agent, &self.device(id)?, name, &head.headers, body).await;
            }
            ("POST", ["v1", "twins", id, "unknown"]) => {
                return availability::mark(agent, &self.device(id)?, body).await;
            }
            ("DELETE", ["v1", "twins", id, "unknown"]) => return availability::unmark(agent, &self.device(id)?).await,
            (method @ ("PUT" | "DELETE"), ["v1", "blocked-tokens", name]) => {
                return block_token(agent, name, method == "PUT").await;
            }
            ("POST", ["v1", "calls", id]) => {
                let AnswerBody { status, payload } = read(body).await?;
                let is_open = id
                    .parse()
                    .is_ok_and(|id| agent.subscriptions.answer(id, MethodAnswer::new(status.unwrap_or(200), payload)));
                let gone = || {
                    Problem::new(
                        StatusCode::NOT_FOUND,
                        "call-not-found",
                        "the method call is unknown, already answered, or has timed out",
                    )
                };
                return is_open.then(|| empty(StatusCode::NO_CONTENT)).ok_or_else(gone);
            }
            ("POST", ["v1", "reports"]) => {
                let reports = read::<Vec<ReportBody>>(body)
                    .await?
                    .into_iter()
                    .map(|report| Ok((self.device(&report.twin)?, dated(report.reported, report.at.as_deref())?)));
                agent.report_from_program(reports.collect::<Result<_, Problem>>()?, None).await?;
            }
            ("POST", ["v1", "twins", id, "events", name]) => {
                agent.event(&self.device(id)?, name, &read(body).await?).await?;
            }
            ("POST", ["v1", "twins", id, "alarms", name]) => {
                let AlarmBody { severity, payload } = read(body).await?;
                let named = |name: String| Severity::ALL.into_iter().find(|severity| severity.name() == name);
                let severity = severity.map_or(Some(Severity::default()), named);
                let severity = severity
                    .ok_or_else(|| Problem::bad_request("severity must be info, warning, major or critical"))?;
                gateway.alarm(&self.device(id)?, name, severity, &payload).await?;
            }
            ("POST", ["v1", "twins", id, "applied"]) => {
                let id = self.device(id)?;
                let AppliedBody { revision } = read(body).await?;
                answer(agent, &id, revision, DeviceAnswer::Applied).await?;
            }
            ("POST", ["v1", "twins", id, "rejected"]) => {
                let id = self.device(id)?;
                let RejectedBody { revision, path, reason } = read(body).await?;
                let path = Path::from_pointer(&path).map_err(Problem::bad_request)?;
                answer(agent, &id, revision, DeviceAnswer::Rejected(path, reason)).await?;
            }
            (method, _) => {
                return Err(Problem::new(
                    StatusCode::NOT_FOUND,
                    "no-route",
                    format!("there is no route {method} {}; see /openapi.json", head.uri.path()),
                ));
            }
        }
        Ok(empty(StatusCode::ACCEPTED))
    }

    fn events(&self, query: &Query) -> Result<Response, Problem> {
        let patterns = query
            .get("twins")
            .map_or_else(TwinPatterns::all, |twins| TwinPatterns(twins.split(',').map(str::to_owned).collect()));
        patterns.check_ids("twins").map_err(Problem::bad_request)?;
        let patterns = patterns.in_site(self.reader.own_id.as_str().rsplit('@').next().unwrap_or_default());
        if patterns.0.len() > PATTERNS_MAX || patterns.0.iter().any(String::is_empty) {
            return Err(Problem::bad_request(format!(
                "query parameter \"twins\" must have 1 to {PATTERNS_MAX} patterns, separated by commas"
            )));
        }
        let permit = self.stream_permit()?;
        Ok(super::stream::events(self.reader.clone(), self.reader.subscribe(patterns, flag(query, "calls")?), permit))
    }

    fn stream_permit(&self) -> Result<OwnedSemaphorePermit, Problem> {
        Arc::clone(&self.streams).try_acquire_owned().map_err(|_| {
            Problem::new(
                StatusCode::TOO_MANY_REQUESTS,
                "busy",
                format!("the limit of {STREAMS_MAX} open event streams is reached; close a stream and retry"),
            )
        })
    }

    async fn read_twin(&self, id: &TwinId, is_fresh: bool) -> Result<Response, Problem> {
        let online = self.agent.get().filter(|agent| agent.gateway.session().is_some());
        let link = self.link(id);
        let mut twin = if is_fresh {
            let view = online.ok_or(twin_gateway::GetError::NotConnected)?.gateway.get(id).await?;
            let parts = || Ok((json!(view.desired()?), view.desired_version()?.get(), json!(view.reported()?)));
            let (desired, version, reported) = parts().map_err(|error: twin_gateway::ViewError| {
                Problem::new(StatusCode::BAD_GATEWAY, "unavailable", error)
            })?;
            json!({"desired": desired, "version": version, "revision": version, "reported": reported, "stale": false, "connected": true})
        } else {
            let mut twin = edits::local_twin(&self.reader, id, online.is_some())?;
            twin["availability"] = availability::shown(&self.reader, self.agent.get().map(AsRef::as_ref), id);
            twin
        };
        twin["link"] = link.into();
        Ok(ok(&twin))
    }

    fn link(&self, id: &TwinId) -> &'static str {
        match self.agent.get().map_or(TwinLink::Pending, |agent| agent.gateway.link(id)) {
            TwinLink::Attached(_) => "attached",
            TwinLink::Pending => "pending",
            TwinLink::Conflict { .. } => "other-gateway",
            TwinLink::NotRegistered => "not-registered",
            TwinLink::NotServed => "not-served",
        }
    }

    /// Parses the id of a twin that programs may write.
    pub(super) fn device(&self, id: &str) -> Result<TwinId, Problem> {
        let own = || {
            Problem::new(
                StatusCode::FORBIDDEN,
                "own-twin",
                "this twin represents the agent itself, and local programs cannot write to it",
            )
        };
        Some(twin_id(id)?).filter(|id| *id != self.reader.own_id).ok_or_else(own)
    }
}

async fn block_token(agent: &Arc<Agent>, name: &str, is_blocked: bool) -> Result<Response, Problem> {
    if !agent.twins.lock().site.block(name, is_blocked) {
        return Err(Problem::new(
            StatusCode::NOT_FOUND,
            "token-not-found",
            format!("token {name} is not known to this box"),
        ));
    }
    agent.twins.lock().is_site_unsaved = true;
    agent.save(false).await.map_err(|error| Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", error))?;
    Ok(ok(&json!({"blocked": is_blocked})))
}

/// Records a device's answer to a revision. Refuses a revision that was never issued: acknowledging it would mark
/// values as applied that the device has not seen.
async fn answer(agent: &Arc<Agent>, id: &TwinId, revision: u64, answer: DeviceAnswer) -> Result<(), Problem> {
    let latest = agent.twins.lock().by_id.get(id).ok_or_else(|| not_served(id))?.revision();
    if !(1..=latest).contains(&revision) {
        return Err(Problem::new(
            StatusCode::CONFLICT,
            "unknown-revision",
            format!("unknown revision of the desired properties: the twin's latest revision is {latest}"),
        ));
    }
    match take_answer(agent, id, revision, &answer) {
        Some(version) => Ok(send_answer(&agent.gateway, id, answer, version).await?),
        None => {
            agent.save(false).await.map_err(|error| Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", error))
        }
    }
}

pub(super) fn not_served(id: &TwinId) -> Problem {
    Problem::new(
        StatusCode::NOT_FOUND,
        "not-served",
        format!("this agent does not serve device {id}: add it with PUT, or send a report for it first"),
    )
}

fn driver_name(name: &str) -> Result<&str, Problem> {
    crate::external_drivers::check_name(name).map(|()| name).map_err(Problem::bad_request)
}

fn twin_id(text: &str) -> Result<TwinId, Problem> {
    TwinId::new(text).map_err(Problem::bad_request)
}

fn parse_query(text: &str, known: &[&str]) -> Result<Query, Problem> {
    let mut query = Query::new();
    for (name, value) in url::form_urlencoded::parse(text.as_bytes()) {
        if !known.contains(&&*name) || query.insert(name.to_string(), value.into_owned()).is_some() {
            return Err(Problem::bad_request(format!("query parameter {name:?} is unknown or repeated")));
        }
    }
    Ok(query)
}

fn flag(query: &Query, name: &str) -> Result<bool, Problem> {
    match query.get(name).map(String::as_str) {
        None | Some("false") => Ok(false),
        Some("" | "true") => Ok(true),
        Some(_) => Err(Problem::bad_request(format!("query parameter {name:?} must be true or false"))),
    }
}

/// Builds a report with the timestamp that the program supplied. A time without a UTC offset is refused, since it may
/// be the store's local time.
fn dated(values: Object, at: Option<&str>) -> Result<ReportPatch, Problem> {
    let parse = |text: &str| {
        parse_zoned_time(text).ok_or_else(|| {
            Problem::bad_request(
                "\"at\" must be a time in RFC 3339, such as 2026-12-24T18:00:00Z; in a query, write + as %2B",
            )
        })
    };
    Ok(ReportPatch { measured_at: at.map(parse).transpose()?, ..ReportPatch::live(values) })
}

fn source_position(query: &Query) -> Result<Option<SourcePosition>, Problem> {
    match (query.get("source"), query.get("position").map(|position| position.parse())) {
        (None, None) => Ok(None),
        (Some(source), Some(Ok(position))) => Ok(Some(SourcePosition { source: source.as_str().into(), position })),
        _ => Err(Problem::bad_request(
            "query parameters source and position must be given together, and position must be an integer",
        )),
    }
}

/// Reads a JSON body, whatever its content type.
pub(super) async fn read<T: DeserializeOwned>(body: Incoming) -> Result<T, Problem> {
    let bytes = timeout(REQUEST_TIMEOUT, Limited::new(body, BODY_BYTES_MAX).collect()).await;
    let bytes = bytes.map_err(|_| {
        Problem::new(StatusCode::REQUEST_TIMEOUT, "request-timeout", "timed out reading the request body")
    })?;
    let too_large = |_| {
        Problem::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "too-large",
            format!("the request body is incomplete, or has more than {BODY_BYTES_MAX} bytes"),
        )
    };
    serde_json::from_slice(&bytes.map_err(too_large)?.to_bytes())
        .map_err(|error| Problem::bad_request(format!("invalid JSON body: {error}")))
}
