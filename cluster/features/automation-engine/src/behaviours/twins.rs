//! Operations on the behaviour of a single twin, which run on the leader of its cell. If `limit` is set, twins outside
//! that site are treated as missing.
//!
//! A message's idempotency key takes one of the twin's eight slots for the idempotency keys of changes, so it needs no
//! extra row. Clients send no key by default, since a few messages would evict the keys of the twin's writers.

use twin_automation::{
    BehaviourCause, BehaviourOutput, BehaviourView, Environment as _, LocalTime, Message, TwinRequest, TwinResponse,
    TwinSnapshot, twin_request,
};
use twin_consensus::refusals::owner_changed;
use twin_core::grain::TurnHook as _;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::used_keys::KeyedChange;
use twin_core::value::Value;
use twin_runner::{Code, FailureKind, Turn};

use super::editing::refusal_of;
use super::round::retry_crashed;
use crate::feature::Automation;

/// A message from the back office that has been committed to its twin's mailbox.
#[derive(Debug)]
pub struct PostedMessage {
    /// The message's id.
    pub id: String,
    /// True if an earlier request with the same idempotency key already committed the message.
    pub is_replayed: bool,
}

/// The result of a dry run: a turn whose effects are not committed.
#[derive(Debug)]
#[non_exhaustive]
pub struct DryRun {
    /// The JSON that the code was called with.
    pub input: String,
    /// The JSON that the code returned, if any.
    pub output: Option<Vec<u8>>,
    /// Why the turn would fail. Covers only the code and its output: filters on writes and the twin's own limits are
    /// not checked.
    pub error: Option<String>,
    /// The lines that the code logged.
    pub logs: Vec<String>,
}

impl Automation {
    /// Reads the state of a twin's behaviour. Returns `None` if no behaviour selects the twin.
    pub async fn behaviour(&self, twin: &TwinId, limit: Option<&SiteId>) -> Result<Option<BehaviourView>, Refusal> {
        self.ask_twin(twin, limit, twin_request::Behaviour).await
    }

    /// Commits a message from the back office to a twin's mailbox. `once` holds the request's idempotency key. Returns
    /// `None` if the twin has no behaviour that accepts messages.
    pub async fn send_message(
        &self,
        twin: &TwinId,
        limit: Option<&SiteId>,
        (name, payload): (DefinitionName, &Value),
        once: Option<KeyedChange>,
    ) -> Result<Option<PostedMessage>, Refusal> {
        let runtime = self.leader()?.runtime;
        let id = match &once {
            // The twin does not store the message id, so derive it from the idempotency key to give a retry the same
            // id.
            Some(KeyedChange { key, fingerprint }) => format!("{:016x}-{key}", fingerprint.0),
            None => format!("{:016x}{:016x}", runtime.nonce(), runtime.nonce()),
        };

        let message = Message::of_back_office(id.clone(), twin.clone(), name, payload)?;
        if !runtime.is_active() {
            return self.behaviour(twin, limit).await.map(|_| None);
        }

        self.create_for(twin, limit, &BehaviourCause::Message(Box::new(message.clone()))).await?;
        Ok(match self.post_message(limit, message, once).await? {
            TwinResponse::Done => Some(PostedMessage { id, is_replayed: false }),
            TwinResponse::Replayed => Some(PostedMessage { id, is_replayed: true }),
            _ => None,
        })
    }

    /// Runs code on a copy of a twin, and commits nothing. See [`TwinSnapshot::prepare_trial`] for `trial`.
    pub async fn dry_run(&self, twin: &TwinId, code: &Code, trial: &Value) -> Result<DryRun, Refusal> {
        let state = self.behaviour(twin, None).await?.and_then(|view| view.state);
        let leader = self.leader()?;
        let ids = [twin.clone()];
        let stored =
            leader.blocking(move |leader| leader.cell.read_twins(&ids)?.pop().ok_or_else(owner_changed)?).await?;

        let mut snapshot = TwinSnapshot::of(&stored, state).ok_or_else(owner_changed)?;
        let cause = snapshot.prepare_trial(trial)?;
        let now = self.cell.clock().wall();
        snapshot.local_time =
            leader.runtime.utc_offset_s(&snapshot.site, now).map(|offset_s| LocalTime { at: now, offset_s });
        let input = snapshot.input(&cause, now);

        let mut runner = leader.runtime.settings.runners.lock_any().await;
        let turn = runner.run(code, input.as_bytes()).await;
        let Turn { output, logs, .. } = retry_crashed(&mut runner, code, &input, turn).await;

        let error = match &output {
            Ok(output) => BehaviourOutput::parse(output, &cause).err().map(|refusal| refusal.to_string()),
            Err(failure) if failure.kind == FailureKind::Unavailable => return Err(refusal_of(failure.clone())),
            Err(failure) => Some(failure.to_string()),
        };
        Ok(DryRun { input, output: output.ok(), error, logs })
    }

    pub(super) async fn post_message(
        &self,
        limit: Option<&SiteId>,
        message: Message,
        once: Option<KeyedChange>,
    ) -> Result<TwinResponse, Refusal> {
        let twin = message.to.clone();
        let bytes = message.payload.len();
        let command = match once {
            Some(KeyedChange { key, fingerprint }) => {
                TwinRequest::KeyedMessage { message: Box::new(message), key, fingerprint }.command()
            }
            None => TwinRequest::Message(Box::new(message)).command(),
        };
        TwinResponse::decode(&self.cell.call(&twin, command, bytes, limit).await?)
    }
}
