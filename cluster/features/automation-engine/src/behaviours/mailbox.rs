//! The rows of a site's mailbox, and of its messages to other sites (remote messages). Both are keyed by addressee, so
//! one addressee cannot block another.

use bytes::Bytes;
use serde::de::{DeserializeOwned, IgnoredAny};
use twin_automation::{BehaviourCause, Effects, MailBytes, MailItem, Message};
use twin_cluster::rows::encode;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::Incarnation;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_core::rows::{self as twin_rows, HomeRow, RowKind};
use twin_core::trace::{Span, SpanKind};
use twin_storage::families::{Family, RowType, home};
use twin_storage::{GroupReader, RowChange};

use super::WAIT_FOR_BEHAVIOUR;
use crate::batch::Batch;
use crate::jobs::Leader;
use crate::keys::{self, FAMILY};
use crate::limits::{MAIL_READ_BYTES_MAX, PAGE};
use crate::runtime::Runtime;
use crate::settings::count;

/// Upper bound on the size of a stored item, including its key and excluding its payload.
const ITEM_OVERHEAD_BYTES: usize = 1000;

record! {
    /// The counters of a site's mail.
    #[derive(Clone, Copy, Debug, Default)]
    struct MailboxRow {
        /// The sequence number of the latest item or remote message.
        last: u64,
        /// Bytes of the keys and values of the mailbox's items.
        mailbox_bytes: u64,
        /// Bytes of the keys and values of the remote messages.
        remote_bytes: u64,
    }
}

/// The mail of one turn.
pub(crate) struct TurnMail {
    own: Vec<Bytes>,
    sent: Vec<Message>,
    consumed: Option<(u64, u64)>,
    /// The turn's span.
    span: Span,
}

impl TurnMail {
    pub(crate) fn take_from(effects: &mut Effects) -> Self {
        let own = effects.mail.iter().map(encode).collect();
        Self { own, sent: std::mem::take(&mut effects.sent), consumed: effects.consumed, span: Span::current() }
    }

    /// Upper bound on the bytes that the mail adds to its log entry.
    pub(crate) fn bytes(&self) -> usize {
        let payloads = self.own.iter().map(Bytes::len).chain(self.sent.iter().map(|message| message.payload.len()));
        payloads.chain(self.consumed.map(|_| 0)).map(|bytes| bytes + ITEM_OVERHEAD_BYTES).sum()
    }
}

/// The twins and destination sites to which a batch adds mail.
#[derive(Default)]
pub(crate) struct Addressees {
    twins: Vec<(SiteId, TwinId)>,
    sites: Vec<(SiteId, SiteId)>,
}

impl Addressees {
    /// Wakes the workers and the courier. The mail's rows must already be submitted to the committer, so that the woken
    /// tasks wait for these rows when they confirm leadership.
    pub(crate) fn schedule(self, runtime: &Runtime) {
        runtime.behaviours.mailboxes.note(self.twins);
        runtime.behaviours.remote.note(self.sites);
    }
}

/// A stored item or remote message.
pub(super) struct StoredMail<T> {
    pub(super) key: Bytes,
    pub(super) sequence: u64,
    pub(super) bytes: u64,
    pub(super) content: T,
}

