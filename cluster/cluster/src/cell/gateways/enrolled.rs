//! Replaces a gateway's placeholder key with the real key that its box has generated.

use twin_core::ids::GatewayId;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::{Family, gateway as gateway_family};
use twin_transports::auth::GatewayKey;

use super::gateways::CellGateways;
use super::rows::GatewayRow;
use crate::rows::encode;

impl CellGateways {
    /// Replaces the gateway's key with `key` if the current key is `placeholder`. Returns the gateway's row if its key
    /// is now `key`, and `None` otherwise.
    ///
    /// **Invariant:** a late or repeated request cannot bring back a key that was revoked or replaced, since the
    /// placeholder is gone by then.
    pub(crate) async fn swap_key(
        &self,
        gateway: &GatewayId,
        placeholder: GatewayKey,
        key: GatewayKey,
    ) -> Result<Option<GatewayRow>, Refusal> {
        let writing = self.lock(gateway).await?;
        match self.get(gateway)? {
            Some(mut row) if row.key() == placeholder => {
                row.set_key(key);
                writing
                    .commit(vec![RowChange::put(Family::Gateway, gateway_family::key(gateway), encode(&row))])
                    .await?;
                Ok(Some(row))
            }
            row => {
                writing.confirm().await?;
                Ok(row.filter(|row| row.key() == key))
            }
        }
    }
}
