//! Executes a client's job requests.
//!
//! `stepTimeoutInMinutes` is ignored rather than refused, because firmware that sends this field could otherwise run no
//! jobs at all. A change's settle time serves the same purpose as that timeout.

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};
use twin_core::command::TwinCommand;
use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;
use twin_core::value::Members;
use twin_transports::server::SessionBackend;

use super::body::{ThingState, stamped};
use super::jobs::{self, JobError, JobResponse};
use super::publish::Response;
use super::request;
use super::session::{AwsClientSession, unreadable};
use super::topic::JobRequest;
use crate::ended::DisconnectReason;
use crate::limits::CONDITIONAL_WRITE_ATTEMPTS_MAX;

impl<S: AsyncRead + AsyncWrite + Unpin, B: SessionBackend> AwsClientSession<S, B> {
    /// Answers a job request, once its effect is committed.
    pub(super) async fn job_request(
        &mut self,
        thing: &TwinId,
        request: JobRequest<'_>,
        payload: Result<Bytes, Refusal>,
    ) -> Result<Response, DisconnectReason> {
        let (token, outcome) = match payload.map(|payload| (request::open(&payload), payload.len())) {
            Ok(((token, Ok(given)), bytes)) => (token, self.run_job_request(thing, request, &given, bytes).await?),
            Ok(((token, Err(error)), _)) => (token, Err(JobError::new("InvalidJson", error.message))),
            Err(refusal) => (None, Err(JobError::of(&refusal))),
        };
        let now = self.clock.wall();
        Ok(match outcome {
            Ok(body) => Response::Accepted { body: stamped(body, token.as_deref(), now), update: None },
            Err(error) => Response::Rejected { reason: error.message.clone(), body: error.body(token.as_deref(), now) },
        })
    }

    /// Reads the job, computes the response, and commits the new status if the request sets one. Retries after a
    /// conflict.
    ///
    /// The write is conditional on the version that was read, so a status never applies to a job that has been replaced
    /// or has ended meanwhile.
    async fn run_job_request(
        &mut self,
        thing: &TwinId,
        request: JobRequest<'_>,
        given: &Members,
        bytes: usize,
    ) -> Result<Result<Members, JobError>, DisconnectReason> {
        for _ in 0..CONDITIONAL_WRITE_ATTEMPTS_MAX {
            let state = match self.view(thing).await? {
                Ok(view) => ThingState::of(&view).map_err(unreadable)?,
                Err(refusal) => return Ok(Err(JobError::of(&refusal))),
            };
            let (body, patch) = match jobs::respond(thing, state.job(), request, given, self.clock.wall()) {
                Ok(JobResponse { body, patch: Some(patch) }) => (body, patch),
                read => return Ok(read.map(|read| read.body)),
            };

            let command = TwinCommand::ChangeBoth {
                site: self.client.site.clone(),
                may_create: false,
                desired: None,
                reported: Some(request::change(None, &patch)),
                state_version: Some(state.version),
            };
            match self.change(thing, command, bytes).await? {
                Ok(_) => return Ok(Ok(body)),
                Err(Refusal::PreconditionFailed { .. }) => {}
                Err(refusal) => return Ok(Err(JobError::of(&refusal))),
            }
        }

        Ok(Err(JobError::new("RequestThrottled", "other clients keep changing the thing: retry the request")))
    }
}