impl Batch<'_> {
    pub(crate) fn mail_bytes(&self, site: &SiteId) -> MailBytes {
        let row: MailboxRow = self.get(&keys::of_site(&RowType::MAILBOX, site)).unwrap_or_default();
        MailBytes { mailbox: row.mailbox_bytes, remote: row.remote_bytes }
    }

    /// The sequence number of the site's latest mail.
    pub(super) fn latest_mail(&self, site: &SiteId) -> u64 {
        self.get::<MailboxRow>(&keys::of_site(&RowType::MAILBOX, site)).unwrap_or_default().last
    }

    pub(crate) fn add_mail(&mut self, site: &SiteId, twin: &TwinId, TurnMail { own, sent, consumed, span }: TurnMail) {
        if let Some((sequence, bytes)) = consumed {
            let key = keys::mail(&RowType::MAIL_ITEM, site, twin.as_str(), Some(sequence));
            self.rows.push(RowChange::delete(FAMILY, key));
            self.count_mail(site, &RowType::MAIL_ITEM, |_, used| *used = used.saturating_sub(bytes));
        }

        for item in own {
            self.post(site, twin, item);
            self.trace_latest_mail(site, &span);
        }

        for message in sent {
            if let Some(to_site) = &message.to_site {
                self.forward(site, to_site, &message);
            } else {
                let to = message.to.clone();
                let incarnation = self.incarnation_in(site, &message.to);
                self.post(
                    site,
                    &to,
                    encode(&MailItem { incarnation, cause: BehaviourCause::Message(Box::new(message)) }),
                );
                self.trace_latest_mail(site, &span);
            }
        }
    }

    /// Opens a span for the latest mailbox item, so that the behaviour's run continues the trace of the turn that
    /// posted the item.
    fn trace_latest_mail(&self, site: &SiteId, turn: &Span) {
        let waiting = turn.child(WAIT_FOR_BEHAVIOUR, SpanKind::Internal);
        self.runtime.behaviours.traced_mail.insert(waiting, || (site.clone(), self.latest_mail(site)));
    }

    /// Removes a mailbox item or remote message outside a turn, unless it is already removed. An `undeliverable`
    /// message is returned to its sender.
    pub(super) fn remove_mail(
        &mut self,
        (row_type, site): (&RowType, &SiteId),
        (key, bytes): (Bytes, u64),
        undeliverable: Option<Message>,
    ) {
        if self.get::<IgnoredAny>(&key).is_none() {
            return;
        }
        self.set(key, None);
        self.count_mail(site, row_type, |_, used| *used = used.saturating_sub(bytes));
        count(&self.runtime.settings.counters.messages_undeliverable, undeliverable.is_some().into());
        if let Some(message) = undeliverable {
            self.return_to_sender(site, message);
        }
    }

    /// Returns an undeliverable message to its sender: through the mailbox if the sender is in `site`, and otherwise
    /// through the courier.
    pub(super) fn return_to_sender(&mut self, site: &SiteId, message: Message) {
        match message.clone().returned() {
            Some((sender, item)) if sender.site == *site => self.post(site, &sender.twin, encode(&item)),
            Some((sender, _)) => self.forward(site, &sender.site, &message),
            None => {}
        }
    }

    fn forward(&mut self, site: &SiteId, to_site: &SiteId, message: &Message) {
        self.append(&RowType::REMOTE_MESSAGE, site, to_site.as_str(), encode(message));
        self.addressees.sites.push((site.clone(), to_site.clone()));
    }

    fn post(&mut self, site: &SiteId, twin: &TwinId, item: Bytes) {
        self.append(&RowType::MAIL_ITEM, site, twin.as_str(), item);
        self.addressees.twins.push((site.clone(), twin.clone()));
    }

    fn append(&mut self, row_type: &RowType, site: &SiteId, addressee: &str, value: Bytes) {
        let key = self.count_mail(site, row_type, |last, used| {
            *last += 1;
            let key = keys::mail(row_type, site, addressee, Some(*last));
            *used += (key.len() + value.len()) as u64;
            key
        });
        self.rows.push(RowChange::put(FAMILY, key, value));
    }

    /// Applies `change` to the site's latest sequence number and to its byte counter for `row_type`.
    fn count_mail<T>(&mut self, site: &SiteId, row_type: &RowType, change: impl FnOnce(&mut u64, &mut u64) -> T) -> T {
        let key = keys::of_site(&RowType::MAILBOX, site);
        let mut row: MailboxRow = self.get(&key).unwrap_or_default();
        let used =
            if row_type.prefix == RowType::MAIL_ITEM.prefix { &mut row.mailbox_bytes } else { &mut row.remote_bytes };
        let result = change(&mut row.last, used);
        self.set(key, Some(encode(&row)));
        result
    }

    /// The incarnation of a site's twin; zero if the twin does not exist. Reading applied state suffices, since an
    /// unapplied creation has not been acknowledged.
    fn incarnation_in(&self, site: &SiteId, twin: &TwinId) -> Incarnation {
        let row = self.runtime.context.reader.get(Family::Home, &home::key(twin)).ok().flatten();
        let row = row.and_then(|row| twin_rows::decode::<HomeRow>(RowKind::Home, &row).ok());
        row.filter(|row| row.site == *site).map_or_default(|row| row.incarnation)
    }
}

