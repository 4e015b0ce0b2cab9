//! `twinctl twin import` and `twinctl twin apply`: send a file of items to the node, and report their outcomes.
//!
//! Each slice is one batch request of [`twin_client`]. If a request fails, the items without a result are retried.
//! Unlike the client's own retries, these are reported, and go on as long as they make progress. A slice may repeat a
//! twin, so that a file that is sorted by twin needs no more requests than any other.
//!
//! **Invariant:** the items of one twin take effect in order, even with retries: when an item is retried, so are the
//! later items of its twin.
//!
//! A conditional item that was applied would be refused on retry, since it invalidated its own condition. So it gets an
//! idempotency key, under which the node remembers its outcome. Other items get no key: repeating them changes nothing,
//! and a twin remembers only eight keys, which its other clients need too.

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::io::{self, BufReader};
use std::path::Path;

use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;
use twin_client::{BatchResult, BatchResults, Problem};

use super::interrupt::InterruptListener;
use super::items::{BulkItemReader, FilePosition};
use super::progress::BulkProgressBar;
use super::removals;
use super::resume::BulkResumeState;
use super::retry::RetryBudget;
use super::run::ApplyRunId;
use super::slices::{BulkBatchReader, PendingBulkItem};
use crate::client::Client;
use crate::failure::CommandError;
use crate::input::InputReader;
use crate::limits::BULK_FAILURES_SHOWN_MAX;
use crate::output::{self, ResultPrinter};
use crate::table::printable;

/// Carries out `twinctl twin import`.
pub(crate) fn import(client: &Client, output: ResultPrinter, file: &Path) -> Result<(), CommandError> {
    removals::confirm(client, output, file)?;
    BulkFileSender::new(client, output, "imports", "imported", None).run(file)
}

/// Carries out `twinctl twin apply`. With `run`, resumes an interrupted run.
pub(crate) fn apply(
    client: &Client,
    output: ResultPrinter,
    file: &Path,
    run: Option<ApplyRunId>,
) -> Result<(), CommandError> {
    BulkFileSender::new(client, output, "twins:batchUpdate", "applied", Some(run.unwrap_or_else(ApplyRunId::begin)))
        .run(file)
}

/// The error code that the node returns when a twin has reached its limit of remembered idempotency keys.
const KEYS_USED_UP: &str = "idempotency-keys-used-up";

/// The outcome of an item.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct BulkItemOutcome {
    status: u16,
    /// Members that the node ignored.
    #[serde(default)]
    ignored: Vec<String>,
    /// The reason why the imported device cannot authenticate; `None` if the node reported no such problem.
    #[serde(default)]
    locked_out: Option<String>,
    /// Whether a group credential covers the device.
    #[serde(default)]
    in_group: bool,
}

struct BulkFileSender<'a> {
    client: &'a Client,
    output: ResultPrinter,
    path: &'static str,
    word: &'static str,
    /// Provides the idempotency keys of conditional items.
    run: Option<ApplyRunId>,
    patience: RetryBudget,
    /// Whether any item has been given an idempotency key.
    has_named: bool,
    is_recoded: bool,
    items: u64,
    created: u64,
    ignored: BTreeSet<String>,
    /// The number of devices that cannot sign in.
    locked_out: u64,
    /// The number of devices that a group credential covers.
    in_group: u64,
    /// The number of failed items by error code.
    failed: BTreeMap<String, u64>,
    shown: u64,
}

impl<'a> BulkFileSender<'a> {
    fn new(
        client: &'a Client,
        output: ResultPrinter,
        path: &'static str,
        word: &'static str,
        run: Option<ApplyRunId>,
    ) -> Self {
        Self {
            client,
            output,
            path,
            word,
            run,
            patience: RetryBudget::new(),
            has_named: false,
            is_recoded: false,
            items: 0,
            created: 0,
            ignored: BTreeSet::new(),
            locked_out: 0,
            in_group: 0,
            failed: BTreeMap::new(),
            shown: 0,
        }
    }

