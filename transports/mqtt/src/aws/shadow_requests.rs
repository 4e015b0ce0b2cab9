//! Carries out a client's shadow requests and answers them.

use std::sync::Arc;

use bytes::Bytes;
use mqtt_proto::QoS;
use tokio::io::{AsyncRead, AsyncWrite};
use twin_core::command::{ChangeKind, CommandAnswer, SectionChange, TwinCommand};
use twin_core::history::Author;
use twin_core::ids::TwinId;
use twin_core::numbers::WallTime;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::value::{Members, Value};
use twin_core::view::TwinView;
use twin_transports::server::SessionBackend;

use super::body::{self, Shadow};
use super::problem::ShadowError;
use super::request::{self, ClientToken};
use super::session::{AwsClientSession, not_its_own, unreadable};
use super::topic::{self, ShadowRequestKind};
use crate::commands::unexpected;
use crate::ended::DisconnectReason;
use crate::packet::PublishPacket;

/// The answer to an accepted request.
struct AcceptedResponse {
    body: Value,
    change: Option<ShadowChange>,
}

/// A request's effect on its thing: the twin after it, and its state version before.
struct ShadowChange {
    view: TwinView,
    before: u64,
}

impl<S: AsyncRead + AsyncWrite + Unpin, B: SessionBackend> AwsClientSession<S, B> {
    pub(super) async fn publish(&mut self, publish: PublishPacket) -> Result<(), DisconnectReason> {
        let PublishPacket { qos_pid, topic, payload } = publish;
        if qos_pid.qos() == QoS::Level2 {
            return Err(DisconnectReason::QoS2);
        }
        let Some((thing, request)) = topic::request(&topic) else {
            return self.publish_custom(qos_pid.pid(), &topic, payload).await;
        };
        if !self.may_access_thing(&thing).await? {
            return Err(not_its_own(&thing));
        }
        let (token, answer) = match payload {
            Ok(payload) => self.answer(&thing, request, &payload).await?,
            // Its token was not kept either.
            Err(refusal) => (None, Err(ShadowError::of(&refusal))),
        };
        if let Some(packet) = qos_pid.pid() {
            self.wire.puback(packet, None).await?;
        }
        let (how, body) = match answer {
            Ok(AcceptedResponse { body, change }) => {
                if let Some(ShadowChange { view, before }) = change {
                    self.tell(&thing, view, Some((&token, before))).await?;
                }
                ("accepted", body)
            }
            Err(problem) => {
                let is_heard = self.things.get(&thing).is_some_and(|thing| thing.hears("update/rejected"));
                if request == ShadowRequestKind::Update && !is_heard {
                    self.refused(&format!("update of thing {thing} refused: {}", problem.message));
                }
                ("rejected", problem.body(token.as_deref(), self.clock.wall()))
            }
        };
        self.send(&thing, &format!("{}/{how}", request.name()), &body).await
    }

    async fn answer(
        &mut self,
        thing: &TwinId,
        request: ShadowRequestKind,
        payload: &Bytes,
    ) -> Result<(ClientToken, Result<AcceptedResponse, ShadowError>), DisconnectReason> {
        let (token, members) = request::open(payload);
        let answer = match (members, request) {
            (Err(problem), _) => Err(problem),
            (Ok(_), ShadowRequestKind::Get) => self.get(thing, token.as_deref()).await?,
            (Ok(members), ShadowRequestKind::Update) => {
                self.update(thing, members, payload.len(), token.as_deref()).await?
            }
            (Ok(_), ShadowRequestKind::Delete) => self.delete(thing, token.as_deref()).await?,
        };
        Ok((token, answer))
    }

    /// The shadow, if there is one.
    async fn shadow(&mut self, thing: &TwinId) -> Result<Result<Shadow, ShadowError>, DisconnectReason> {
        Ok(match self.view(thing).await? {
            Ok(view) => match Shadow::of(&view).map_err(unreadable)? {
                shadow if shadow.exists() => Ok(shadow),
                _ => Err(ShadowError::no_shadow(thing.as_str())),
            },
            Err(refusal) => Err(ShadowError::of(&refusal)),
        })
    }

