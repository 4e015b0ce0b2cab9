//! `?wait=delivered|applied&timeout=`: delays the response to a write until the write is delivered to the device's
//! gateway, or applied by the device.
//!
//! A waiting request subscribes to its twin: each commit for that twin wakes the request, which then reads the twin.
//! Waiting adds no cost to the reports of other devices.

use std::collections::BTreeMap;
use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::http::header::{self, HeaderName, HeaderValue};
use actix_web::{HttpRequest, HttpResponse};
use serde::Deserialize;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use twin_cluster::followers::TwinFollower;
use twin_cluster::membership::ClusterMember;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::document::TwinDocument;
use twin_core::ids::TwinId;
use twin_core::numbers::{Incarnation, Version};
use twin_core::refusal::Refusal;
use twin_core::value::{Number, Value};
use utoipa::openapi::path::{ParameterBuilder, ParameterIn};
use utoipa::openapi::schema::{ObjectBuilder, SchemaType, Type};
use utoipa::openapi::{RefOr, Required};

use super::steer::AGAIN;
use crate::RestState;
use crate::limits::{
    ELECTION_RETRY_AFTER, NEW_LEADER_TIMEOUT, REQUEST_BYTES, WAIT_DEFAULT, WAIT_READ_RETRY, WAIT_RETRY_AFTER,
    WAIT_SECONDS_MAX,
};
use crate::request::document::{answer_write, answer_written};
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::percent_encode;
use crate::routing::forward::{fetch, lead_lost};

/// The header with the outcome of waiting for the device.
const WAIT_OUTCOME: HeaderName = HeaderName::from_static("wait-outcome");

/// The convergence state to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WaitGoal {
    Delivered,
    Applied,
}

/// The goal and timeout of the wait that the caller asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WaitRequest {
    goal: WaitGoal,
    timeout: Duration,
}

/// The progress that a change had made when the wait ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WaitOutcome {
    /// The goal was not reached.
    Pending,
    Delivered,
    Applied,
    /// The device rejected part of the change.
    Rejected,
    /// The change's values were overwritten before they reached the goal.
    Superseded,
}

impl WaitOutcome {
    const fn name(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Delivered => "delivered",
            Self::Applied => "applied",
            Self::Rejected => "rejected",
            Self::Superseded => "superseded",
        }
    }

    /// The response status: 202 if the change is still pending, and otherwise `done`, the write's usual status.
    fn status(self, done: StatusCode) -> StatusCode {
        if self == Self::Pending { StatusCode::ACCEPTED } else { done }
    }

    /// Adds the outcome to a response as a header.
    fn on(self, mut answer: HttpResponse) -> HttpResponse {
        answer.headers_mut().insert(WAIT_OUTCOME, HeaderValue::from_static(self.name()));
        answer
    }
}

impl WaitRequest {
    /// Parses the query parameters `wait` and `timeout`.
    pub(crate) fn read(query: &QueryParameters) -> Result<Option<Self>, HttpProblem> {
        let seconds = query.number("timeout", 1..=WAIT_SECONDS_MAX)?;
        let timeout = seconds.map_or(WAIT_DEFAULT, Duration::from_secs);
        let goal = match (query.get("wait"), seconds) {
            (Some("delivered"), _) => WaitGoal::Delivered,
            (Some("applied"), _) => WaitGoal::Applied,
            (Some(other), _) => {
                let detail = format!("query parameter \"wait\" must be `delivered` or `applied`, not {other:?}");
                return Err(HttpProblem::bad_request("bad-parameter", detail));
            }
            (None, None) => return Ok(None),
            (None, Some(_)) => {
                let detail = "query parameter \"timeout\" requires query parameter \"wait\"";
                return Err(HttpProblem::bad_request("missing-parameter", detail));
            }
        };
        Ok(Some(Self { goal, timeout }))
    }

    /// Subscribes the request to the twin's commits. Call this before the write.
    pub(crate) fn begin(
        self,
        rest: &RestState,
        request: HttpRequest,
        twin: &TwinId,
    ) -> Result<ConvergenceWaiter, HttpProblem> {
        Ok(ConvergenceWaiter { wait: self, request, twin: twin.clone(), follower: follow(rest, twin)? })
    }
}

