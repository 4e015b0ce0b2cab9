//! Lists, replays and discards the dead letters of a stopped gateway.

use std::collections::HashSet;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use serde_json::{Value, json};
use twin_core::command::StateBody;
use twin_core::json::to_compact;
use twin_core::op::Op;
use twin_gateway::limits::DEAD_LETTERS_PAGE_MAX;
use twin_gateway::{
    Body, Class, DeadLetter, DeadLetterId, Gateway, ListedDeadLetter, OUTBOX_FILE, Outlook, ReplayError,
};

use crate::handled::{DeadLetterAction, HandledDeadLetters, HandledError};
use crate::replay::is_replays;

/// The action to take on dead letters.
#[derive(Clone, Debug)]
pub enum Task {
    /// Lists the dead letters, one per line. With `json`, each line is a JSON object that includes the content.
    List {
        /// Whether to print JSON.
        json: bool,
    },
    /// Replays the selected letters. [`Chosen::All`] selects only those whose replay may succeed without overwriting
    /// newer values (`Outlook::Open`).
    Replay(Chosen),
    /// Discards the selected letters.
    Discard(Chosen),
}

/// A selection of dead letters.
#[derive(Clone, Debug)]
pub enum Chosen {
    /// All dead letters.
    All,
    /// The dead letters with these ids.
    These(Vec<DeadLetterId>),
}

/// Runs a task on the outbox in `state_dir`, and writes the result to `out`. Must be called within a Tokio runtime.
pub async fn run(state_dir: PathBuf, task: Task, out: &mut dyn Write) -> anyhow::Result<()> {
    if !state_dir.join(OUTBOX_FILE).exists() {
        bail!("no {OUTBOX_FILE} in {}: specify a gateway's state directory", state_dir.display());
    }
    let gateway = Gateway::open_outbox(&state_dir)?;
    let done = carry_out(&gateway, &state_dir, task, out).await;
    gateway.shutdown().await;
    done
}

async fn carry_out(gateway: &Gateway, state_dir: &Path, task: Task, out: &mut dyn Write) -> anyhow::Result<()> {
    let handles = !matches!(task, Task::List { .. });
    let done = handle(gateway, state_dir, task, out).await;
    if handles {
        note_those_left(gateway, state_dir)?;
    }
    done
}

async fn handle(gateway: &Gateway, state_dir: &Path, task: Task, out: &mut dyn Write) -> anyhow::Result<()> {
    match task {
        Task::List { json } => list(gateway, json, out)?,
        Task::Replay(Chosen::All) => {
            let open = all_dead_letters(gateway).filter(|listed| listed.outlook == Outlook::Open);
            note(state_dir, open, DeadLetterAction::Replayed)?;
            let replayed = gateway.replay_dead_letters().await?;

            writeln!(
                out,
                "replayed={} outdated={} useless={}",
                replayed.receipts.len(),
                replayed.outdated,
                replayed.useless
            )?;
            if let Some(error) = replayed.stopped {
                bail!("the remaining dead letters were not replayed: {error}");
            }
        }
        Task::Replay(Chosen::These(ids)) => {
            note(state_dir, those(gateway, &ids), DeadLetterAction::Replayed)?;

            let mut replayed = 0;
            let mut failed = None;
            for id in ids {
                match gateway.replay_dead_letter(id).await {
                    Ok(_) => replayed += 1,
                    Err(error @ ReplayError::Disk(_)) => return Err(error.into()),
                    Err(ReplayError::NotReplayed(error)) => {
                        eprintln!("twin-sim: {error}");
                        failed = Some(error);
                    }
                }
            }

            writeln!(out, "replayed={replayed}")?;
            if failed.is_some() {
                bail!("some dead letters were not replayed");
            }
        }
        Task::Discard(chosen) => {
            let ids = match chosen {
                Chosen::These(ids) => ids,
                Chosen::All => all_dead_letters(gateway).map(|listed| listed.id).collect(),
            };
            note(state_dir, those(gateway, &ids), DeadLetterAction::Discarded)?;
            let discarded = gateway.discard_dead_letters(&ids).await?;

            writeln!(out, "discarded={discarded}")?;
            if discarded < ids.len() as u64 {
                bail!("{} of the dead letters were not found", ids.len() as u64 - discarded);
            }
        }
    }

    let backlog = gateway.status().backlog_messages;
    if backlog > 0 {
        eprintln!("twin-sim: {backlog} messages in {} will be sent when the gateway next runs", state_dir.display());
    }
    Ok(())
}

/// The existing dead letters with these ids.
fn those(gateway: &Gateway, ids: &[DeadLetterId]) -> impl Iterator<Item = ListedDeadLetter> {
    let ids: HashSet<DeadLetterId> = ids.iter().copied().collect();
    all_dead_letters(gateway).filter(move |listed| ids.contains(&listed.id))
}