    async fn get(
        &mut self,
        thing: &TwinId,
        token: Option<&str>,
    ) -> Result<Result<AcceptedResponse, ShadowError>, DisconnectReason> {
        let shadow = self.shadow(thing).await?;
        Ok(shadow.map(|shadow| AcceptedResponse { body: shadow.whole(token, self.clock.wall()), change: None }))
    }

    async fn update(
        &mut self,
        thing: &TwinId,
        members: Members,
        bytes: usize,
        token: Option<&str>,
    ) -> Result<Result<AcceptedResponse, ShadowError>, DisconnectReason> {
        let update = match request::update(members) {
            Ok(update) => update,
            Err(problem) => return Ok(Err(problem)),
        };
        let desired = update.desired.as_ref();
        let reported = update.reported.as_ref();
        let site = self.client.site.clone();
        let command = |may_create| TwinCommand::ChangeBoth {
            site: site.clone(),
            may_create,
            desired: desired.map(request::change),
            reported: reported.map(request::change),
            state_version: update.version,
        };
        let mut changed = self.change(thing, command(false), bytes).await?;
        if matches!(changed, Err(Refusal::NotFound { .. })) {
            // An update makes the shadow, and so the thing, where its site takes things that nobody registered.
            changed = self.change(thing, command(true), bytes).await?;
            if matches!(changed, Err(Refusal::NotFound { .. })) {
                return Ok(Err(match update.version {
                    Some(_) => ShadowError::version_conflict(),
                    None => ShadowError::not_registered(thing.as_str(), &self.client.site),
                }));
            }
        }
        Ok(self.accepted(changed, |version, now| body::accepted(desired, reported, version, token, now)))
    }

    /// The twin stays, and its versions go on.
    async fn delete(
        &mut self,
        thing: &TwinId,
        token: Option<&str>,
    ) -> Result<Result<AcceptedResponse, ShadowError>, DisconnectReason> {
        if let Err(problem) = self.shadow(thing).await? {
            return Ok(Err(problem));
        }
        let all = || Some(SectionChange { at: Path::root(), kind: ChangeKind::Remove });
        let command = TwinCommand::ChangeBoth {
            site: self.client.site.clone(),
            may_create: false,
            desired: all(),
            reported: all(),
            state_version: None,
        };
        let changed = self.change(thing, command, 0).await?;
        Ok(self.accepted(changed, |version, now| body::deleted(version, token, now)))
    }

    /// The answer to a change; `body` is made of the shadow's new version and the time.
    fn accepted(
        &self,
        changed: Result<(u64, ShadowChange), Refusal>,
        body: impl FnOnce(u64, WallTime) -> Value,
    ) -> Result<AcceptedResponse, ShadowError> {
        let (version, change) = changed.map_err(|refusal| ShadowError::of(&refusal))?;
        Ok(AcceptedResponse { body: body(version, self.clock.wall()), change: Some(change) })
    }

    /// Changes a shadow, and gives its new version.
    async fn change(
        &mut self,
        thing: &TwinId,
        command: TwinCommand,
        bytes: usize,
    ) -> Result<Result<(u64, ShadowChange), Refusal>, DisconnectReason> {
        let key = &self.client.key;
        let client = Some((*key.id).into());
        let certificate = Some(Bytes::copy_from_slice(&key.certificate));
        let command = command.by(Arc::new(Author { client, certificate, ..Author::default() }));
        // Only what was surely not carried out is given again: another client may have changed the thing since.
        let is_busy = |refusal: &Refusal| matches!(refusal, Refusal::Busy { .. });
        match self.asking(thing).ask_while(command, bytes, is_busy).await? {
            Ok(CommandAnswer::BothChanged { view, before }) => {
                Ok(Ok((view.state_version().map_err(unreadable)?, ShadowChange { view, before })))
            }
            Ok(other) => Err(DisconnectReason::NotTaken(unexpected(&other))),
            // Nobody knows whether it was carried out, so that it has no PUBACK: the client says it again on its next connection.
            Err(refusal @ (Refusal::Unavailable { .. } | Refusal::OutcomeUnknown)) => {
                Err(DisconnectReason::NotTaken(refusal))
            }
            // It was deleted and made there since the certificate was looked at.
            Err(Refusal::OtherSite { .. }) => Err(not_its_own(thing)),
            Err(refusal) => Ok(Err(refusal)),
        }
    }
}
