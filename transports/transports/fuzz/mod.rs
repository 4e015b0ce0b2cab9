//! Fuzz targets, which `cargo test` also runs over the corpus. They check that no input causes a panic, and that
//! equivalent representations give the same result.

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use rustls_pki_types::CertificateDer;
use twin_transports::auth::{Credentials, read_certificate, read_certificate_pem};
use twin_transports::codec::{
    Frame, FrameReader, UplinkFrame, decode, decode_datagram, decode_reading, decode_uplink, encode,
};
use twin_transports::intern::{InternReceiver, ReceivedBody};
use twin_transports::limits::{FRAME_BYTES_MAX, FRAME_HEADER_BYTES};
use twin_transports::tls::{CaKeyCipher, UnsealError, opened_key};

/// A fuzz target, which accepts arbitrary bytes.
pub type Body = fn(&[u8]);

/// All targets, by the names of their corpora.
pub const TARGETS: [(&str, Body); 7] = [
    ("frame", frame),
    ("stream", stream),
    ("uplink", uplink),
    ("reading", reading),
    ("credentials", credentials),
    ("certificate", certificate),
    ("sealed_key", sealed_key),
];

/// Decodes one frame, and checks that it survives another round of encoding and decoding unchanged.
fn frame(bytes: &[u8]) {
    let _any = decode_datagram(bytes);
    if let Ok(Some(frame)) = decode(bytes) {
        assert_round_trip(&frame);
    }
}

/// Checks that a frame survives a round trip. Compares the encoded bytes, because NaN is not equal to itself as a
/// value.
fn assert_round_trip(frame: &Frame) {
    let written = written(frame);
    let read = decode(&written[FRAME_HEADER_BYTES..]).expect("our own frame").expect("of a known kind");
    assert_eq!(self::written(&read), written);
}

fn written(frame: &Frame) -> BytesMut {
    let mut out = BytesMut::new();
    // Four-byte floats are re-encoded in eight bytes, so a re-encoded frame can be up to twice the maximum frame size.
    encode(frame, 2 * FRAME_BYTES_MAX, &mut out).expect("what is read can be written");
    out
}

/// Reads a stream of length-prefixed frames, as any client may send it.
fn stream(bytes: &[u8]) {
    let mut reader = FrameReader::new(bytes, FRAME_BYTES_MAX);
    while let Ok(Some(_frame)) = reader.next().now_or_never().expect("bytes in memory do not keep waiting") {}
    assert!(reader.bytes() <= bytes.len() as u64);
}

/// Reads a stream of length-prefixed batches, and resolves ids, paths and reports as the node does.
fn uplink(bytes: &[u8]) {
    let mut left = Bytes::copy_from_slice(bytes);
    let mut tables = InternReceiver::new();
    while left.len() >= FRAME_HEADER_BYTES {
        let header = left.split_to(FRAME_HEADER_BYTES);
        let length = u32::from_be_bytes(header[..].try_into().expect("four bytes")) as usize;
        let frame = left.split_to(length.min(left.len()));
        match decode_uplink(&frame) {
            Ok(Some(UplinkFrame::State(batch))) => {
                let Ok(messages) = tables.receive(batch) else { return };
                for message in messages {
                    assert!(message.first <= message.last);
                    if let ReceivedBody::Report(report) = message.body {
                        assert!(report.unpack().len() <= report.size_bytes());
                    }
                }
            }
            Ok(Some(UplinkFrame::Other(frame))) => assert_round_trip(&frame),
            Ok(None) => {}
            Err(_) => return,
        }
    }
}

/// Decodes a frame of the readings stream, including its twin views, and checks that it survives a round trip.
fn reading(bytes: &[u8]) {
    if let Ok(Some(frame)) = decode_reading(&Bytes::copy_from_slice(bytes)) {
        assert_round_trip(&frame);
    }
}

/// Parses a certificate as a client presents it (DER), and as an operator registers it (PEM).
fn certificate(bytes: &[u8]) {
    let _shown = read_certificate(&CertificateDer::from(bytes));
    if let Ok(text) = std::str::from_utf8(bytes) {
        let _registered = read_certificate_pem(text);
    }
}

/// The plaintext of every corpus entry that is sealed with the key of [`key_seal`].
pub const SEALED_KEY: &str = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";

/// A cipher with a fixed, publicly known key.
pub fn key_seal() -> CaKeyCipher {
    CaKeyCipher::new(|salt| std::array::from_fn(|at| salt.get(at).copied().unwrap_or_default() ^ 0x5a))
}

/// Decrypts a CA key file, and checks the result: a sealed key requires the cipher and yields only `SEALED_KEY`, and
/// unsealed text is returned unchanged.
fn sealed_key(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let without_key = opened_key(text, None);
    match opened_key(text, Some(&key_seal())) {
        Ok(opened) if opened == text => assert_eq!(without_key.as_deref(), Ok(text)),
        Ok(opened) => assert_eq!((opened.as_str(), without_key), (SEALED_KEY, Err(UnsealError::KeyMissing))),
        Err(_) => assert!(without_key.is_err()),
    }
}

/// Parses a credentials file, and checks that it survives a round trip.
fn credentials(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    if let Ok(credentials) = Credentials::from_json(text) {
        let written = credentials.to_json();
        assert_eq!(Credentials::from_json(&written).expect("our own text").to_json(), written);
    }
}
