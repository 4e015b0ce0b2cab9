//! The message that a gateway signs to authenticate.

use crate::frames::session::{Challenge, Hello};

/// Label of the TLS exporter that binds a proof to its connection.
const EXPORTER_LABEL: &[u8] = b"EXPORTER-twinmesh-gateway-v1";
/// Domain separator at the start of the signed message, so that no signature made for another purpose is valid.
const DOMAIN: &[u8] = b"twinmesh gateway proof v1\0";

/// Length of the exported channel binding.
pub const EXPORTER_BYTES: usize = 32;

/// Exporting keying material from the TLS session failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot authenticate: failed to export keying material from the TLS session")]
pub struct ExportError;

/// Exports the connection's TLS channel binding, which is the same on both ends and different for every connection.
pub fn export(connection: &quinn::Connection) -> Result<[u8; EXPORTER_BYTES], ExportError> {
    let mut out = [0; EXPORTER_BYTES];
    connection.export_keying_material(&mut out, EXPORTER_LABEL, &[]).map_err(|_| ExportError)?;
    Ok(out)
}

/// Exports the channel binding like [`export`], for TLS on a byte stream.
pub(crate) fn export_tls<Data>(session: &rustls::ConnectionCommon<Data>) -> Result<[u8; EXPORTER_BYTES], ExportError> {
    session.export_keying_material([0; EXPORTER_BYTES], EXPORTER_LABEL, Some(&[])).map_err(|_| ExportError)
}

/// The bytes that the gateway signs. Every field has a length prefix, so different field values never produce the same
/// bytes.
pub fn proof_input(hello: &Hello, challenge: &Challenge, exporter: &[u8; EXPORTER_BYTES]) -> Vec<u8> {
    let mut out = Vec::with_capacity(512);
    out.extend_from_slice(DOMAIN);
    let mut field = |bytes: &[u8]| {
        out.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
        out.extend_from_slice(bytes);
    };
    field(&hello.protocol.to_be_bytes());
    field(hello.site.as_str().as_bytes());
    field(hello.name.as_str().as_bytes());
    field(hello.product_key.as_bytes());
    field(&hello.nonce);
    field(&hello.outbox.0);
    field(&hello.boot.get().to_be_bytes());
    field(&hello.boot_nonce);
    field(&challenge.nonce);
    field(exporter);
    out
}
