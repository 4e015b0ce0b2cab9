//! Carries out a client's shadow requests and answers them.

use std::sync::Arc;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::history::Author;
use twin_core::ids::TwinId;
use twin_core::recovery::short_version;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_core::view::TwinView;
use twin_transports::server::SessionBackend;

use super::body::{self, Shadow, ThingState};
use super::notifications::OwnUpdate;
use super::problem::ShadowError;
use super::publish::Response;
use super::request::{self, ShadowUpdate};
use super::session::{AwsClientSession, unauthorized_thing, unreadable};
use super::topic::{ShadowRequestKind, is_shadow_name};
use crate::commands::unexpected;
use crate::ended::DisconnectReason;
use crate::limits::{CONDITIONAL_WRITE_ATTEMPTS_MAX, SHADOW_NAME_BYTES_MAX};

/// A committed write: the twin's view after the write, and its state version before the write.
pub(super) struct ShadowChange {
    view: TwinView,
    before: u64,
}

impl ShadowChange {
    /// A shadow's version after the write.
    fn version_of(&self, name: Option<&str>) -> Result<u64, DisconnectReason> {
        Ok(ThingState::of(&self.view).map_err(unreadable)?.version_of(name))
    }
}

/// Identifies a shadow of a thing. `name` is `None` for the classic shadow.
#[derive(Clone, Copy)]
struct ShadowId<'a> {
    thing: &'a TwinId,
    name: Option<&'a str>,
}

/// The result of a shadow request. The outer error ends the connection; the inner error rejects only the request.
type Outcome<T> = Result<Result<T, ShadowError>, DisconnectReason>;

impl<S: AsyncRead + AsyncWrite + Unpin, B: SessionBackend> AwsClientSession<S, B> {
    /// Answers a request to the named shadow, or to the classic shadow if `name` is `None`.
    pub(super) async fn shadow_request(
        &mut self,
        thing: &TwinId,
        name: Option<&str>,
        kind: ShadowRequestKind,
        payload: Result<Bytes, Refusal>,
    ) -> Result<Response, DisconnectReason> {
        let shadow = ShadowId { thing, name };
        let bytes = payload.as_ref().map_or(0, Bytes::len);
        // An oversized payload was discarded unread, so its response has no client token.
        let (token, given) =
            payload.map_or_else(|refusal| (None, Err(ShadowError::of(&refusal))), |payload| request::open(&payload));

        let outcome = match (given, kind) {
            _ if !name.is_none_or(is_shadow_name) => Err(ShadowError::bad(format!(
                "Invalid shadow name: use 1 to {SHADOW_NAME_BYTES_MAX} letters, digits, ':', '_' and '-'; AWS's reserved shadows, such as \
                 $package, are not supported"
            ))),
            (Err(error), _) => Err(error),
            (Ok(_), ShadowRequestKind::Get) => {
                self.read(shadow).await?.map(|read| (read.whole(token.as_deref(), self.clock.wall()), None))
            }
            (Ok(given), ShadowRequestKind::Update) => match request::update(given) {
                Ok(update) => match self.update(shadow, &update, bytes).await? {
                    Ok(change) => {
                        let [desired, reported] = [update.desired.as_ref(), update.reported.as_ref()];
                        let version = change.version_of(name)?;
                        Ok((
                            body::accepted(desired, reported, version, token.as_deref(), self.clock.wall()),
                            Some(change),
                        ))
                    }
                    Err(error) => Err(error),
                },
                Err(error) => Err(error),
            },
            (Ok(_), ShadowRequestKind::Delete) => match self.delete(shadow).await? {
                Ok(change) => {
                    Ok((body::deleted(change.version_of(name)?, token.as_deref(), self.clock.wall()), Some(change)))
                }
                Err(error) => Err(error),
            },
        };

        Ok(match outcome {
            Ok((body, change)) => {
                let update = change.map(|ShadowChange { view, before }| {
                    (view, OwnUpdate { shadow: name.map(Into::into), token, before })
                });
                Response::Accepted { body, update }
            }
            Err(error) => {
                Response::Rejected { body: error.body(token.as_deref(), self.clock.wall()), reason: error.message }
            }
        })
    }

    /// Reads a shadow, or rejects the request if the shadow does not exist.
    async fn read(&mut self, ShadowId { thing, name }: ShadowId<'_>) -> Outcome<Shadow> {
        Ok(match self.view(thing).await? {
            Ok(view) => match ThingState::of(&view).map_err(unreadable)?.shadow(name) {
                shadow if shadow.exists() => Ok(shadow),
                _ => Err(ShadowError::no_shadow(
                    &name.map_or_else(|| thing.to_string(), |name| format!("{thing}~{name}")),
                )),
            },
            Err(refusal) => Err(ShadowError::of(&refusal)),
        })
    }

