//! Wills of devices, for what serves these.

use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;
use twin_core::will::Will;

use super::registration::MqttDevices;
use crate::cell::store::WillPage;
use crate::run_blocking;

impl MqttDevices {
    /// The will that is kept of a device, as committed and applied here.
    pub fn will(&self, device: &TwinId) -> Result<Option<Will>, Refusal> {
        Ok(self.cell.store.will(device)?.map(|row| row.will))
    }

    /// Wills that devices left while another node served them, or this one under an earlier lead. Page by page; refused where another node leads.
    pub async fn wills_left(&self, after: Option<TwinId>) -> Result<WillPage, Refusal> {
        self.cell.store.confirm_committed().await?;
        let cell = self.cell.store.clone();
        run_blocking(move || cell.wills_left(after.as_ref())).await
    }
}