    fn run(mut self, file: &Path) -> Result<(), CommandError> {
        let wrong = |error: io::Error| CommandError::Usage(format!("{}: {error}", file.display()));
        let given = InputReader::open_text(file).map_err(wrong)?;
        if given.length().is_some() {
            whole(file).map_err(wrong)?;
        }
        self.is_recoded = given.is_recoded;

        let progress = BulkProgressBar::new(given.length());
        let mut slices = BulkBatchReader::of(BufReader::with_capacity(256 * 1024, given), self.run).map_err(wrong)?;
        let has_lines = slices.items.has_lines();
        let begun = self.standing(file, slices.items.place(), has_lines);
        let interrupt = InterruptListener::listen(begun, progress.bar())
            .map_err(|error| CommandError::Usage(format!("failed to install signal handlers: {error}")))?;

        let stopped = loop {
            let (slice, unread) = slices.next();
            let is_last = slice.is_empty();
            if !self.has_named && slice.iter().any(|item| item.key.is_some()) {
                self.has_named = true;
                self.name(file, &progress);
            }
            // If a line is unreadable, still send the items that precede it, so that the resume position is exact.
            if let Err(stop) = self.send(slice, &progress) {
                break Some(stop);
            }
            progress.at(self.items, slices.items.bytes());
            interrupt.at(self.standing(file, slices.items.place(), has_lines));
            if let Some(error) = unread {
                break Some(BulkSendAbort { place: slices.items.place(), why: wrong(error) });
            }
            if is_last {
                break None;
            }
        };

        if !self.ignored.is_empty() && !self.output.json {
            let names = self.ignored.iter().map(|name| printable(name)).collect::<Vec<_>>().join(", ");
            progress.say(&format!("ignored fields: {names}"));
        }
        if let Some(lacks) = slices.lacks().filter(|_| stopped.is_none()) {
            progress.say(&format!("{}: {lacks}", file.display()));
        }
        drop(progress);
        self.tell(file, stopped, has_lines)
    }

    /// Prints the resume command before the first item with an idempotency key is sent, since a killed process cannot
    /// print it.
    fn name(&self, file: &Path, progress: &BulkProgressBar) {
        if let Some(run) = self.run {
            let file = file.display();
            progress.say(&format!("if interrupted, resume with `twinctl twin apply {file} --run {run}`"));
        }
    }

    /// Sends a slice, and retries until each of its items has an outcome.
    fn send(&mut self, slice: Vec<PendingBulkItem>, progress: &BulkProgressBar) -> Result<(), BulkSendAbort> {
        let mut waiting: VecDeque<PendingBulkItem> = slice.into();
        while !waiting.is_empty() {
            let mut again = ItemsToRetry::default();
            let broken = match self.client.send_batch(self.path, waiting.iter().map(PendingBulkItem::line)) {
                Ok(results) => self.take_results(results, &mut waiting, &mut again, progress),
                Err(failure) => {
                    if matches!(failure, CommandError::Unreachable { was_sent: true, .. }) {
                        // The node may have applied the items, so retry to learn their outcomes.
                        self.patience.reached();
                    }
                    Err(failure)
                }
            };

            let broken = broken.err().or_else(|| again.why.take());
            // Queue the items to retry ahead of the items that got no result.
            waiting = again.items.into_iter().chain(waiting).collect();
            if let Some(failure) = broken {
                // Retries preserve the file's order, so the front item is the earliest without an outcome.
                let place = waiting.front().map_or_default(|item| item.place);
                self.patience.wait(failure, |line| progress.say(line)).map_err(|why| BulkSendAbort { place, why })?;
            }
        }
        Ok(())
    }