/// Subscribes to a twin's commits. Fails with 429 at the limit of waiting requests.
pub(crate) fn follow(rest: &RestState, twin: &TwinId) -> Result<TwinFollower, HttpProblem> {
    rest.cluster.follow(twin).ok_or_else(|| {
        let limit = twin_cluster::limits::FOLLOWERS_MAX;
        let detail = format!("the limit of {limit} requests waiting for devices is reached; nothing was changed");
        let problem = HttpProblem::new(StatusCode::TOO_MANY_REQUESTS, "busy", detail).with_limit(limit as u64);
        problem.retry_after(WAIT_RETRY_AFTER)
    })
}

/// A request that waits for a twin to converge.
pub(crate) struct ConvergenceWaiter {
    wait: WaitRequest,
    request: HttpRequest,
    twin: TwinId,
    follower: TwinFollower,
}

impl ConvergenceWaiter {
    /// Waits for the change and builds the response. `document` is the twin right after the write. The response status
    /// is `done`, or 202 if the change is still pending. After the timeout, or when the node stops, the response
    /// contains the twin as last read. After a failover, the wait ends immediately, and the response contains the new
    /// leader's state of the twin.
    pub(crate) async fn answer(
        mut self,
        rest: &RestState,
        done: StatusCode,
        mut document: Box<TwinDocument>,
        version: Version,
    ) -> Result<HttpResponse, HttpProblem> {
        let has_properties = !states_at(&document.convergence, version).is_empty();
        let made = AwaitedChange { version, incarnation: document.incarnation, has_properties };

        let leader = tokio::select! {
            reached = self.until(rest, &mut document, &made) => {
                return shown(rest, reached?, done, &document);
            }
            leader = lead_lost(&rest.cluster) => leader,
        };

        if let Some(leader) = leader
            && let Some(answer) = self.ask(rest, &leader, done, &made).await?
        {
            return Ok(answer);
        }

        // The new leader is unknown or did not respond. `Retry-After` tells the client when to poll the change's
        // progress.
        let mut answer = shown(rest, WaitOutcome::Pending, done, &document)?;
        answer.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(ELECTION_RETRY_AFTER.as_secs()));
        Ok(answer)
    }

    /// Rereads the twin after each of its commits on this node, until the outcome is known, the timeout expires or the
    /// node stops.
    async fn until(
        &mut self,
        rest: &RestState,
        document: &mut Box<TwinDocument>,
        made: &AwaitedChange,
    ) -> Result<WaitOutcome, HttpProblem> {
        let deadline = Instant::now() + self.wait.timeout;
        loop {
            let reached = reached(document, made, self.wait.goal);
            if reached != WaitOutcome::Pending {
                return Ok(reached);
            }

            tokio::select! {
                changed = timeout_at(deadline, self.follower.changed()) => if changed.is_err() {
                    return Ok(WaitOutcome::Pending);
                },
                () = rest.closing.cancelled() => return Ok(WaitOutcome::Pending),
            }
            match self.read(rest, deadline).await {
                Some(Ok(now)) if now.incarnation == made.incarnation => *document = now,
                Some(Ok(_) | Err(Refusal::NotFound { .. })) => return Err(self.deleted()),
                // The change is committed even if the read fails or times out, so respond with the last known state.
                Some(Err(_)) | None => return Ok(WaitOutcome::Pending),
            }
        }
    }

    fn deleted(&self) -> HttpProblem {
        let detail = format!(
            "the change was committed, but twin {} was deleted while the request was waiting for the device",
            self.twin
        );
        HttpProblem::new(StatusCode::GONE, "twin-deleted", detail)
    }

    /// Builds the response from the new leader's view of the twin. Returns `None` if the leader gives no usable
    /// response in time.
    async fn ask(
        &self,
        rest: &RestState,
        leader: &ClusterMember,
        done: StatusCode,
        made: &AwaitedChange,
    ) -> Result<Option<HttpResponse>, HttpProblem> {
        let target = format!("/api/v1/twins/{}", percent_encode(self.twin.as_str()));

        let asked = async {
            loop {
                match fetch(rest, &self.request, leader, &target).await {
                    // The new leader is still taking over.
                    Ok((StatusCode::SERVICE_UNAVAILABLE, _)) => sleep_until(Instant::now() + WAIT_READ_RETRY).await,
                    answer => return answer.ok(),
                }
            }
        };
        let answer = tokio::select! {
            answer = timeout(NEW_LEADER_TIMEOUT, asked) => answer.ok().flatten(),
            () = rest.closing.cancelled() => None,
        };

        let twin = match answer {
            Some((StatusCode::OK, twin)) => twin,
            Some((StatusCode::NOT_FOUND, _)) => return Err(self.deleted()),
            _ => return Ok(None),
        };
        let Ok(seen) = serde_json::from_slice::<RemoteTwin>(&twin) else { return Ok(None) };
        if seen.incarnation != made.incarnation.get() {
            return Err(self.deleted());
        }

        let reached = seen.reached(made, self.wait.goal);
        Ok(Some(reached.on(answer_written(reached.status(done), &seen.etag, twin))))
    }

    /// Reads the twin, retrying while the node is busy or has no leader. Returns `None` if the deadline is reached
    /// first.
    async fn read(&self, rest: &RestState, deadline: Instant) -> Option<Result<Box<TwinDocument>, Refusal>> {
        loop {
            let read = rest.cluster.call(&self.twin, TwinCommand::Read, REQUEST_BYTES);
            match timeout_at(deadline, read).await.ok()? {
                Ok(CommandAnswer::Document { document, .. }) => return Some(Ok(document)),
                Ok(other) => {
                    let message = format!("unexpected reply from the twin: expected a document, got {other:?}");
                    return Some(Err(Refusal::Invalid { message }));
                }
                Err(refusal) if refusal.retry_after().is_some() => {
                    let again = Instant::now() + WAIT_READ_RETRY;
                    if again >= deadline {
                        return None;
                    }
                    sleep_until(again).await;
                }
                Err(refusal) => return Some(Err(refusal)),
            }
        }
    }
}

