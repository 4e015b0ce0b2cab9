//! Reads the wills of MQTT devices for the MQTT server.

use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;
use twin_core::will::Will;

use super::registration::MqttDevices;
use crate::cell::store::WillPage;
use crate::run_blocking;

impl MqttDevices {
    /// A device's stored will, from the local replica.
    pub fn will(&self, device: &TwinId) -> Result<Option<Will>, Refusal> {
        Ok(self.cell.store.will(device)?.map(|row| row.will))
    }

    /// Returns a page of the wills that were stored during earlier leadership periods. Refused if another node is the
    /// leader.
    pub async fn wills_left(&self, after: Option<TwinId>) -> Result<WillPage, Refusal> {
        self.cell.store.confirm_committed().await?;
        let cell = self.cell.store.clone();
        run_blocking(move || cell.wills_left(after.as_ref())).await
    }
}