    /// Reads one result per item, in order, and removes the answered items from `waiting`.
    fn take_results(
        &mut self,
        results: BatchResults<BulkItemOutcome>,
        waiting: &mut VecDeque<PendingBulkItem>,
        again: &mut ItemsToRetry,
        progress: &BulkProgressBar,
    ) -> Result<(), CommandError> {
        self.patience.reached();
        for result in results {
            let BatchResult { fields: outcome, line: result, .. } = result?;
            let Some(mut item) = waiting.pop_front() else { break };
            if again.takes(&mut item, outcome.status, &result) {
                again.items.push(item);
                continue;
            }

            self.patience.refill();
            self.items += 1;
            self.ignored.extend(outcome.ignored);
            self.in_group += u64::from(outcome.in_group);
            if let Some(why) = &outcome.locked_out {
                self.locked_out += 1;
                self.show(&item, &result, &format!("the device cannot sign in: {why}"), progress)?;
            }
            match outcome.status {
                201 => self.created += 1,
                200..=299 => {}
                _ => self.refused(&item, &result, progress)?,
            }
        }
        Ok(())
    }

    fn refused(
        &mut self,
        item: &PendingBulkItem,
        result: &[u8],
        progress: &BulkProgressBar,
    ) -> Result<(), CommandError> {
        let problem: Problem = serde_json::from_slice(result).unwrap_or_default();
        let code = problem.code.clone().unwrap_or_else(|| problem.status.to_string());
        *self.failed.entry(code.clone()).or_default() += 1;
        self.show(
            item,
            result,
            &format!("{code}: {}", crate::failure::with_flags(&problem.detail.unwrap_or_default())),
            progress,
        )
    }