    fn command(
        &self,
        name: Option<&str>,
        update: &ShadowUpdate,
        may_create: bool,
        state_version: Option<u64>,
    ) -> TwinCommand {
        TwinCommand::ChangeBoth {
            site: self.client.site.clone(),
            may_create,
            desired: update.desired.as_ref().map(|section| request::change(name, section)),
            reported: update.reported.as_ref().map(|section| request::change(name, section)),
            state_version,
        }
    }

    async fn update(
        &mut self,
        ShadowId { thing, name }: ShadowId<'_>,
        update: &ShadowUpdate,
        bytes: usize,
    ) -> Outcome<ShadowChange> {
        if let (None, Err(error)) = (name, request::check_classic(update)) {
            return Ok(Err(error));
        }
        if let Some(expected) = update.version {
            return self.update_at(ShadowId { thing, name }, update, expected, bytes).await;
        }

        let mut changed = self.change(thing, self.command(name, update, false, None), bytes).await?;
        if matches!(changed, Err(Refusal::NotFound { .. })) {
            // An update creates the thing if its site's enrolment admits unregistered devices.
            changed = self.change(thing, self.command(name, update, true, None), bytes).await?;
        }
        if let Ok(change) = &changed {
            self.separate_versions(thing, &change.view).await?;
        }
        Ok(changed.map_err(|refusal| match refusal {
            Refusal::NotFound { .. } => ShadowError::not_registered(thing.as_str(), &self.client.site),
            refusal => ShadowError::of(&refusal),
        }))
    }

    /// Updates a shadow if it has the expected version. The write is conditional on the twin being unchanged since it
    /// was read, and is retried if another shadow or the job has changed meanwhile.
    async fn update_at(
        &mut self,
        ShadowId { thing, name }: ShadowId<'_>,
        update: &ShadowUpdate,
        expected: u64,
        bytes: usize,
    ) -> Outcome<ShadowChange> {
        for _ in 0..CONDITIONAL_WRITE_ATTEMPTS_MAX {
            let Ok(view) = self.view(thing).await? else { break };
            let state = ThingState::of(&view).map_err(unreadable)?;
            if short_version(state.version_of(name)) != short_version(expected) {
                break;
            }

            match self.change(thing, self.command(name, update, false, Some(state.version)), bytes).await? {
                Err(Refusal::PreconditionFailed { .. } | Refusal::NotFound { .. }) => {}
                changed => return Ok(changed.map_err(|refusal| ShadowError::of(&refusal))),
            }
        }
        Ok(Err(ShadowError::version_conflict()))
    }

    /// Empties a shadow. The twin is kept, and its versions are not reset.
    async fn delete(&mut self, shadow: ShadowId<'_>) -> Outcome<ShadowChange> {
        if let Err(error) = self.read(shadow).await? {
            return Ok(Err(error));
        }
        let emptied = ShadowUpdate { desired: Some(Value::Null), reported: Some(Value::Null), version: None };
        let changed = self.change(shadow.thing, self.command(shadow.name, &emptied, false, None), 0).await?;
        Ok(changed.map_err(|refusal| ShadowError::of(&refusal)))
    }

    /// Commits a write, with the client as its author.
    pub(super) async fn change(
        &mut self,
        thing: &TwinId,
        command: TwinCommand,
        bytes: usize,
    ) -> Result<Result<ShadowChange, Refusal>, DisconnectReason> {
        let key = &self.client.key;
        let client = Some((*key.id).into());
        let certificate = Some(Bytes::copy_from_slice(&key.certificate));
        let command = command.by(Arc::new(Author { client, certificate, ..Author::default() }));
        // Retry only a write that was certainly not committed. Repeating a committed write could undo another client's
        // later change.
        let is_busy = |refusal: &Refusal| matches!(refusal, Refusal::Busy { .. });
        match self.command_sender(thing).ask_while(command, bytes, is_busy).await? {
            Ok(CommandAnswer::BothChanged { view, before }) => Ok(Ok(ShadowChange { view, before })),
            Ok(other) => Err(DisconnectReason::NotTaken(unexpected(&other))),
            // The write may not have been committed, so disconnect without a PUBACK. The client resends the update on
            // its next connection.
            Err(refusal @ (Refusal::Unavailable { .. } | Refusal::OutcomeUnknown)) => {
                Err(DisconnectReason::NotTaken(refusal))
            }
            // The twin was deleted and recreated in another site since the access check.
            Err(Refusal::OtherSite { .. }) => Err(unauthorized_thing(thing)),
            Err(refusal) => Ok(Err(refusal)),
        }
    }
}