impl Leader {
    /// The site's epoch; `None` unless all of the site's rows are in this cell and may be written.
    pub(super) fn open_epoch(&self, site: &SiteId) -> Option<u64> {
        self.cell.site_epoch(site).ok().flatten().filter(|_| self.is_open(site))
    }
}

/// An addressee's oldest mail.
pub(super) struct MailPage<T> {
    pub(super) items: Vec<StoredMail<T>>,
    /// More mail may follow.
    pub(super) has_more: bool,
}

/// Reads an addressee's oldest mail. Does blocking I/O.
pub(super) fn read_mail<T: DeserializeOwned>(
    reader: &GroupReader,
    (row_type, site): (&RowType, &SiteId),
    addressee: &str,
    limit: usize,
) -> Result<MailPage<T>, Refusal> {
    let prefix = keys::mail(row_type, site, addressee, None);
    let page = reader.scan_within(FAMILY, &prefix, None, (limit, MAIL_READ_BYTES_MAX)).map_err(keys::broken)?;
    let parse = |(key, value): (Bytes, Bytes)| -> Result<StoredMail<T>, Refusal> {
        let sequence = keys::parse_mail(&key)?.1;
        let bytes = (key.len() + value.len()) as u64;
        Ok(StoredMail { key, sequence, bytes, content: keys::parse(&value)? })
    };
    Ok(MailPage { items: page.rows.into_iter().map(parse).collect::<Result<_, _>>()?, has_more: page.more })
}

/// Mail of a site that is being deleted.
pub(super) struct LeavingMail {
    pub(super) key: Bytes,
    pub(super) bytes: u64,
    /// The destination site and the message; `None` if the mail involves no other site, or the row is unreadable.
    pub(super) leaving: Option<(SiteId, Message)>,
}

impl LeavingMail {
    pub(super) fn to_site(&self) -> Option<&SiteId> {
        self.leaving.as_ref().map(|(site, _)| site)
    }
}

/// Reads the first page of a site's mailbox items or remote messages. Does blocking I/O.
pub(super) fn read_leaving(
    reader: &GroupReader,
    row_type: &RowType,
    site: &SiteId,
) -> Result<Vec<LeavingMail>, Refusal> {
    let leaving = |key: &[u8], value: &[u8]| {
        if *row_type == RowType::REMOTE_MESSAGE {
            return Some((SiteId::new(keys::parse_mail(key).ok()?.0).ok()?, keys::parse(value).ok()?));
        }
        let BehaviourCause::Message(message) = keys::parse::<MailItem>(value).ok()?.cause else { return None };
        let sender = message.from.as_ref().filter(|from| from.site != *site)?;
        Some((sender.site.clone(), *message))
    };
    let page = reader.scan_within(FAMILY, &keys::of_site(row_type, site), None, (PAGE, MAIL_READ_BYTES_MAX));
    let mail = |(key, value): (Bytes, Bytes)| LeavingMail {
        bytes: (key.len() + value.len()) as u64,
        leaving: leaving(&key, &value),
        key,
    };
    Ok(page.map_err(keys::broken)?.rows.into_iter().map(mail).collect())
}

/// Schedules all stored mail. Does blocking I/O.
pub(crate) fn load(Leader { cell, runtime }: &Leader) -> Result<(), Refusal> {
    keys::each(cell.reader(), (FAMILY, RowType::MAIL_ITEM.prefix), |key, _| {
        let twin = TwinId::new(keys::parse_mail(key)?.0).map_err(keys::broken)?;
        runtime.behaviours.mailboxes.note(vec![(keys::site_of(key)?, twin)]);
        Ok(())
    })?;
    keys::each(cell.reader(), (FAMILY, RowType::REMOTE_MESSAGE.prefix), |key, _| {
        let to_site = SiteId::new(keys::parse_mail(key)?.0).map_err(keys::broken)?;
        runtime.behaviours.remote.note(vec![(keys::site_of(key)?, to_site)]);
        Ok(())
    })
}
