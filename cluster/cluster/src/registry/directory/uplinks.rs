//! The committed record of which gateway holds each site's uplink.

use twin_core::ids::{GatewayName, SiteId};
use twin_core::numbers::WallTime;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::{Family, site as site_family};
use twin_transports::frames::uplink::Uplink;

use super::CellDirectory;
use super::rows::SiteRow;
use crate::rows::encode;

record! {
    /// A site's uplink.
    #[derive(Clone, Debug, PartialEq, Default)]
    pub struct UplinkRow {
        /// Whether one gateway holds the uplink for all of the site's gateways.
        pub one: bool = false,
        /// The preferred gateway, which holds the uplink whenever it can.
        pub pinned: Option<GatewayName> = None,
        /// The gateway that holds the uplink.
        pub holder: Option<GatewayName> = None,
        /// A counter that increases with each change of the holder.
        pub epoch: u64 = 0,
        /// When the uplink last changed. Only for display.
        pub since: WallTime = WallTime::default(),
        /// The reason for the last change. Only for display.
        pub why: String = String::new(),
    }
}

impl UplinkRow {
    /// Converts the row to the `Uplink` frame that is sent to gateways, leaving its `neighbours` empty.
    pub(crate) fn to_frame(&self) -> Uplink {
        let UplinkRow { one, pinned, holder, epoch, .. } = self.clone();
        Uplink { one, epoch, holder, pinned, takes_release: true, ..Uplink::default() }
    }

    /// Switches between a shared uplink for all gateways and a separate uplink for each gateway.
    pub(crate) fn set_one(&mut self, one: bool, now: WallTime) {
        if self.one != one {
            self.one = one;
            self.pass(None, "mode-changed", now);
        }
    }

    /// Passes the uplink to another gateway, or to none.
    pub(crate) fn pass(&mut self, holder: Option<GatewayName>, why: &str, now: WallTime) {
        (self.holder, self.epoch, self.since, self.why) = (holder, self.epoch + 1, now, why.to_owned());
    }
}

impl CellDirectory {
    /// Passes the site's uplink to `holder`, if the uplink's epoch still equals `epoch`. Returns `false` otherwise.
    pub(crate) async fn pass_uplink(
        &self,
        site: &SiteId,
        epoch: u64,
        holder: Option<GatewayName>,
        why: &str,
    ) -> Result<bool, Refusal> {
        let writing = self.writing().await?;
        let mut row: SiteRow = self.open_site(site)?;
        if row.uplink.epoch != epoch {
            return Ok(false);
        }
        row.uplink.pass(holder, why, self.wall());
        writing.commit(vec![RowChange::put(Family::Site, site_family::key(site), encode(&row))]).await?;
        Ok(true)
    }
}