/// Builds the response from the twin as this node last read it.
fn shown(
    rest: &RestState,
    reached: WaitOutcome,
    done: StatusCode,
    document: &TwinDocument,
) -> Result<HttpResponse, HttpProblem> {
    Ok(reached.on(answer_write(reached.status(done), document, rest.cluster.is_connected(document))?))
}

/// The change that a request waits for.
struct AwaitedChange {
    /// The version of `desired` after the change.
    version: Version,
    /// The twin's incarnation at the time of the change.
    incarnation: Incarnation,
    /// Whether the change set at least one property.
    has_properties: bool,
}

/// The fields that the wait needs from another node's REST response for a twin.
#[derive(Deserialize)]
struct RemoteTwin {
    etag: String,
    incarnation: u64,
    convergence: BTreeMap<String, RemoteProperty>,
}

#[derive(Deserialize)]
struct RemoteProperty {
    state: String,
    version: u64,
}

impl RemoteTwin {
    fn reached(&self, made: &AwaitedChange, goal: WaitGoal) -> WaitOutcome {
        let of_change = self.convergence.values().filter(|property| property.version == made.version.get());
        let states: Vec<&str> = of_change.map(|property| &*property.state).collect();
        // A twin's REST body lacks the delivered and acknowledged versions, so only the properties' states can be used.
        outcome_of_states(&states, made, goal, (false, false))
    }
}

/// Returns the change's progress according to the twin's document.
fn reached(document: &TwinDocument, made: &AwaitedChange, goal: WaitGoal) -> WaitOutcome {
    let whole = (document.delivered >= made.version, document.acked >= made.version);
    outcome_of_states(&states_at(&document.convergence, made.version), made, goal, whole)
}

/// Derives the outcome from two inputs: the states of the change's properties that have not been overwritten, and
/// whether the change's version as a whole is delivered or acknowledged.
fn outcome_of_states(
    states: &[&str],
    made: &AwaitedChange,
    goal: WaitGoal,
    (is_delivered, is_acked): (bool, bool),
) -> WaitOutcome {
    let all = |among: &[&str]| !states.is_empty() && states.iter().all(|state| among.contains(state));
    if states.contains(&"rejected") {
        WaitOutcome::Rejected
    } else if is_acked || all(&["applied"]) {
        WaitOutcome::Applied
    } else if made.has_properties && states.is_empty() {
        WaitOutcome::Superseded
    } else if goal == WaitGoal::Delivered && (is_delivered || all(&["applied", "delivered"])) {
        WaitOutcome::Delivered
    } else {
        WaitOutcome::Pending
    }
}

/// Returns the convergence states of the properties that were last set by this version.
fn states_at(convergence: &Value, version: Version) -> Vec<&str> {
    let wanted = i64::try_from(version.get()).unwrap_or(i64::MAX);
    let properties = convergence.as_object().into_iter().flat_map(|properties| properties.values());
    properties
        .filter_map(Value::as_object)
        .filter(|property| matches!(property.get("version"), Some(Value::Number(Number::Integer(at))) if *at == wanted))
        .filter_map(|property| property.get("state").and_then(Value::as_str))
        .collect()
}

