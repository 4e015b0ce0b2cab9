//! The fleet feature's handle, its in-memory state, and its requests between nodes.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::request::TypedRequest;
use twin_transports::frames::fleet::{self, EnrolAnswer};

use super::waiting::WaitingList;
use crate::FIRST_CELL;
use crate::feature::{Feature, FeatureContext, async_trait};

/// The handle for managing the cluster's boxes, bound to one cell. Invitations and serial numbers are handled on the
/// first cell's leader.
pub struct Fleet {
    pub(super) context: FeatureContext,
    pub(super) state: Arc<FleetState>,
}

/// The state of [`Fleet`] in memory.
#[derive(Default)]
pub struct FleetState {
    /// Held for the whole acceptance of a serial number, including the wait for the site's cell. Must be taken before
    /// `writing`.
    pub(super) accepting: tokio::sync::Mutex<()>,
    /// Held while the registry's rows are read, changed and committed.
    pub(super) writing: tokio::sync::Mutex<()>,
    pub(super) waiting: Mutex<WaitingList>,
    /// Held from the start of a tunnel method call until the call is sent, to keep calls in order. A gateway drops a
    /// call if many later calls for the same twin have overtaken it.
    pub(super) call_order: tokio::sync::Mutex<()>,
}

twin_core::requests! {
    /// A request to a cell's leader.
    #[derive(Deserialize, Serialize)]
    pub enum FleetRequest -> FleetResponse, mod fleet_request {
        /// Asks the first cell to decide on the enrolment of a box that has proven that it holds its key. `peer` is the
        /// box's address.
        Enrol { request: Box<fleet::Enrol>, peer: String } -> EnrolAnswer { Enrol(answer) => answer },
        /// Asks the site's cell whether the gateway exists.
        Exists(GatewayId) -> bool { Exists(exists) => exists },
        /// Asks the site's cell to give the gateway a placeholder key. If `replaces` is set, the gateway may already
        /// exist.
        Reserve { gateway: GatewayId, replaces: bool } -> [u8; 32] { Reserve(placeholder) => placeholder },
        /// Asks the site's cell to replace the gateway's placeholder key with the box's key.
        Install { gateway: GatewayId, placeholder: [u8; 32], key: [u8; 32], lists_devices: bool }
            -> Option<(String, Vec<TwinId>)> { Install(installed) => installed },
        /// Like `Reserve`, for a box that returns after a restore. Its twin gets no `desired` from templates, so the
        /// box keeps its driver maps.
        ReserveReturning { gateway: GatewayId, replaces: bool } -> [u8; 32] { Reserve(placeholder) => placeholder },
    }
}

/// The response to the [`FleetRequest`] of the same name.
#[derive(Deserialize, Serialize)]
pub enum FleetResponse {
    /// The answer for the box.
    Enrol(EnrolAnswer),
    /// Whether the gateway exists.
    Exists(bool),
    /// The placeholder key.
    Reserve([u8; 32]),
    /// The gateway's product key and devices; `None` if the gateway's key is neither the placeholder nor the box's key.
    Install(Option<(String, Vec<TwinId>)>),
}

#[async_trait]
impl Feature for Fleet {
    const REQUEST_NAME: &'static str = "Fleet";

    type State = FleetState;
    type Request = FleetRequest;
    type Response = FleetResponse;

    fn new(context: FeatureContext, state: Arc<FleetState>) -> Self {
        Self { context, state }
    }

    async fn answer(self, request: FleetRequest) -> Result<FleetResponse, Refusal> {
        Ok(match request {
            FleetRequest::Enrol { request, peer } => FleetResponse::Enrol(self.enrol(&request, peer).await?),
            FleetRequest::Exists(gateway) => FleetResponse::Exists(self.has_gateway(&gateway).await?),
            FleetRequest::Reserve { gateway, replaces } => {
                FleetResponse::Reserve(self.reserve(&gateway, replaces, false).await?)
            }
            FleetRequest::ReserveReturning { gateway, replaces } => {
                FleetResponse::Reserve(self.reserve(&gateway, replaces, true).await?)
            }
            FleetRequest::Install { gateway, placeholder, key, lists_devices } => {
                FleetResponse::Install(self.install(&gateway, placeholder, key, lists_devices).await?)
            }
        })
    }
}

impl Fleet {
    /// Sends a request to the leader of a site's cell. Boxed because it is recursive: handling one request sends
    /// another.
    pub(super) fn ask_site<R>(&self, site: &SiteId, request: R) -> BoxFuture<'_, Result<R::Response, Refusal>>
    where
        R: TypedRequest<Wire = FleetRequest, WireResponse = FleetResponse>,
    {
        let cell = self.context.cell_of_site(site);
        Box::pin(async move { self.context.ask::<Self, _>(cell?.unwrap_or(FIRST_CELL), request).await })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 0.4.0 sends the fields by position.
    #[test]
    fn named_fields_are_encoded_like_tuples() {
        let gateway = || GatewayId { site: SiteId::default_site(), name: "box".parse().unwrap() };
        let enrol = fleet::Enrol {
            serial: "serial".to_owned(),
            public_key: [1; 32],
            signature: Vec::new(),
            invitation: String::new(),
            former: None,
            self_test: String::new(),
        };
        twin_core::assert_encoded_as_tuples! {
            FleetRequest::Enrol { request: Box::new(enrol), peer: "peer".to_owned() },
            FleetRequest::Reserve { gateway: gateway(), replaces: true },
            FleetRequest::Install { gateway: gateway(), placeholder: [1; 32], key: [2; 32], lists_devices: true },
            FleetRequest::ReserveReturning { gateway: gateway(), replaces: true },
        }
    }
}