/// Records the action that is about to be applied to the letters. Does nothing unless `state_dir` belongs to a CSV
/// replay, which needs the record to count refused rows.
fn note(
    state_dir: &Path,
    letters: impl Iterator<Item = ListedDeadLetter>,
    how: DeadLetterAction,
) -> Result<(), HandledError> {
    if !is_replays(state_dir) {
        return Ok(());
    }
    let mut handled = HandledDeadLetters::load(state_dir)?;
    for ListedDeadLetter { id, letter, .. } in letters {
        handled.note(id.number(), &letter, how);
    }
    handled.save(state_dir)
}

/// Removes the records of letters that are still in the outbox, as they were not handled after all.
fn note_those_left(gateway: &Gateway, state_dir: &Path) -> Result<(), HandledError> {
    if !is_replays(state_dir) {
        return Ok(());
    }
    let mut handled = HandledDeadLetters::load(state_dir)?;
    all_dead_letters(gateway).for_each(|listed| handled.forget(listed.id.number()));
    handled.save(state_dir)
}

/// Iterates over all dead letters, page by page.
pub(crate) fn all_dead_letters(gateway: &Gateway) -> impl Iterator<Item = ListedDeadLetter> {
    let mut after = None;
    let mut more = true;
    std::iter::from_fn(move || {
        if !more {
            return None;
        }
        let page = gateway.dead_letter_page(after, DEAD_LETTERS_PAGE_MAX);
        more = page.more;
        after = page.letters.last().map(|listed| listed.id).or(after);
        Some(page.letters)
    })
    .flatten()
}

fn list(gateway: &Gateway, json: bool, out: &mut dyn Write) -> anyhow::Result<()> {
    for ListedDeadLetter { id, letter, outlook } in all_dead_letters(gateway) {
        let line = if json { object(id, &letter, outlook).to_string() } else { line(id, &letter, outlook) };
        match writeln!(out, "{line}") {
            // The reader has closed the pipe.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
            written => written.context("cannot write the list")?,
        }
    }
    let dropped = gateway.status().dead_letters_dropped;
    if dropped > 0 {
        eprintln!("twin-sim: {dropped} older dead letters were dropped to free up space");
    }
    Ok(())
}

const fn class(letter: &DeadLetter) -> &'static str {
    match letter.class {
        Class::State => "state",
        Class::Alarm => "alarm",
        Class::Event => "event",
    }
}

const fn outlook_word(outlook: Outlook) -> &'static str {
    match outlook {
        Outlook::Open => "open",
        Outlook::Outdated => "outdated",
        Outlook::None(_) => "useless",
    }
}

fn line(id: DeadLetterId, letter: &DeadLetter, outlook: Outlook) -> String {
    let DeadLetter { twin, code, message, .. } = letter;
    format!("{id}\t{twin}\t{}\t{}\t{code}\t{message}", class(letter), outlook_word(outlook))
}

fn object(id: DeadLetterId, letter: &DeadLetter, outlook: Outlook) -> Value {
    json!({
        "id": id.to_string(),
        "twin": letter.twin.as_str(),
        "class": class(letter),
        "stay": { "boot": letter.stay.boot.get(), "counter": letter.stay.counter },
        "first": letter.first.get(),
        "last": letter.last.get(),
        "code": letter.code,
        "message": letter.message,
        "outlook": outlook_word(outlook),
        "why": if let Outlook::None(why) = outlook { Some(why) } else { None },
        "body": letter.body.as_ref().map(body),
    })
}

/// Converts a twin value to a `serde_json` value.
fn plain(value: &twin_core::value::Value) -> Value {
    serde_json::from_str(&to_compact(value)).unwrap_or_default()
}

fn body(body: &Body) -> Value {
    match body {
        Body::Event(name, payload) => json!({ "event": name, "payload": plain(payload) }),
        Body::State(StateBody::Report(ops)) => json!({ "report": ops.iter().map(op).collect::<Vec<_>>() }),
        Body::State(StateBody::DesiredApplied(version)) => json!({ "desiredApplied": version.get() }),
        Body::State(StateBody::DesiredRejected { path, version, reason }) => {
            json!({ "desiredRejected": { "path": path.to_string(), "version": version.get(), "reason": reason } })
        }
        Body::State(StateBody::Lost) | Body::Alarm(None) => json!("lost"),
        Body::Alarm(Some(alarm)) => {
            json!({ "alarm": alarm.name, "severity": alarm.severity.name(), "payload": plain(&alarm.payload) })
        }
    }
}

fn op(op: &Op) -> Value {
    match op {
        Op::Set { path, value } => json!({ "set": path.to_string(), "value": plain(value) }),
        Op::Replace { path, value } => json!({ "replace": path.to_string(), "value": plain(value) }),
        Op::Remove { path } => json!({ "remove": path.to_string() }),
    }
}
