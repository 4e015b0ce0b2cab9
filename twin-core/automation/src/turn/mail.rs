//! Puts the causes of a behaviour's turns into the twin's mailbox.
//!
//! **Invariant:** a change of a section is never refused because the mailbox is full. When the mailbox is half full,
//! the change is only counted, and one later item represents all counted changes.
//!
//! External causes may fill only three quarters of a mailbox. Otherwise a mailbox full of causes that all send messages
//! could never drain.

use twin_core::event::TwinEventKind;
use twin_core::json::to_compact;
use twin_core::op::Op;
use twin_core::refusal::Refusal;
use twin_core::used_keys::KeyedChange;
use twin_core::value::{Members, Value};

use super::behaviour::TwinBehaviour;
use super::cause::Report;
use super::turn::Turn;
use super::writes::insert;
use crate::behaviour::{BehaviourCause, CauseKind, MailItem, Message};
use crate::limits::{MAIL_PAYLOAD_BYTES_MAX, MAIL_RETRY_MS, mailbox_merge_bytes, mailbox_refuse_bytes};
use crate::request::TwinResponse;

/// The refusal of an event or a message that finds the site's mailbox full.
pub(super) fn mailbox_full() -> Refusal {
    Refusal::Busy {
        what: "the input queue of the site's behaviours (user scripts) is full".to_owned(),
        retry_after_ms: MAIL_RETRY_MS,
    }
}

impl TwinBehaviour<'_> {
    /// Posts a mailbox item for each behaviour cause in the turn's command. Called before any rule has written to
    /// `desired`.
    pub(super) fn post_causes(&mut self, turn: &mut Turn<'_, '_>, report: Option<&Report>) {
        if turn.selection.behaviour.is_none() {
            return;
        }
        if let Some(report) = report {
            self.post_report(turn, report);
        }
        for at in 0..turn.hooked.step().events.len() {
            let (section, patch) = match &turn.hooked.step().events[at].kind {
                TwinEventKind::Desired { ops, .. } if runs_on(turn, CauseKind::Desired) => {
                    (CauseKind::Desired, patch_text(ops))
                }
                TwinEventKind::Tags { ops, .. } if runs_on(turn, CauseKind::Tags) => (CauseKind::Tags, patch_text(ops)),
                TwinEventKind::Event { name, payload } if runs_on(turn, CauseKind::Event) => {
                    let payload = (payload.len() <= MAIL_PAYLOAD_BYTES_MAX).then(|| payload.to_text());
                    let cause = BehaviourCause::Event { name: name.clone(), payload };
                    post_cause(turn, cause);
                    continue;
                }
                _ => continue,
            };
            self.post_change(turn, section, patch, 0);
        }
    }

    pub(super) fn post_report(&mut self, turn: &mut Turn<'_, '_>, report: &Report) {
        if runs_on(turn, CauseKind::Reported) {
            let patch = report.ops.as_ref().and_then(|ops| patch_text(&ops.unpack()));
            self.post_change(turn, CauseKind::Reported, patch, report.age_ms);
        }
    }

    /// Posts one item for each section with merged changes, once `merged_until` has passed.
    pub(super) fn post_merged(&mut self, turn: &mut Turn<'_, '_>) {
        let until = self.state.as_ref().and_then(|state| state.merged_until);
        if until.is_none_or(|until| turn.now() < until) {
            return;
        }
        let is_crowded = is_mailbox_crowded(turn);
        let Some(state) = self.edit_state(turn) else { return };
        state.merged_until = None;
        for (section, count) in std::mem::take(&mut state.merged) {
            if is_crowded || section == CauseKind::Reported && self.is_throttled(turn) {
                self.merge(turn, section, count);
            } else {
                post_cause(turn, BehaviourCause::Change { section, patch: None, count, age_ms: 0 });
            }
        }
    }

    /// Counts changes of a section, which are later posted as one merged item.
    pub(super) fn merge(&mut self, turn: &mut Turn<'_, '_>, section: CauseKind, count: u64) {
        let retry_at = turn.now().plus(MAIL_RETRY_MS);
        let Some(state) = self.edit_state(turn) else { return };
        state.merged_until.get_or_insert(retry_at);
        match state.merged.iter_mut().find(|(merged, _)| *merged == section) {
            Some((_, merged)) => *merged += count,
            None => state.merged.push((section, count)),
        }
    }

    fn post_change(&mut self, turn: &mut Turn<'_, '_>, section: CauseKind, patch: Option<String>, age_ms: u64) {
        let mut merged = self.state.iter().flat_map(|state| &state.merged);
        let is_merging = merged.any(|(merged, _)| *merged == section);
        if is_merging || is_mailbox_crowded(turn) || section == CauseKind::Reported && self.is_throttled(turn) {
            self.merge(turn, section, 1);
        } else {
            post_cause(turn, BehaviourCause::Change { section, patch, count: 1, age_ms });
        }
    }
}

/// Accepts a message from a back office or from another site. Its idempotency key is recorded only if the message is
/// accepted.
pub(super) fn take_message(
    turn: &mut Turn<'_, '_>,
    message: Box<Message>,
    once: Option<KeyedChange>,
) -> Result<TwinResponse, Refusal> {
    // Check the idempotency key first, since the behaviour or the mailbox may have changed after an earlier attempt was
    // accepted.
    if let Some(once) = &once
        && turn.hooked.has_key(once)?
    {
        return Ok(TwinResponse::Replayed);
    }

    let cause = BehaviourCause::Message(message);
    if !turn.behaviour().is_some_and(|behaviour| behaviour.takes(&cause, &turn.site)) {
        return Ok(TwinResponse::NotFound);
    }
    if is_mailbox_full(turn) {
        return Err(mailbox_full());
    }
    if let Some(once) = once {
        turn.hooked.record_key(once)?;
    }
    post_cause(turn, cause);
    Ok(TwinResponse::Done)
}

pub(super) fn post_cause(turn: &mut Turn<'_, '_>, cause: BehaviourCause) {
    let incarnation = turn.hooked.twin().incarnation().unwrap_or_default();
    turn.effects.mail.push(MailItem { incarnation, cause });
}

pub(super) fn runs_on(turn: &Turn<'_, '_>, kind: CauseKind) -> bool {
    turn.behaviour().is_some_and(|behaviour| behaviour.on.contains(&kind))
}

/// Returns true if the site's mailbox is so full that events, reminders and messages from outside the site must wait.
pub(super) fn is_mailbox_full(turn: &Turn<'_, '_>) -> bool {
    turn.environment.mail_bytes(&turn.site).mailbox >= mailbox_refuse_bytes()
}

fn is_mailbox_crowded(turn: &Turn<'_, '_>) -> bool {
    turn.environment.mail_bytes(&turn.site).mailbox >= mailbox_merge_bytes()
}

/// Renders operations as a merge patch; `None` if the patch is too large.
fn patch_text(ops: &[Op]) -> Option<String> {
    let mut patch = Members::new();
    for op in ops {
        match op {
            Op::Set { path, value: Value::Object(members) } | Op::Replace { path, value: Value::Object(members) }
                if path.is_root() =>
            {
                patch.extend(members.clone());
            }
            Op::Set { path, value } | Op::Replace { path, value } => insert(&mut patch, path.keys(), value),
            Op::Remove { path } => insert(&mut patch, path.keys(), &Value::Null),
        }
    }
    Some(to_compact(&Value::Object(patch))).filter(|text| text.len() <= MAIL_PAYLOAD_BYTES_MAX)
}
