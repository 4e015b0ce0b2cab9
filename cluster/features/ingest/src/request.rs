//! Splits a request's body into messages, and delivers them to their cells.
//!
//! **Invariant:** a message that names no twin, or that the template's message map cannot read, never fails the
//! request, because senders disable a failing webhook. A message without a decided outcome always fails the request.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use twin_automation::limits::MESSAGE_BYTES_MAX;
use twin_automation::{Definitions, Ingested, MessageMap};
use twin_automation_engine::Automation;
use twin_cluster::FIRST_CELL;
use twin_core::availability::clipped;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::numbers::{CellId, WallTime};
use twin_core::refusal::Refusal;

use crate::feature::{Ingest, request};
use crate::limits::{HOLD, ITEMS_MAX, NOTE_TIMEOUT, PROBLEMS_MAX, REASON_BYTES_MAX, RETRY_PAUSE};
use crate::problems::MessageProblem;

/// The outcomes of a request's messages.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Tally {
    /// Messages whose values were applied to their twins.
    pub taken: u64,
    /// Messages that do not match any twin that the template feeds.
    pub unknown: u64,
    /// Messages that the template's map could not read, or could read only in part.
    pub unreadable: u64,
    /// The first few messages that were not accepted.
    pub problems: Vec<MessageProblem>,
    /// The messages whose ids have no twin.
    without_twin: Vec<(TwinId, String)>,
}

impl Tally {
    fn add(&mut self, twin: Option<&TwinId>, outcome: Ingested, at: WallTime) {
        let (count, reason) = match outcome {
            Ingested::Taken => (&mut self.taken, None),
            Ingested::Unknown(reason) => (&mut self.unknown, Some(reason)),
            Ingested::Unreadable(reason) => (&mut self.unreadable, Some(reason)),
        };
        *count += 1;
        if let Some(reason) = reason.filter(|_| self.problems.len() < PROBLEMS_MAX) {
            self.problems.push(MessageProblem { at, twin: twin.cloned(), reason: clipped(&reason, REASON_BYTES_MAX) });
        }
    }
}

/// Why a request fails.
#[derive(Debug)]
pub enum IngestError {
    /// There is no such template, or its `messages` setting has no `twin` member.
    NoMap,
    /// The body has too many messages. None was accepted.
    TooMany(String),
    /// Some messages have no outcome. Others may have been accepted; retrying them duplicates their events, but has no
    /// other effect.
    Undecided(Refusal),
}

/// The messages that have no outcome yet, grouped by twin. Each twin's messages are ordered oldest first.
type Pending = BTreeMap<TwinId, Vec<String>>;

impl Ingest {
    /// Ingests the messages in a request's body. If `limit` names a site, twins of other sites count as nonexistent.
    pub async fn take(
        &self,
        template: &DefinitionName,
        limit: Option<&SiteId>,
        body: &[u8],
    ) -> Result<Tally, IngestError> {
        let until = Instant::now() + HOLD;

        let mut definitions =
            self.cell.feature::<Automation>().compiled_definitions().map_err(IngestError::Undecided)?;
        if !definitions.message_map(template).is_some_and(MessageMap::names_twins) {
            // This node's copy of the registry may lag, so catch up and look for the template again.
            self.cell.confirm_registry().await.map_err(IngestError::Undecided)?;
            definitions = self.cell.feature::<Automation>().compiled_definitions().map_err(IngestError::Undecided)?;
        }
        let map = definitions.message_map(template).filter(|map| map.names_twins()).ok_or(IngestError::NoMap)?;

        let mut tally = Tally::default();
        let mut pending = split(map, body, &mut tally, self.cell.clock().wall())?;
        let found = (template.clone(), definitions.revision);
        let deliver = async {
            self.deliver(&found, limit, &mut pending, &mut tally).await;
            while !pending.is_empty() {
                sleep_until(Instant::now() + RETRY_PAUSE).await;
                self.deliver(&found, limit, &mut pending, &mut tally).await;
            }
        };
        if timeout_at(until, deliver).await.is_err() {
            // Deliver empty lists, to tell busy leaders from missing ones.
            pending.values_mut().for_each(Vec::clear);
            drop(timeout(NOTE_TIMEOUT, self.deliver(&found, limit, &mut pending, &mut tally)).await);
            return Err(IngestError::Undecided(timed_out(pending.is_empty())));
        }

        if !tally.problems.is_empty() {
            let note = request::Problems { template: template.clone(), problems: tally.problems.clone() };
            drop(timeout(NOTE_TIMEOUT, self.cell.ask::<Self, _>(FIRST_CELL, note)).await);
        }
        self.note_unknown(&definitions, map, std::mem::take(&mut tally.without_twin)).await;

        Ok(tally)
    }

