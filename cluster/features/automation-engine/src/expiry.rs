//! Deletes series blocks that are older than their series' `keep` period, and the blocks of removed series. A deleted
//! twin's blocks are retained for the site's report.

use bytes::Bytes;
use tokio::time::{Instant, timeout};
use twin_automation::{Definitions, SeriesBlock};
use twin_consensus::refusals::owner_changed;
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;

use twin_storage::families::RowType;

use crate::jobs::{Leader, pause};
use crate::keys;
use crate::limits::{EXPIRY_INTERVAL, EXPIRY_LIVE_BLOCKS, PAGE};

/// Deletes expired blocks periodically. Never returns.
pub(crate) async fn run(leader: &Leader) {
    loop {
        if let Err(refusal) = expire_all(leader).await {
            tracing::warn!(%refusal, "failed to delete expired points of time series; retrying later");
        }
        // Start the next round on the expiry signal or after the interval, whichever comes first.
        let _ = timeout(EXPIRY_INTERVAL, leader.runtime.signals.expiry.notified()).await;
    }
}

async fn expire_all(leader: &Leader) -> Result<(), Refusal> {
    let mut result = Ok(());
    for site in leader.blocking(|leader| keys::sites_with(leader.cell.reader(), &RowType::SERIES_BLOCK)).await? {
        if leader.is_open(&site) {
            let begun = Instant::now();
            result = result.and(expire_site(leader, &site).await);
            // Pause for as long as the work took, to leave half of the time to other work.
            pause(begun.elapsed()).await;
        }
    }
    result
}

/// Deletes a site's expired blocks. Visits the blocks in key order, and skips block numbers that cannot have expired.
async fn expire_site(leader: &Leader, site: &SiteId) -> Result<(), Refusal> {
    // Refresh the definitions first: the site's blocks may have been moved here from a cell with newer definitions.
    leader.cell.confirm_registry().await?;
    leader.runtime.refresh()?;
    let definitions = leader.runtime.definitions();

    let prefix = keys::of_site(&RowType::SERIES_BLOCK, site);
    let mut after = Bytes::new();
    let mut live = (0, 0);
    loop {
        let own_prefix = prefix.clone();
        let own_after = after.clone();
        let page = leader.blocking(move |leader| keys::scan(leader.cell.reader(), &own_prefix, Some(&own_after), PAGE));
        let page: Vec<Bytes> = page.await?.rows.into_iter().map(|(key, _)| key).collect();
        let Some(first) = page.first() else { return Ok(()) };

        let keys::BlockKey { series, number, .. } = keys::parse_block(first)?;
        let block = keys::block(site, series, number, None);
        let of_block: Vec<Bytes> = page.into_iter().take_while(|key| key.starts_with(&block)).collect();
        after = of_block.last().cloned().unwrap_or_default();
        if delete(leader, site, of_block, |block| is_due(leader, &definitions, (site, series), block)).await? > 0 {
            continue;
        }

        after = behind(&block);
        live = (series, if live.0 == series { live.1 + 1 } else { 1 });
        if live.1 == EXPIRY_LIVE_BLOCKS
            && let Some((_, layout)) = definitions.block_layouts().find(|(number, _)| *number == series)
        {
            // Skip the series' remaining blocks up to today, since they are newer than the unexpired blocks just
            // visited. Still visit blocks that a wrong clock has dated in the future.
            let today = u32::try_from(layout.block_at(leader.cell.clock().wall().get() / 1000)).unwrap_or(0);
            after = after.max(behind(&keys::block(site, series, today, None)));
        }
    }
}

fn is_due(leader: &Leader, definitions: &Definitions, (site, series): (&SiteId, u64), block: &SeriesBlock) -> bool {
    match definitions.block_layouts().find(|(number, _)| *number == series) {
        Some((_, layout)) => leader.runtime.running_time(site).is_some_and(|now| block.is_expired(layout.keep_ms, now)),
        // A series' number is the revision that created it, so an unknown series with a number up to the current
        // revision was removed.
        None => series <= definitions.revision && definitions.series_numbers().all(|number| number != series),
    }
}

/// Deletes the blocks that have expired, and returns how many were deleted. Each block is checked inside the batch, so
/// a point that arrives meanwhile is kept.
async fn delete(
    leader: &Leader,
    site: &SiteId,
    keys: Vec<Bytes>,
    is_due: impl Fn(&SeriesBlock) -> bool,
) -> Result<usize, Refusal> {
    let deleted = leader.runtime.write(|batch| {
        if !leader.is_open(site) {
            return Err(owner_changed());
        }
        let due: Vec<Bytes> =
            keys.into_iter().filter(|key| batch.get(key).is_some_and(|block| is_due(&block))).collect();
        let count = due.len();
        for key in due {
            batch.set(key, None);
        }
        Ok(count)
    });
    deleted.await?
}

/// Returns a key that sorts after all block keys with this prefix. Appending `0xff` bytes suffices, since twin ids are
/// ASCII, and no series has the number `u64::MAX`.
fn behind(prefix: &[u8]) -> Bytes {
    [prefix, &[0xff; 8]].concat().into()
}
