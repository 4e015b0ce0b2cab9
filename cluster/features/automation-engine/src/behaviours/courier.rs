//! Forwards messages to other sites, at least once. Messages between sites of one cell take the same path, so moving a
//! site changes no guarantee.
//!
//! A message that is forwarded to its sender's own site is being returned: its receiver disappeared while the message
//! waited in the mailbox.
//!
//! Releases that cannot return waiting messages to other sites drop those messages.

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use twin_automation::{BehaviourCause, Message, TwinResponse};
use twin_cluster::FIRST_CELL;
use twin_consensus::boxed_future;
use twin_consensus::limits::RETRY_UNAVAILABLE_MS;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_storage::families::RowType;

use super::mailbox::{LeavingMail, MailPage, read_leaving, read_mail};
use super::schedule::{ClaimEntry, Next};
use crate::batch::Batch;
use crate::feature::{Automation, request};
use crate::jobs::Leader;
use crate::limits::{CELL_TIMEOUT, DELIVERIES_IN_FLIGHT, PAGE, RETRY_PAUSE};

/// The receiving cell's answer to one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Receipt {
    /// The message is in the receiver's mailbox.
    Accepted,
    /// The site does not exist or is being deleted, it has no such twin, or the twin's behaviour does not accept the
    /// message.
    Undeliverable,
    /// The delivery must be retried, for example because the mailbox is full, the site is moving, or the outcome is
    /// unknown.
    Retry,
}

/// Runs the courier's tasks. Never returns.
pub(crate) async fn run(leader: &Leader) {
    join_all((0..DELIVERIES_IN_FLIGHT).map(|_| forward_all(leader))).await;
}

#[boxed_future]
async fn forward_all(leader: &Leader) {
    loop {
        let mut claim = leader.runtime.behaviours.remote.claim(1).await;
        for ClaimEntry { site, addressee: to_site, next } in &mut claim.entries {
            match forward(leader, site, to_site).await {
                Ok(served) => *next = served,
                Err(refusal) => {
                    tracing::debug!(%site, %to_site, %refusal, "failed to deliver messages from one twin's behaviour (user script) to \
                        another's; retrying");
                }
            }
        }
    }
}

/// Sends the oldest messages from `site` to `to_site`, and removes the messages that need no retry.
async fn forward(leader: &Leader, site: &SiteId, to_site: &SiteId) -> Result<Next, Refusal> {
    let _transfer = leader.cell.begin_transfer().await;
    // Confirm this node's leadership first, and send only messages whose rows are already applied.
    leader.runtime.lead.confirmed().await?;
    let epoch = leader.open_epoch(site);
    let own = site.clone();
    let other = to_site.clone();
    let read = move |leader: &Leader| {
        read_mail::<Message>(leader.cell.reader(), (&RowType::REMOTE_MESSAGE, &own), other.as_str(), PAGE)
    };
    let MailPage { items: stored, has_more } = leader.blocking(read).await?;
    if stored.is_empty() {
        return Ok(Next::Idle);
    }
    let epoch = epoch.ok_or_else(owner_changed)?;
    let receipts = send(leader, to_site, stored.iter().map(|mail| mail.content.clone()).collect()).await?;

    let is_complete = !receipts.contains(&Receipt::Retry);
    let remove = |batch: &mut Batch<'_>| {
        if leader.open_epoch(site) != Some(epoch) {
            return false;
        }
        for (mail, receipt) in stored.into_iter().zip(receipts).filter(|(_, receipt)| *receipt != Receipt::Retry) {
            let is_on_way_back = mail.content.from.as_ref().is_some_and(|from| from.site == *to_site);
            let undeliverable = (receipt == Receipt::Undeliverable && !is_on_way_back).then_some(mail.content);
            batch.remove_mail((&RowType::REMOTE_MESSAGE, site), (mail.key, mail.bytes), undeliverable);
        }
        true
    };
    Ok(match (leader.runtime.write(remove).await? && is_complete, has_more) {
        (false, _) => Next::After(RETRY_PAUSE),
        (true, true) => Next::Again,
        (true, false) => Next::Idle,
    })
}

/// Delivers messages to the cell of `to_site`, and returns a receipt for each.
async fn send(leader: &Leader, to_site: &SiteId, messages: Vec<Message>) -> Result<Vec<Receipt>, Refusal> {
    // Fall back to the first cell, which knows every site, even if this node's copy of the registry lacks it.
    let cell = leader.cell.cell_of_site(to_site)?.unwrap_or(FIRST_CELL);
    let count = messages.len();
    let request = request::Deliver { site: to_site.clone(), messages };
    let ask = Box::pin(timeout(CELL_TIMEOUT, leader.cell.ask::<Automation, _>(cell, request)));
    // Waiting for a cell that is down would occupy all of the courier's tasks, and delay messages to other cells.
    let receipts =
        leader.cell.unless_cell_is_down(cell, ask).await.and_then(Result::ok).ok_or_else(owner_changed)??;
    if receipts.len() == count { Ok(receipts) } else { Err(owner_changed()) }
}