    /// Reports the unknown device ids whose message contains a property that has a binding limit.
    async fn note_unknown(&self, definitions: &Definitions, map: &MessageMap, messages: Vec<(TwinId, String)>) {
        let is_limited =
            |message: &str| {
                let message = twin_mapping::parse_message(message.as_bytes()).unwrap_or_default();
                map.values.samples(&message, None, &|_| Ok(())).into_iter().flatten().any(|sample| {
                    definitions.limited_properties().any(|path| sample.values.contains_key(&*path.keys()[0]))
                })
            };
        let ids: Vec<TwinId> =
            messages.into_iter().filter(|(_, message)| is_limited(message)).map(|(id, _)| id).collect();
        self.report_unknown(ids).await;
    }

    /// Tells the default site's cell of ids whose readings reach no twin.
    pub(crate) async fn report_unknown(&self, ids: Vec<TwinId>) {
        if !ids.is_empty()
            && let Ok(Some(cell)) = self.cell.cell_of_site(&SiteId::default_site())
        {
            drop(timeout(NOTE_TIMEOUT, self.cell.ask::<Self, _>(cell, request::Unknown(ids))).await);
        }
    }

    /// Sends each cell its pending messages in one request, and removes those that get an outcome from `pending`.
    async fn deliver(
        &self,
        template: &(DefinitionName, u64),
        limit: Option<&SiteId>,
        pending: &mut Pending,
        tally: &mut Tally,
    ) {
        let mut by_cell: BTreeMap<CellId, Vec<(TwinId, Vec<String>)>> = BTreeMap::new();
        for (twin, messages) in &*pending {
            // Only a site's own cell can decide that the site lacks a twin.
            let cell = match limit {
                Some(site) => self.cell.cell_of_site(site).map(|cell| cell.unwrap_or(FIRST_CELL)),
                None => self.cell.cell_of_twin(twin),
            };
            if let Ok(cell) = cell {
                by_cell.entry(cell).or_default().push((twin.clone(), messages.clone()));
            }
        }

        let ask = |(cell, twins): (CellId, Vec<(TwinId, Vec<String>)>)| async move {
            let ids: Vec<TwinId> = twins.iter().map(|(twin, _)| twin.clone()).collect();
            match self
                .cell
                .ask::<Self, _>(cell, request::Take { template: template.clone(), limit: limit.cloned(), twins })
                .await
            {
                Ok(outcomes) => ids.into_iter().zip(outcomes).collect(),
                Err(_) => Vec::new(),
            }
        };

        for (twin, outcomes) in join_all(by_cell.into_iter().map(ask).collect::<Vec<_>>()).await.into_iter().flatten() {
            let Some(messages) = pending.get_mut(&twin) else { continue };
            for (message, outcome) in messages.drain(..outcomes.len().min(messages.len())).zip(outcomes) {
                if matches!(&outcome, Ingested::Unknown(reason) if reason == Ingested::NO_TWIN) {
                    tally.without_twin.push((twin.clone(), message));
                }
                tally.add(Some(&twin), outcome, self.cell.clock().wall());
            }
            if messages.is_empty() {
                pending.remove(&twin);
            }
        }
    }
}

/// The refusal of a request whose messages had no outcome within [`HOLD`].
fn timed_out(has_leaders: bool) -> Refusal {
    let seconds = HOLD.as_secs();
    if has_leaders {
        let what = format!("some messages have waited for {seconds} s, and others may have been accepted");
        return Refusal::Busy { what, retry_after_ms: 1000 };
    }
    let message = format!("some messages found no leader for {seconds} s; send the request again");
    Refusal::Unavailable { message, retry_after_ms: 1000 }
}

fn split(map: &MessageMap, body: &[u8], tally: &mut Tally, now: WallTime) -> Result<Pending, IngestError> {
    let mut pending = Pending::new();
    let Some(whole) = twin_mapping::parse_message(body) else {
        tally.add(None, Ingested::Unreadable("the request's body is not JSON".to_owned()), now);
        return Ok(pending);
    };
    let items = map.values.items(&whole).map_err(IngestError::TooMany)?;
    if items.len() > ITEMS_MAX {
        return Err(IngestError::TooMany(format!(
            "the lists have {} readings in all; the limit is {ITEMS_MAX}",
            items.len()
        )));
    }

    for item in items {
        let named = |item: &serde_json::Value| Ok((map.twin_of(item, &whole)?, item.to_string()));
        match item.and_then(named) {
            Ok((twin, text)) if text.len() > MESSAGE_BYTES_MAX => {
                tally.add(
                    Some(&twin),
                    Ingested::Unreadable(format!("the message has more than {MESSAGE_BYTES_MAX} bytes")),
                    now,
                );
            }
            Ok((twin, text)) => pending.entry(twin).or_default().push(text),
            Err(reason) => tally.add(None, Ingested::Unreadable(reason), now),
        }
    }
    Ok(pending)
}