    /// Reports an item's failure or warning.
    fn show(
        &mut self,
        item: &PendingBulkItem,
        result: &[u8],
        said: &str,
        progress: &BulkProgressBar,
    ) -> Result<(), CommandError> {
        if self.output.json {
            // Print the node's result verbatim, with the item's line number.
            let result: &RawValue = serde_json::from_slice(result).map_err(|error| CommandError::Answer {
                url: self.client.base().to_owned(),
                reason: error.to_string(),
            })?;
            return output::line(&format!(r#"{{"line":{},"result":{}}}"#, item.place.line, result.get().trim()));
        }
        self.shown += 1;
        if self.shown <= BULK_FAILURES_SHOWN_MAX {
            // An item that is not JSON has no id.
            let id = if item.id.is_empty() { String::new() } else { format!("{}: ", printable(&item.id)) };
            progress.say(&format!("line {}: {id}{}", item.place.line, printable(said)));
        }
        Ok(())
    }

    fn standing(&self, file: &Path, next: FilePosition, has_lines: bool) -> BulkResumeState {
        let failed: u64 = self.failed.values().sum();
        let run = self.run.filter(|_| self.has_named);
        let word = self.word;
        let items = self.items;
        let done = self.items - failed;
        BulkResumeState { file: file.to_owned(), word, items, done, next, has_lines, is_recoded: self.is_recoded, run }
    }

    fn tell(self, file: &Path, stopped: Option<BulkSendAbort>, has_lines: bool) -> Result<(), CommandError> {
        let failed: u64 = self.failed.values().sum();
        let done = self.items - failed;

        // If no item has an outcome, return the error without a summary.
        let stopped = match stopped {
            Some(BulkSendAbort { why, .. }) if self.items == 0 && !matches!(why, CommandError::Usage(_)) => {
                return Err(why);
            }
            // The process that reads our output has closed the pipe.
            Some(BulkSendAbort { why, .. }) if why.is_broken_pipe() => return Err(why),
            stopped => stopped,
        };

        if self.output.json {
            let mut summary = json!({"items": self.items, "done": done, "created": self.created, "failed": failed});
            if let Some(members) = summary.as_object_mut().filter(|_| !self.ignored.is_empty() || self.locked_out > 0) {
                members.insert("ignored".to_owned(), json!(self.ignored));
                members.insert("lockedOut".to_owned(), self.locked_out.into());
            }
            if let Some(members) = summary.as_object_mut().filter(|_| self.in_group > 0) {
                members.insert("inGroup".to_owned(), self.in_group.into());
            }
            if let (Some(stop), Some(members)) = (&stopped, summary.as_object_mut()) {
                members.insert("stoppedAtLine".to_owned(), stop.place.line.into());
                if !has_lines {
                    members.insert("stoppedAtByte".to_owned(), stop.place.at.into());
                }
            }
            output::line(&summary.to_string())?;
        } else {
            let counts = [(self.created, "new"), (self.in_group, "in a group"), (self.locked_out, "cannot sign in")];
            let mut parts = vec![format!("{done} of {} twins {}", self.items, self.word)];
            parts.extend(
                counts.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} of them {what}")),
            );
            output::line(&parts.join(", "))?;
        }

        if let Some(BulkSendAbort { place, why }) = stopped {
            return Err(self.standing(file, place, has_lines).stopped(why));
        }
        if failed == 0 {
            return Ok(());
        }
        let by_code = self.failed.iter().map(|(code, count)| format!("{} {count}", printable(code)));
        Err(CommandError::Items { failed, items: self.items, by_code: by_code.collect::<Vec<_>>().join(", ") })
    }
}

/// Validates a file that is not NDJSON, such as an array, so that a malformed or truncated file is not partially sent.
/// Holds one item in memory at a time.
fn whole(file: &Path) -> io::Result<()> {
    let mut items = BulkItemReader::of(BufReader::with_capacity(256 * 1024, InputReader::open_text(file)?))?;
    while !items.has_lines() {
        match items.next() {
            Ok(Some(_)) => {}
            Ok(None) => break,
            Err(error) => {
                let line = items.place().line;
                return Err(io::Error::new(error.kind(), format!("line {line}: {error}; nothing was sent")));
            }
        }
    }
    Ok(())
}

/// Why sending stopped early, and the position of the first item without an outcome.
struct BulkSendAbort {
    place: FilePosition,
    why: CommandError,
}

/// Items that the node refused temporarily (429 or 503), and later items of their twins.
#[derive(Default)]
struct ItemsToRetry {
    items: Vec<PendingBulkItem>,
    ids: HashSet<String>,
    /// The last refusal.
    why: Option<CommandError>,
}

impl ItemsToRetry {
    /// Returns whether the item must be retried. Removes its idempotency key if that would hinder the retry.
    fn takes(&mut self, item: &mut PendingBulkItem, status: u16, result: &[u8]) -> bool {
        if matches!(status, 429 | 503) {
            let problem: Problem = serde_json::from_slice(result).unwrap_or_default();
            self.ids.insert(item.id.clone());
            if problem.code.as_deref() == Some(KEYS_USED_UP) && item.key.take().is_some() {
                // `twinctl` added this idempotency key, not the user, so drop it rather than wait minutes for a free
                // key slot.
                return true;
            }
            self.why = Some(CommandError::Refused(Box::new(problem)));
            return true;
        }
        // True if the item overtook an earlier item of its twin that must be retried.
        let is_early = self.ids.contains(&item.id);
        if is_early {
            // The item must be applied again after the earlier item, and its idempotency key would prevent that.
            item.key = None;
        }
        is_early
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_includes_later_items_of_the_same_twin() {
        let mut again = ItemsToRetry::default();
        assert!(!again.takes(&mut PendingBulkItem::of("a"), 200, b"{}"));
        assert!(again.takes(&mut PendingBulkItem::of("a"), 429, b"{\"status\":429}"));
        assert!(!again.takes(&mut PendingBulkItem::of("b"), 200, b"{}"));
        assert!(again.takes(&mut PendingBulkItem::of("a"), 200, b"{}"));
        assert!(matches!(again.why, Some(CommandError::Refused(problem)) if problem.status == 429));
    }

    #[test]
    fn generated_key_is_dropped_when_twin_has_no_free_slot() {
        let used_up = format!("{{\"status\":429,\"code\":\"{KEYS_USED_UP}\"}}");
        let mut again = ItemsToRetry::default();
        let mut keyed = PendingBulkItem::of("b");
        keyed.key = Some("k".to_owned());
        assert!(again.takes(&mut keyed, 429, used_up.as_bytes()) && again.why.is_none(), "retried without delay");
        assert_eq!(keyed.key, None);
        assert!(
            again.takes(&mut PendingBulkItem::of("c"), 429, used_up.as_bytes()) && again.why.is_some(),
            "a user's own key is kept"
        );
    }
}
