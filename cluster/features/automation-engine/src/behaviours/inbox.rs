//! Reads the inboxes of a round's twins.

use std::collections::VecDeque;

use twin_automation::{Agenda, KeptCall, MailItem};
use twin_core::ids::{IdempotencyKey, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::twin::Twin;
use twin_storage::families::RowType;

use super::kept_calls;
use super::mailbox::{MailPage, StoredMail, read_mail};
use crate::jobs::Leader;
use crate::keys;
use crate::limits::{PAGE, TWIN_ITEMS_MAX};

/// A twin's oldest mailbox items, and the twin's state, which is read after the items.
pub(super) struct Inbox {
    /// The site's epoch before the items and the twin were read; `None` if the site is moving or being deleted.
    pub(super) epoch: Option<u64>,
    pub(super) items: VecDeque<StoredMail<MailItem>>,
    pub(super) has_more: bool,
    pub(super) twin: Twin,
    pub(super) agenda: Agenda,
    /// The stored responses to earlier calls whose idempotency keys match waiting calls.
    pub(super) kept: Vec<KeptCall>,
}

/// Reads an inbox for each twin, given the idempotency keys of its waiting calls. Does blocking I/O.
pub(super) fn read_all(
    leader: &Leader,
    twins: Vec<((SiteId, TwinId), Vec<IdempotencyKey>)>,
) -> Result<Vec<Result<Inbox, Refusal>>, Refusal> {
    let reader = leader.cell.reader();
    let limit = (2 * PAGE / twins.len().max(1)).clamp(1, TWIN_ITEMS_MAX);
    let read = |((site, twin), _): &((SiteId, TwinId), _)| {
        (leader.open_epoch(site), read_mail::<MailItem>(reader, (&RowType::MAIL_ITEM, site), twin.as_str(), limit))
    };
    let mail: Vec<_> = twins.iter().map(read).collect();

    // Read the twins after the items: a twin that is missing now, or has another incarnation, can never receive those
    // items.
    let ids: Vec<TwinId> = twins.iter().map(|((_, twin), _)| twin.clone()).collect();
    let loaded = leader.cell.read_twins(&ids)?;

    let inboxes = twins.iter().zip(mail).zip(loaded).map(|(((address, call_keys), (epoch, mail)), twin)| {
        let MailPage { items, has_more } = mail?;
        let twin = twin?;
        // As in the grain, an unreadable agenda is reset.
        let agenda: Agenda = twin.hook_row().and_then(|row| keys::parse(row).ok()).unwrap_or_default();
        // Read the stored responses after the twin. If a response is stored after this read, the round's results become
        // stale.
        let kept = call_keys.iter().filter_map(|key| kept_calls::find(reader, address, &agenda, key).transpose());
        let kept = kept.collect::<Result<_, _>>()?;
        Ok(Inbox { epoch, items: items.into(), has_more, twin, agenda, kept })
    });
    Ok(inboxes.collect())
}