/// Drains the mail of a site that is being deleted and has no twins left. Forwards the site's outgoing messages, and
/// returns messages from other sites to their senders.
pub(crate) async fn hand_over_mail(leader: &Leader, site: &SiteId) -> Result<(), Refusal> {
    for row_type in [&RowType::REMOTE_MESSAGE, &RowType::MAIL_ITEM] {
        while hand_over_page(leader, row_type, site).await? {}
    }
    Ok(())
}

/// Drains one page of a deleted site's mail. Returns whether there was any mail. Fails if a message must be retried.
async fn hand_over_page(leader: &Leader, row_type: &'static RowType, site: &SiteId) -> Result<bool, Refusal> {
    let _transfer = leader.cell.begin_transfer().await;
    leader.runtime.lead.confirmed().await?;

    let own = site.clone();
    let mut stored = leader.blocking(move |leader| read_leaving(leader.cell.reader(), row_type, &own)).await?;
    if stored.is_empty() {
        return Ok(false);
    }

    stored.sort_by(|one, other| one.to_site().cmp(&other.to_site()));
    let send_all = async |same: &[LeavingMail]| {
        let Some(to_site) = same[0].to_site() else { return vec![Receipt::Undeliverable; same.len()] };
        let messages = same.iter().flat_map(|mail| &mail.leaving).map(|(_, message)| message.clone());
        send(leader, to_site, messages.collect()).await.unwrap_or_else(|_| vec![Receipt::Retry; same.len()])
    };
    let by_site: Vec<_> = stored.chunk_by(|one, other| one.to_site() == other.to_site()).map(send_all).collect();
    let receipts = join_all(by_site).await.concat();

    let waiting = stored.iter().zip(&receipts).find(|(_, receipt)| **receipt == Receipt::Retry);
    let refusal = waiting.and_then(|(mail, _)| mail.to_site()).map(|to_site| Refusal::Unavailable {
        message: format!("site {to_site} is unreachable or moving, or its mailbox is full"),
        retry_after_ms: RETRY_UNAVAILABLE_MS,
    });

    let remove = |batch: &mut Batch<'_>| {
        for (mail, _) in stored.into_iter().zip(&receipts).filter(|(_, receipt)| **receipt != Receipt::Retry) {
            batch.remove_mail((row_type, site), (mail.key, mail.bytes), None);
        }
    };
    leader.runtime.write(remove).await?;
    refusal.map_or(Ok(true), Err)
}

impl Automation {
    /// Puts messages from another site into the mailbox of a site of this cell.
    pub(crate) async fn deliver(&self, site: SiteId, messages: Vec<Message>) -> Result<Vec<Receipt>, Refusal> {
        self.cell.confirm_committed().await?;
        // A site that is being deleted rejects messages at once, so that two such sites never wait for each other.
        if self.cell.site_epoch(&site)?.is_none() || self.is_deleting(&site) {
            return Ok(vec![Receipt::Undeliverable; messages.len()]);
        }

        let revision = self.leader()?.runtime.definitions().revision;
        // Twins are created before any message is posted, so that messages to one twin keep their order.
        let create = async |message: Message| {
            let twin = message.to.clone();
            let is_returning = message.from.as_ref().is_some_and(|from| from.site == site);
            let is_decided =
                is_returning || self.try_create_for(&twin, &site, &BehaviourCause::Message(Box::new(message))).await;
            (!is_decided).then_some(twin)
        };
        let undecided: Vec<_> =
            join_all(messages.clone().into_iter().map(create)).await.into_iter().flatten().collect();

        let take = async |message: Message| {
            if message.from.as_ref().is_some_and(|from| from.site == site) {
                self.take_back(&site, message).await
            } else if undecided.contains(&message.to) {
                Err(owner_changed())
            } else {
                self.post_message(Some(&site), message, None).await
            }
        };
        let answers = join_all(messages.into_iter().map(take)).await;

        // A cell other than the first may not have received a new behaviour or template yet.
        let may_lag = self.cell.id() != FIRST_CELL
            && answers
                .iter()
                .any(|answer| matches!(answer, Ok(TwinResponse::NotFound) | Err(Refusal::NotFound { .. })))
            && (self.refresh().await.is_err() || self.stored_revision() != Ok(revision));
        let receipt = |answer: Result<TwinResponse, Refusal>| match answer {
            Ok(TwinResponse::Done) => Receipt::Accepted,
            Ok(TwinResponse::NotFound) | Err(Refusal::NotFound { .. }) if may_lag => Receipt::Retry,
            Ok(_) | Err(Refusal::NotFound { .. }) => Receipt::Undeliverable,
            Err(_) => Receipt::Retry,
        };
        Ok(answers.into_iter().map(receipt).collect())
    }

    /// Returns a message to its sender in `site`. The mailbox accepts the message even when full. The mailbox's size
    /// stays bounded, since the site's turns cannot send further messages while the mailbox is full.
    async fn take_back(&self, site: &SiteId, message: Message) -> Result<TwinResponse, Refusal> {
        let leader = self.leader()?;
        let post = |batch: &mut Batch<'_>| {
            leader.open_epoch(site).ok_or_else(owner_changed)?;
            batch.return_to_sender(site, message);
            Ok(TwinResponse::Done)
        };
        leader.runtime.write(post).await?
    }
}
