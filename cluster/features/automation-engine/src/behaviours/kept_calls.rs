//! The rows of kept calls, which are the stored responses to calls with idempotency keys. Row keys begin with the site
//! and the expiry time, so a site's expired rows sort first.
//!
//! The agenda holds only totals for these rows, so a call does not rewrite the idempotency keys of earlier calls.

use twin_automation::{Agenda, KeptCall};
use twin_consensus::refusals::owner_changed;
use twin_core::ids::{IdempotencyKey, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_storage::families::RowType;
use twin_storage::{GroupReader, RowChange};

use crate::batch::Batch;
use crate::jobs::{Leader, pause};
use crate::keys::{self, FAMILY};
use crate::limits::{KEPT_CALLS_EXPIRY_INTERVAL, KEPT_CALLS_PAGE};

/// Finds the response that a twin has stored under an idempotency key. The agenda must have been read first. Does
/// blocking I/O.
pub(super) fn find(
    reader: &GroupReader,
    (site, twin): &(SiteId, TwinId),
    agenda: &Agenda,
    key: &IdempotencyKey,
) -> Result<Option<KeptCall>, Refusal> {
    let read = |until| keys::read(reader, &keys::kept_call(site, until, Some((twin, key)))).transpose();
    agenda.kept_calls_until().find_map(read).transpose()
}

/// Deletes expired rows. Never returns.
pub(crate) async fn expire(leader: &Leader) {
    loop {
        pause(KEPT_CALLS_EXPIRY_INTERVAL).await;
        let sites = leader.blocking(|leader| keys::sites_with(leader.cell.reader(), &RowType::KEPT_CALL)).await;
        for site in sites.unwrap_or_default() {
            // After a refusal, the site is retried at the next expiry interval.
            while expire_page(leader, &site).await == Ok(true) {}
        }
    }
}

/// Deletes one page of a site's expired rows. Returns whether any row was deleted.
async fn expire_page(leader: &Leader, site: &SiteId) -> Result<bool, Refusal> {
    let epoch = leader.open_epoch(site).ok_or_else(owner_changed)?;
    let end = keys::kept_call(site, leader.runtime.running_time(site).ok_or_else(owner_changed)?, None);
    let prefix = keys::of_site(&RowType::KEPT_CALL, site);
    let page = leader.blocking(move |leader| keys::scan(leader.cell.reader(), &prefix, None, KEPT_CALLS_PAGE)).await?;
    let expired =
        page.rows.into_iter().take_while(|(key, _)| *key < end).map(|(key, _)| RowChange::delete(FAMILY, key));
    let delete = |batch: &mut Batch<'_>| {
        if leader.open_epoch(site) == Some(epoch) {
            batch.rows.extend(expired);
        }
        !batch.rows.is_empty()
    };
    leader.runtime.write(delete).await
}
