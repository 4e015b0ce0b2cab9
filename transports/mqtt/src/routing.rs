//! Routes a client after its CONNECT. In a cluster with several cells, the client's claimed identity decides which node
//! serves the client.

use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use twin_core::ids::TwinId;
use twin_transports::auth::CertificateKey;
use twin_transports::server::SessionBackend;

use crate::aws;
use crate::login::claimed_device;
use crate::options::{ClaimedIdentity, DeviceRouting};
use crate::packet::{ClientPacket, ConnectPacket};
use crate::serve::MqttServerState;
use crate::wire::PacketStream;

/// Returns the identity that the client claims, or `None` if the CONNECT has no valid identity.
fn claimed_identity(connect: &ConnectPacket, certificate: Option<CertificateKey>) -> Option<ClaimedIdentity> {
    if aws::is_client(connect, certificate) {
        return certificate.map(|key| ClaimedIdentity::Client(key.sha256));
    }
    let (_, id) = claimed_device(connect.user.as_deref()?);
    TwinId::new(id).ok().map(ClaimedIdentity::Device)
}

impl<B: SessionBackend> MqttServerState<B> {
    /// Returns the routing for the client whose CONNECT is buffered in `wire`.
    pub(crate) fn nodes_of<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        wire: &PacketStream<S>,
        certificate: Option<CertificateKey>,
    ) -> Arc<dyn DeviceRouting> {
        let mut claimed_identity = || match wire.peek()? {
            ClientPacket::Connect(connect) => claimed_identity(&connect, certificate),
            _ => None,
        };
        self.options.nodes.of_client(&mut claimed_identity).unwrap_or_else(|| self.options.nodes.clone())
    }
}

#[cfg(test)]
mod tests {
    use mqtt_proto::Protocol;
    use twin_transports::auth::Thumbprints;

    use super::*;

    #[test]
    fn claimed_identity_is_parsed_for_each_dialect() {
        let thumbprints = Thumbprints { sha1: [1; 20], sha256: [1; 32] };
        let certificate = Some(CertificateKey { sha256: [7; 32], ends_at: None, thumbprints });
        let connect = |user: Option<&str>| ConnectPacket {
            protocol: Protocol::V311,
            client_id: "lamp".into(),
            user: user.map(Into::into),
            password: None,
            keep_alive_seconds: 60,
            clean: true,
            will: None,
        };
        let lamp = || Some(ClaimedIdentity::Device(TwinId::new("lamp").unwrap()));
        assert_eq!(claimed_identity(&connect(Some("lamp")), None), lamp());
        assert_eq!(claimed_identity(&connect(Some("lamp")), certificate), lamp());
        assert_eq!(claimed_identity(&connect(Some("hub.example/lamp/?api-version=2021-04-12")), None), lamp());
        assert_eq!(claimed_identity(&connect(Some("0ne0/registrations/lamp/api-version=2019-03-31")), None), lamp());
        assert_eq!(
            claimed_identity(&connect(Some("?SDK=Python")), certificate),
            Some(ClaimedIdentity::Client([7; 32]))
        );
        assert_eq!(claimed_identity(&connect(None), certificate), Some(ClaimedIdentity::Client([7; 32])));
        assert_eq!(
            (claimed_identity(&connect(None), None), claimed_identity(&connect(Some("a b")), None)),
            (None, None)
        );
    }
}
