//! The `Ingest` handle, and the handling of its requests on a cell's leader.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use twin_automation::{Ingested, MessagesView, TwinRequest, TwinResponse, twin_request};
use twin_automation_engine::Automation;
use twin_cluster::FIRST_CELL;
use twin_cluster::feature::{Feature, FeatureContext, async_trait, response_to};
use twin_consensus::LeaderHandle;
use twin_consensus::refusals::owner_changed;
use twin_core::command::CommandAnswer;
use twin_core::ids::{DefinitionName, GatewayId, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::unknown_devices::{FEATURE_NAME, RefusedReadings};

use crate::problems::{LatestProblems, MessageProblem};
use crate::unknown_devices::UnknownDevices;

/// Handle for ingesting device messages over HTTP. Cheap to clone.
#[derive(Clone)]
pub struct Ingest {
    pub(crate) cell: FeatureContext,
    pub(crate) state: Arc<State>,
}

/// The feature's in-memory state in one cell.
#[derive(Default)]
pub struct State {
    problems: Mutex<LatestProblems>,
    pub(crate) unknown: Mutex<UnknownDevices>,
}

twin_core::requests! {
    /// A request to a cell's leader.
    #[derive(Debug, Serialize, Deserialize)]
    pub enum Request -> Response, mod request {
        /// Ingests each twin's messages in order. If `limit` names a site, twins of other sites count as nonexistent.
        /// `template` holds the template's name, and the revision of the definitions in which the sender found it.
        Take { template: (DefinitionName, u64), limit: Option<SiteId>, twins: Vec<(TwinId, Vec<String>)> }
            -> Vec<Vec<Ingested>> { Outcomes(outcomes) => outcomes },
        /// Adds `problems` to a template's latest problems, and returns the list. Sent to the first cell.
        Problems { template: DefinitionName, problems: Vec<MessageProblem> }
            -> Vec<MessageProblem> { Problems(problems) => problems },
        /// Reports device ids that have no twin, but have posted a value for a property that has a limit. Sent to the
        /// default site's cell.
        Unknown(Vec<TwinId>) -> () { Outcomes(_) => () },
    }
}

/// The response to a [`Request`].
#[derive(Debug, Serialize, Deserialize)]
pub enum Response {
    /// For each twin, the outcomes of a prefix of its messages, in order. Any remaining messages have no outcome yet.
    Outcomes(Vec<Vec<Ingested>>),
    Problems(Vec<MessageProblem>),
}

impl Ingest {
    /// The latest messages posted to a template that were not accepted, newest first. The list is lost in a failover.
    pub async fn problems(&self, template: &DefinitionName) -> Result<Vec<MessageProblem>, Refusal> {
        self.cell
            .ask::<Self, _>(FIRST_CELL, request::Problems { template: template.clone(), problems: Vec::new() })
            .await
    }

    /// Reads a twin's message statistics from the leader of its cell. If `limit` names a site, twins of other sites
    /// count as nonexistent.
    pub async fn of_twin(&self, twin: &TwinId, limit: Option<&SiteId>) -> Result<MessagesView, Refusal> {
        let answer = self.cell.call(twin, TwinRequest::Messages.command(), 0, limit).await?;
        response_to::<twin_request::Messages>(TwinResponse::decode(&answer)?)
    }

    /// Submits a twin's messages together. Returns their outcomes, up to the first message that has no outcome yet.
    async fn take_in_order(
        &self,
        template: &DefinitionName,
        limit: Option<&SiteId>,
        (twin, messages): (TwinId, Vec<String>),
    ) -> Vec<Ingested> {
        let commands = messages.into_iter().enumerate().map(|(position, message)| {
            let bytes = message.len();
            let template = template.clone();
            let request = if position == 0 {
                TwinRequest::Ingest { template, message }
            } else {
                TwinRequest::IngestNext { template, message }
            };
            (request.command(), bytes)
        });
        let answers = self.cell.call_in_order(&twin, commands.collect(), limit).await;
        answers.into_iter().map_while(outcome_of).collect()
    }
}

/// Converts a twin's response to the message's outcome. Returns `None` if the message must be retried.
fn outcome_of(answer: Result<CommandAnswer, Refusal>) -> Option<Ingested> {
    match answer.and_then(|answer| TwinResponse::decode(&answer)) {
        Ok(TwinResponse::Ingested(outcome)) => Some(outcome),
        Err(Refusal::NotFound { .. } | Refusal::OtherSite { .. }) => {
            Some(Ingested::Unknown(Ingested::NO_TWIN.to_owned()))
        }
        Err(refusal @ (Refusal::Invalid { .. } | Refusal::Rule(_) | Refusal::TooLarge { .. })) => {
            Some(Ingested::Unreadable(refusal.to_string()))
        }
        _ => None,
    }
}

#[async_trait]
impl Feature for Ingest {
    const REQUEST_NAME: &'static str = FEATURE_NAME;
    type State = State;
    type Request = Request;
    type Response = Response;

    fn new(cell: FeatureContext, state: Arc<State>) -> Self {
        Self { cell, state }
    }

    async fn lead(self, _: LeaderHandle) {
        self.follow_unknown_devices().await;
    }

    async fn answer_gateway(self, _: GatewayId, body: Bytes) -> Result<Bytes, Refusal> {
        let RefusedReadings(mut devices) =
            rmp_serde::from_slice(&body).map_err(|error| Refusal::Invalid { message: error.to_string() })?;
        let definitions = self.cell.feature::<Automation>().compiled_definitions()?;

        let ids = definitions.limited_properties().filter_map(|path| devices.remove(&*path.keys()[0])).collect();
        self.report_unknown(ids).await;
        Ok(Bytes::new())
    }

    async fn answer(self, request: Request) -> Result<Response, Refusal> {
        match request {
            Request::Take { template: (template, revision), limit, twins } => {
                // With outdated definitions, the messages could wrongly be counted as unknown. The sending node retries
                // until this cell has caught up.
                if self.cell.feature::<Automation>().definitions_in_use()?.0.revision < revision {
                    return Err(owner_changed());
                }
                // Empty lists ask whether this node still leads.
                if twins.iter().all(|(_, messages)| messages.is_empty()) {
                    self.cell.confirm_committed().await?;
                }
                let taken = twins.into_iter().map(|twin| self.take_in_order(&template, limit.as_ref(), twin));
                Ok(Response::Outcomes(join_all(taken.collect::<Vec<_>>()).await))
            }

            Request::Unknown(ids) => {
                let now = self.sender_time();
                let mut unknown = self.state.unknown.lock();
                for id in ids {
                    unknown.hear(id, now);
                }
                Ok(Response::Outcomes(Vec::new()))
            }

            Request::Problems { template, problems } => {
                let mut latest = self.state.problems.lock();
                if !problems.is_empty() {
                    latest.add(template.clone(), problems);
                }
                Ok(Response::Problems(latest.of(&template)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 0.4.0 sends the fields by position.
    #[test]
    fn named_fields_are_encoded_like_tuples() {
        twin_core::assert_encoded_as_tuples! {
            Request::Take { template: ("a".parse().unwrap(), 1), limit: None, twins: Vec::new() },
            Request::Problems { template: "a".parse().unwrap(), problems: Vec::new() },
        }
    }
}
