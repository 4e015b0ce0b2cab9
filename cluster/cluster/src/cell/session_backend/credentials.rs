//! Looks up the credentials against which a connecting gateway is authenticated, in whichever cell holds its site.

use tokio::time::{Instant, sleep_until};
use twin_consensus::refusals::owner_changed;
use twin_core::ids::GatewayId;
use twin_core::refusal::Refusal;

use super::backend::GatewayBackend;
use crate::FIRST_CELL;
use crate::cell::gateways::GatewayRow;
use crate::limits::{GATEWAY_ELECTION_POLL_INTERVAL, GATEWAY_ELECTION_WAIT};
use crate::node::member_request;
use crate::node::routing::NodeRole;

impl GatewayBackend {
    /// Reads the row with the credentials of one of this cell's gateways, after confirming the leadership.
    pub(crate) async fn credential_row(&self, gateway: &GatewayId) -> Result<Option<GatewayRow>, Refusal> {
        // A partitioned leader would not know of new credentials.
        self.cell.store.lead()?.proven().await?;

        if !self.cell.registry().has_further_cells() {
            return self.cell.gateways.get(gateway);
        }

        // While the site is moving in, or is being erased after moving out, this cell may lack the site's gateway rows.
        // A missing row must then cause a retryable error, not an authentication failure. The site stays sealed until
        // the site's own row is deleted.
        let directory = &self.cell.directory;
        let read = || {
            directory.site(&gateway.site)?;
            let row = self.cell.gateways.get(gateway)?;
            if row.is_none() {
                directory.sealed.check(&gateway.site)?;
                directory.site(&gateway.site)?;
            }
            Ok(row)
        };
        read().map_err(|refusal| match refusal {
            // Convert `Busy` to `Unavailable`: gateways interpret `Busy` as overload, and would back off for up to half
            // a minute.
            Refusal::Busy { retry_after_ms, .. } => Refusal::Unavailable {
                message: format!("site {} is moving to another cell (Raft group)", gateway.site),
                retry_after_ms,
            },
            other => other,
        })
    }

    /// Reads a gateway's row from whichever node leads its cell. During an election, this waits for the new leader: a
    /// request to the dead leader would hang until the link to it closes.
    pub(super) async fn credential_in_any_cell(&self, gateway: &GatewayId) -> Result<Option<GatewayRow>, Refusal> {
        let until = Instant::now() + GATEWAY_ELECTION_WAIT;
        loop {
            let cell = self.cell.registry().cell_of_site(&gateway.site)?.unwrap_or(FIRST_CELL);
            let role = self.cell.node().role_in(cell);
            let asked = async {
                match (&role, self.cell.node().cell(cell)) {
                    (NodeRole::Active, Some(part)) => part.gateway_backend().credential_row(gateway).await,
                    (NodeRole::Standby { active: Some(leader) }, _) => {
                        self.cell.node().ask_node(leader.replica, member_request::Credential(gateway.clone())).await
                    }
                    _ => {
                        sleep_until(until).await;
                        Err(owner_changed())
                    }
                }
            };
            let role_changed = async {
                while self.cell.node().role_in(cell) == role {
                    sleep_until(Instant::now() + GATEWAY_ELECTION_POLL_INTERVAL).await;
                }
            };
            tokio::select! {
                row = asked => return row,
                () = role_changed => if Instant::now() >= until { return Err(owner_changed()) },
            }
        }
    }
}
