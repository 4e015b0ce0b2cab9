//! The `ContentDelivery` handle, its in-memory state, and the handling of gateways' requests.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use twin_cluster::feature::{Feature, FeatureContext, async_trait};
use twin_consensus::LeaderHandle;
use twin_core::ids::{GatewayId, SiteId};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_transports::frames::content::{DeliveryRequest, FEATURE_NAME, GatewayWants, SitePlan, decode, encode};
use twin_transports::limits::{CONTENT_GATEWAYS_MAX, CONTENT_PREFETCH_MAX, CONTENT_WANTS_MAX};

use crate::arbiter::Arbiter;
use crate::limits::SWEEP_EVERY;
use crate::permits::{Permits, SiteScan};
use crate::pieces::ChunkBuffer;
use crate::prefetch::{Prefetches, Settling};
use crate::rates::Pacer;

/// The handle that delivers contents to the sites of one cell. Must be used on the cell's leader. Cheap to clone.
#[derive(Clone)]
pub struct ContentDelivery {
    pub(crate) cell: FeatureContext,
    pub(crate) state: Arc<DeliveryState>,
}

/// The state of [`ContentDelivery`] in memory.
#[derive(Default)]
pub struct DeliveryState {
    pub(crate) sites: Mutex<HashMap<SiteId, Arc<SiteDelivery>>>,
    /// When the present leadership began.
    pub(crate) leading_since: Mutex<Duration>,
    /// Held while a site's rate is written.
    pub(crate) writing: tokio::sync::Mutex<()>,
}

/// The delivery state of a site that has caching gateways or a prefetch.
pub(crate) struct SiteDelivery {
    /// When the site's byte counters were started.
    pub(crate) since: WallTime,
    pub(crate) table: Mutex<SiteTable>,
    pub(crate) scan: Arc<tokio::sync::Mutex<SiteScan>>,
    pub(crate) buffer: tokio::sync::Mutex<Option<ChunkBuffer>>,
}

#[derive(Default)]
pub(crate) struct SiteTable {
    pub(crate) arbiter: Arbiter,
    pub(crate) prefetches: Prefetches,
    pub(crate) settling: Settling,
    pub(crate) permits: Permits,
    pub(crate) pacer: Pacer,
    /// The site's rate limit, as of the last poll that listed wanted contents.
    pub(crate) rate: Option<u64>,
    pub(crate) line_bytes: u64,
    pub(crate) copied_bytes: u64,
}

/// A guard that clears the state of all sites when a leadership ends.
struct Leadership<'a>(&'a DeliveryState);

impl Drop for Leadership<'_> {
    fn drop(&mut self) {
        self.0.sites.lock().clear();
    }
}

#[async_trait]
impl Feature for ContentDelivery {
    const REQUEST_NAME: &'static str = FEATURE_NAME;

    type State = DeliveryState;
    type Request = ();
    type Response = ();

    fn new(cell: FeatureContext, state: Arc<DeliveryState>) -> Self {
        Self { cell, state }
    }

    async fn lead(self, _lead: LeaderHandle) {
        let _leadership = Leadership(&self.state);
        *self.state.leading_since.lock() = self.now();
        while self.cell.pause(SWEEP_EVERY).await {
            self.sweep();
        }
    }

    async fn answer(self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }

    async fn answer_gateway(self, gateway: GatewayId, body: Bytes) -> Result<Bytes, Refusal> {
        Ok(match decode::<DeliveryRequest>(&body)? {
            DeliveryRequest::Wants(report) => encode(&self.plan(&gateway, report)?),
            DeliveryRequest::Index(claim, chunk) => encode(&self.index_page(&gateway.site, &claim, chunk).await?),
            DeliveryRequest::Piece(claim, offset, bytes) => {
                encode(&self.piece(&gateway.site, &claim, offset, bytes).await?)
            }
        })
    }

    async fn settle_site(self, _site: SiteId) {
        drop(self.state.writing.lock().await);
    }
}

impl ContentDelivery {
    pub(crate) fn now(&self) -> Duration {
        self.cell.clock().monotonic()
    }

    /// A site's state, which is created on first use.
    pub(crate) fn site(&self, site: &SiteId) -> Arc<SiteDelivery> {
        let begin = || {
            let (scan, buffer) = Default::default();
            let table = Mutex::new(SiteTable { settling: Settling::new(self.now()), ..SiteTable::default() });
            Arc::new(SiteDelivery { since: self.cell.clock().wall(), table, scan, buffer })
        };
        Arc::clone(self.state.sites.lock().entry(site.clone()).or_insert_with(begin))
    }

    fn plan(&self, gateway: &GatewayId, report: GatewayWants) -> Result<SitePlan, Refusal> {
        for (what, count, max) in [
            ("requested contents", report.wants.len(), CONTENT_WANTS_MAX),
            ("neighbouring gateways to avoid", report.avoid.len(), CONTENT_GATEWAYS_MAX),
            ("prefetched contents", report.prefetched.len(), CONTENT_PREFETCH_MAX),
        ] {
            if count > max {
                return Err(Refusal::Invalid {
                    message: format!("the gateway's content download status lists {count} {what}; the limit is {max}"),
                });
            }
        }
        let rate = if report.wants.is_empty() { None } else { Some(self.stored_rate(&gateway.site)?) };
        let site = self.site(&gateway.site);
        let now = self.now();
        let mut table = site.table.lock();
        table.rate = rate.unwrap_or(table.rate);
        table.copied_bytes = table.copied_bytes.saturating_add(report.copied_bytes);
        let is_paused = table.rate == Some(0) || self.node_rate() == 0;
        let sources = table.arbiter.decide(&gateway.name, report, is_paused, now);
        let (prefetch, pinned) = table.prefetches.lists();
        Ok(SitePlan { sources, neighbours: table.arbiter.neighbours_of(&gateway.name), prefetch, pinned })
    }

    fn sweep(&self) {
        let now = self.now();
        self.state.sites.lock().retain(|_, site| {
            if let Ok(mut buffer) = site.buffer.try_lock() {
                buffer.take_if(|buffer| buffer.is_idle(now));
            }
            if let Ok(mut scan) = site.scan.try_lock() {
                scan.expire(now);
            }
            let mut table = site.table.lock();
            table.arbiter.forget_silent(now);
            table.prefetches.expire(now);
            Arc::strong_count(site) > 1 || table.arbiter.reports().next().is_some() || !table.prefetches.is_empty()
        });
    }
}
