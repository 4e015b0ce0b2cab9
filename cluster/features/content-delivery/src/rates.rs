//! Rate limits for the contents that a node sends, and that a site receives.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use twin_cluster::rows::{decode, encode, unreadable};
use twin_consensus::refusals::owner_changed;
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::RowType;

use crate::feature::{ContentDelivery, SiteDelivery};
use crate::limits::{BUFFERS_MAX, NODE_RATE_DEFAULT, PACING_CREDIT, PACING_DELAY_MAX, RATE_MIN};

const ROW: &RowType = &RowType::CONTENT_RATE;

/// A node's settings for [`ContentDelivery`], and the budgets that its cells share.
#[derive(Debug)]
pub struct DeliverySettings {
    rate: u64,
    pacer: Mutex<Pacer>,
    pub(crate) buffers: Arc<Semaphore>,
}

impl DeliverySettings {
    /// Creates settings with which the node sends at most `rate` bytes a second to all gateways together. A rate of 0
    /// pauses delivery.
    pub fn new(rate: u64) -> Self {
        Self { rate, pacer: Mutex::default(), buffers: Arc::new(Semaphore::new(BUFFERS_MAX)) }
    }
}

impl Default for DeliverySettings {
    fn default() -> Self {
        Self::new(NODE_RATE_DEFAULT)
    }
}

/// A rate limiter that paces the sending of content pieces. Does no I/O, and takes the time as an argument.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pacer {
    free_at: Duration,
}

impl Pacer {
    /// Reserves bandwidth for a piece, and returns how long the piece must wait. Returns `None`, and reserves nothing,
    /// if the wait would be too long or `rate` is 0.
    fn reserve(&mut self, bytes: u64, rate: u64, now: Duration) -> Option<Duration> {
        let start = self.free_at.max(now.saturating_sub(PACING_CREDIT));
        let delay = Some(start.saturating_sub(now)).filter(|delay| *delay <= PACING_DELAY_MAX)?;
        self.free_at = start + Duration::from_nanos((bytes * 1_000_000_000).checked_div(rate)?);
        Some(delay)
    }
}

fn key(site: &SiteId) -> Bytes {
    ROW.site_prefix(None, site)
}

impl ContentDelivery {
    /// Limits a site to `rate` bytes a second; 0 pauses, and `None` removes the limit.
    pub async fn set_rate(&self, site: &SiteId, rate: Option<u64>) -> Result<(), Refusal> {
        if rate.is_some_and(|rate| (1..RATE_MIN).contains(&rate)) {
            let message = format!(
                "the bandwidth limit for content downloads must be 0 (paused), or at least {RATE_MIN} bytes a second"
            );
            return Err(Refusal::Invalid { message });
        }

        self.cell.confirm_committed().await?;
        self.cell.check_site(site)?;
        if self.stored_rate(site)? == rate {
            return Ok(());
        }

        let this = self.clone();
        let site = site.clone();
        // Write in a task, so that the lock is held until the commit ends even if the caller is cancelled.
        let written = self.cell.spawn(async move {
            let _writing = this.state.writing.lock().await;
            let lead = this.cell.lead()?;
            this.cell.check_site_is_open(&site)?;
            let row = match rate {
                Some(rate) => RowChange::put(ROW.family, key(&site), encode(&rate)),
                None => RowChange::delete(ROW.family, key(&site)),
            };
            lead.commit_rows(vec![row]).await
        });

        written.await.ok().flatten().unwrap_or_else(|| Err(owner_changed()))
    }

    /// Reads a site's rate limit from the rows applied on this node.
    pub(crate) fn stored_rate(&self, site: &SiteId) -> Result<Option<u64>, Refusal> {
        let row = self.cell.reader().get(ROW.family, &key(site)).map_err(|error| unreadable(ROW.name, error))?;
        row.map(|row| decode(ROW.name, &row)).transpose().map_err(|error| unreadable(ROW.name, error))
    }

    pub(crate) fn node_rate(&self) -> u64 {
        self.cell.settings::<DeliverySettings>().rate
    }

    /// Charges a piece to both the site's and the node's rate limit. If either limit refuses the piece, neither is
    /// charged. Returns how long the piece must wait.
    pub(crate) fn reserve_rate(&self, site: &SiteDelivery, bytes: u64) -> Result<Duration, Refusal> {
        let busy = || Refusal::Busy {
            what: "content downloads are at their bandwidth limit".to_owned(),
            retry_after_ms: 1000,
        };
        let settings = self.cell.settings::<DeliverySettings>();
        let now = self.now();
        let mut table = site.table.lock();
        let mut pacer = table.pacer;
        let for_site =
            table.rate.map_or(Some(Duration::ZERO), |rate| pacer.reserve(bytes, rate, now)).ok_or_else(busy)?;
        let for_node = settings.pacer.lock().reserve(bytes, settings.rate, now).ok_or_else(busy)?;
        table.pacer = pacer;
        Ok(for_site.max(for_node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pacer_keeps_its_rate_and_refuses_long_waits() {
        let (mut pacer, start) = (Pacer::default(), Duration::from_secs(100));
        let mut now = start;
        for _ in 0..=100 {
            now += pacer.reserve(10_000, 100_000, now).unwrap();
        }
        assert_eq!(now + PACING_CREDIT, start + Duration::from_secs(10));
        assert_eq!(std::iter::from_fn(|| pacer.reserve(100_000, 100_000, now)).count(), 5);
        assert_eq!(Pacer::default().reserve(1, 0, now), None);
    }
}
