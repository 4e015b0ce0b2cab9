//! The box operations that run in a site's cell: reserving a gateway, installing a box's key, and tunnel method calls.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use twin_consensus::boxed_future;
use twin_core::command::{Precondition, TwinCommand};
use twin_core::ids::{GatewayId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_transports::auth::{GatewayKey, GatewaySecret};

use super::feature::Fleet;
use super::rows::PublicKey;
use super::rules::violation;
use crate::cell::MethodCall;
use crate::cell::gateways::{CredentialKind, MethodAnswer};
use crate::cell::grains::load_many;
use crate::limits::{INHERITED_IDS_BYTES_MAX, TUNNEL_CALL_TIMEOUT};

fn twin_of(gateway: &GatewayId) -> Result<TwinId, Refusal> {
    gateway.box_twin().map_err(|error| Refusal::Invalid { message: error.to_string() })
}

impl Fleet {
    pub(super) async fn has_gateway(&self, gateway: &GatewayId) -> Result<bool, Refusal> {
        Ok(self.context.cell.gateway_backend().credential_row(gateway).await?.is_some())
    }

    /// Gives the gateway a placeholder key, whose secret is discarded, and returns the public key. Creates the gateway
    /// and the box's twin if they are missing.
    ///
    /// **Invariant:** an existing twin is adopted only if `replaces` is set, since a site token could have written
    /// driver maps into its `desired`.
    #[boxed_future]
    pub(super) async fn reserve(
        &self,
        gateway: &GatewayId,
        replaces: bool,
        is_returning: bool,
    ) -> Result<PublicKey, Refusal> {
        let cell = &self.context.cell;
        let twin = twin_of(gateway)?;
        let GatewayId { site, name } = gateway;
        let twin_exists = || {
            let message = format!(
                "twin {twin} already exists, and the enrolling gateway would use that twin's desired properties as its configuration: \
                 delete the twin, or check those properties and use replace to keep it"
            );
            violation("twin-exists", "/replace", message)
        };

        if cell.node.options.mqtt_gateway.as_ref().is_some_and(|(mqtt, _)| mqtt == name) {
            return Err(violation(
                "reserved-name",
                "/name",
                format!(
                    "the gateway name {name} is reserved for the site's directly connected MQTT devices: choose another name"
                ),
            ));
        }
        let has_gateway = self.has_gateway(gateway).await?;
        for stored in load_many(self.context.reader(), std::slice::from_ref(&twin))? {
            match stored?.site() {
                Some(other) if other != site => return Err(Refusal::OtherSite { site: other.clone() }),
                Some(_) if !replaces => return Err(twin_exists()),
                _ => {}
            }
        }

        let made = if has_gateway && replaces {
            cell.sites().rotate_gateway(site, name, CredentialKind::Secret, Duration::ZERO, None).await?.0
        } else {
            cell.sites().add_gateway(site, name, None).await?
        };

        let site = Some(site.clone());
        let precondition = Precondition::Absent;
        let create = if is_returning {
            TwinCommand::PutBriefly { site, tags: None, desired: None, precondition, credentials: None }
        } else {
            TwinCommand::Put { site, tags: None, desired: None, precondition }
        };
        match cell.call(&twin, create, 0).await {
            Err(Refusal::PreconditionFailed { .. }) if !replaces => return Err(twin_exists()),
            Err(refusal @ Refusal::OtherSite { .. }) => return Err(refusal),
            // Ignore any other refusal: the box's first attach then creates the twin.
            _ => {}
        }

        let secret = made.secret.and_then(|secret| GatewaySecret::from_bytes(&secret).ok());
        secret.map(|secret| secret.public_key()).ok_or_else(|| Refusal::Invalid {
            message: "internal error: the reserved gateway has no placeholder key".to_owned(),
        })
    }

    /// Replaces the placeholder with the box's key. Returns the product key and, if `lists_devices` is set, the ids of
    /// the devices that the gateway last served, up to `INHERITED_IDS_BYTES_MAX` in total. Returns `None` if the
    /// gateway's current key is neither `placeholder` nor `key`.
    pub(super) async fn install(
        &self,
        gateway: &GatewayId,
        placeholder: PublicKey,
        key: PublicKey,
        lists_devices: bool,
    ) -> Result<Option<(String, Vec<TwinId>)>, Refusal> {
        let cell = &self.context.cell;
        let row = cell.gateways.swap_key(gateway, GatewayKey::Secret(placeholder), GatewayKey::Secret(key)).await?;
        let Some(row) = row else { return Ok(None) };

        let mut devices = Vec::new();
        let mut bytes = 0;
        let mut after = None;
        let mut has_more = lists_devices && row.outbox.is_some();
        while has_more {
            let (page, next) = cell.sites().page_served_by(gateway, after).await?;
            for twin in page {
                bytes += twin.as_str().len();
                if bytes <= INHERITED_IDS_BYTES_MAX {
                    devices.push(twin);
                }
            }
            has_more = next.is_some() && bytes < INHERITED_IDS_BYTES_MAX;
            after = next;
        }

        Ok(Some((row.product_key, devices)))
    }

    /// Calls a reserved tunnel method on a gateway's box, at most once.
    #[boxed_future]
    pub async fn call_box(&self, gateway: &GatewayId, method: &str, payload: Value) -> Result<MethodAnswer, Refusal> {
        if !self.has_gateway(gateway).await? {
            return Err(Refusal::GatewayNotFound { site: gateway.site.clone(), name: gateway.name.clone() });
        }
        let call = MethodCall {
            method: method.to_owned(),
            payload: payload.into(),
            timeout: TUNNEL_CALL_TIMEOUT,
            sent: CancellationToken::new(),
            site_limit: None,
        };
        let twin = twin_of(gateway)?;
        let order = self.state.call_order.lock().await;
        self.context.cell.call_reserved_method(&twin, gateway, call, order).await
    }
}