/// Adds the parameters `wait`, `timeout` and `again`, and their responses, to an OpenAPI operation.
pub(super) fn describe_wait(operation: &mut utoipa::openapi::path::Operation) {
    let text = "Delays the response until the new version of `desired` is delivered to the device's gateway or applied by the device, or \
                until it is rejected or superseded. The `Wait-Outcome` header gives the result: `delivered`, `applied`, `rejected` or \
                `superseded`; or `pending`, with status 202, after a timeout or a failover";

    let goals = ObjectBuilder::new()
        .schema_type(SchemaType::Type(Type::String))
        .enum_values(Some(["delivered", "applied"]))
        .build();
    let seconds = ObjectBuilder::new()
        .schema_type(SchemaType::Type(Type::Integer))
        .minimum(Some(1))
        .maximum(Some(WAIT_SECONDS_MAX as usize))
        .build();

    let parameters = operation.parameters.get_or_insert_default();
    let again = "Resends the desired values to the device, even if they are unchanged. With PUT, the twin must \
                 already exist";
    let flag = ObjectBuilder::new().schema_type(SchemaType::Type(Type::Boolean)).build();
    for (name, text, schema) in [
        ("wait", text, goals),
        ("timeout", "With `wait`: the maximum time to wait, in seconds (default: 30)", seconds),
        (AGAIN, again, flag),
    ] {
        let parameter = ParameterBuilder::new()
            .name(name)
            .parameter_in(ParameterIn::Query)
            .required(Required::False)
            .description(Some(text))
            .schema(Some(schema))
            .build();
        parameters.push(RefOr::T(parameter));
    }

    let responses = &mut operation.responses.responses;
    if let Some(RefOr::T(done)) = responses.get("200") {
        let mut pending = done.clone();
        "The change is committed, but did not reach the `wait` state before the timeout or a failover; `convergence` shows the progress. \
         If `Retry-After` is present, there is no leader, and the body shows the twin as of the change: read it again after that time"
            .clone_into(&mut pending.description);
        responses.insert("202".to_owned(), RefOr::T(pending));
    }
    let gone = utoipa::openapi::ResponseBuilder::new()
        .description("The change was committed, but the twin was deleted during the wait");
    responses.insert("410".to_owned(), RefOr::T(gone.build()));
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::test::TestRequest;
    use serde_json::json;

    fn read(query: &str) -> Result<Option<WaitRequest>, &'static str> {
        let request = TestRequest::with_uri(&format!("/x?{query}")).to_http_request();
        let query = QueryParameters::of(&request).map_err(|problem| problem.code())?;
        WaitRequest::read(&query).map_err(|problem| problem.code())
    }

    #[test]
    fn wait_outcome_is_derived_from_a_remote_twins_convergence() {
        let made = AwaitedChange { version: Version::new(3), incarnation: Incarnation::new(1), has_properties: true };
        let seen = |states: &[(&str, u64)]| {
            let property = |(at, (state, version)): (usize, &(&str, u64))| {
                (format!("/{at}"), json!({"state": state, "version": version, "reason": null}))
            };
            let convergence: serde_json::Map<_, _> = states.iter().enumerate().map(property).collect();
            let twin = json!({"deviceId": "t", "etag": "1-1-1", "incarnation": 1, "convergence": convergence});
            let twin: RemoteTwin = serde_json::from_value(twin).unwrap();
            [WaitGoal::Delivered, WaitGoal::Applied].map(|goal| twin.reached(&made, goal).name())
        };
        assert_eq!(seen(&[("pending", 3), ("applied", 2)]), ["pending", "pending"]);
        assert_eq!(seen(&[("delivered", 3), ("applied", 3)]), ["delivered", "pending"]);
        assert_eq!(seen(&[("applied", 3), ("pending", 4)]), ["applied", "applied"]);
        assert_eq!(seen(&[("applied", 3), ("rejected", 3)]), ["rejected", "rejected"]);
        assert_eq!(seen(&[("pending", 4)]), ["superseded", "superseded"]);
    }

    #[test]
    fn wait_needs_a_valid_goal_and_a_bounded_timeout() {
        assert_eq!(read(""), Ok(None));
        assert_eq!(read("wait=applied"), Ok(Some(WaitRequest { goal: WaitGoal::Applied, timeout: WAIT_DEFAULT })));
        let delivered = WaitRequest { goal: WaitGoal::Delivered, timeout: Duration::from_secs(120) };
        assert_eq!(read("wait=delivered&timeout=120"), Ok(Some(delivered)));
        for bad in ["wait=reported", "wait=applied&timeout=121", "wait=applied&timeout=0", "timeout=3"] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}
