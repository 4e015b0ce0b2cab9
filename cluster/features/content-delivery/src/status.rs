//! Reports the progress of a site's content downloads to operators.

use twin_content::{ContentInfo, Contents};
use twin_core::ids::{GatewayName, SiteId};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_transports::frames::content::Want;

use crate::feature::ContentDelivery;

/// The unfinished content downloads of a site's gateways, as the gateways last reported them.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SiteTransfers {
    /// The site's rate limit, in bytes a second.
    pub rate: Option<u64>,
    /// Whether the site's or the node's rate is 0.
    pub is_paused: bool,
    /// The time since which `line_bytes` and `copied_bytes` have been counted.
    pub since: WallTime,
    /// Bytes sent over the site's line.
    pub line_bytes: u64,
    /// Bytes that gateways copied from their neighbours.
    pub copied_bytes: u64,
    /// The number of connected gateways that have a cache.
    pub gateways: usize,
    /// The transfers, by gateway and then by urgency.
    pub transfers: Vec<Transfer>,
}

/// A gateway's unfinished download of a content.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Transfer {
    /// The gateway.
    pub gateway: GatewayName,
    /// The gateway's latest report on this download.
    pub want: Want,
    /// The content's row, if it exists and the site may read it.
    pub info: Option<ContentInfo>,
    /// Whether the gateway is fetching this content over the site's line.
    pub is_fetching: bool,
}

impl ContentDelivery {
    /// Lists a site's transfers.
    pub async fn transfers(&self, id: &SiteId) -> Result<SiteTransfers, Refusal> {
        self.cell.confirm_committed().await?;
        self.cell.check_site(id)?;
        let site = self.site(id);
        let rate = self.stored_rate(id)?;
        let contents = self.cell.feature::<Contents>();
        let mut table = site.table.lock();
        table.arbiter.forget_silent(self.now());

        let mut transfers = Vec::new();
        for (gateway, report) in table.arbiter.reports() {
            for want in &report.wants {
                transfers.push(Transfer {
                    gateway: gateway.clone(),
                    want: want.clone(),
                    info: table.permits.visible(contents.info(want.content)?),
                    is_fetching: table.arbiter.is_fetching(gateway, want.content),
                });
            }
        }

        Ok(SiteTransfers {
            rate,
            is_paused: rate == Some(0) || self.node_rate() == 0,
            since: site.since,
            line_bytes: table.line_bytes,
            copied_bytes: table.copied_bytes,
            gateways: table.arbiter.reports().count(),
            transfers,
        })
    }
}
