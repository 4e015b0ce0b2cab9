//! Decodes a client's WebSocket frames. Data is passed on as it arrives, so no memory is allocated for a frame's
//! declared length.
//!
//! This module uses tungstenite only to parse frame headers. The decoders of tungstenite and tokio-websockets reserve a
//! frame's declared length and buffer whole messages, which would bypass the memory budget that all devices share for
//! large packets.

use std::io::Cursor;

use bytes::{Buf as _, BytesMut};
use tungstenite::error::ProtocolError;
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Data, OpCode};

use crate::limits::CONTROL_BYTES_MAX;

/// A WebSocket protocol violation, which closes the connection.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Violation {
    #[error("invalid WebSocket frame: {0}")]
    Protocol(#[from] ProtocolError),
    #[error("received a WebSocket text message, but MQTT requires binary messages")]
    Text,
}

#[derive(Debug, Default)]
pub(super) struct FrameDecoder {
    /// Payload bytes of the current frame that are not yet decoded.
    remaining: u64,
    /// The frame's mask, rotated so that it starts at the next undecoded payload byte.
    mask: [u8; 4],
    /// Set while a fragmented message lacks its final frame.
    in_message: bool,
}

impl FrameDecoder {
    /// Decodes a whole control frame, or up to `data_bytes_max` bytes of a data frame's payload. Returns `None` if more
    /// input is needed.
    pub(super) fn decode(
        &mut self,
        input: &mut BytesMut,
        data_bytes_max: usize,
    ) -> Result<Option<(OpCode, BytesMut)>, Violation> {
        if self.remaining == 0 {
            let mut cursor = Cursor::new(&input[..]);
            // Parsing from memory can fail only because of a reserved opcode.
            let parsed = FrameHeader::parse(&mut cursor).map_err(|_| ProtocolError::InvalidOpcode(input[0] & 0x0F))?;
            let Some((header, length)) = parsed else { return Ok(None) };
            self.mask = header.mask.ok_or(ProtocolError::UnmaskedFrameFromClient)?;
            self.check(&header, length)?;

            let is_control = matches!(header.opcode, OpCode::Control(_));
            if is_control && (cursor.remaining() as u64) < length {
                return Ok(None);
            }

            input.advance(cursor.position() as usize);
            if is_control {
                return Ok(Some((header.opcode, self.unmask(input.split_to(length as usize)))));
            }
            self.in_message = !header.is_final;
            self.remaining = length;
        } else if input.is_empty() {
            return Ok(None);
        }

        let bytes = self.remaining.min(input.len().min(data_bytes_max) as u64);
        self.remaining -= bytes;
        Ok(Some((OpCode::Data(Data::Binary), self.unmask(input.split_to(bytes as usize)))))
    }

    fn check(&self, header: &FrameHeader, length: u64) -> Result<(), Violation> {
        let error = match header.opcode {
            _ if header.rsv1 || header.rsv2 || header.rsv3 => ProtocolError::NonZeroReservedBits,
            OpCode::Control(_) if !header.is_final => ProtocolError::FragmentedControlFrame,
            OpCode::Control(_) if length > CONTROL_BYTES_MAX => ProtocolError::ControlFrameTooBig,
            OpCode::Data(Data::Continue) if !self.in_message => ProtocolError::UnexpectedContinueFrame,
            OpCode::Data(kind) if self.in_message && kind != Data::Continue => ProtocolError::ExpectedFragment(kind),
            OpCode::Data(Data::Text) => return Err(Violation::Text),
            _ => return Ok(()),
        };
        Err(error.into())
    }

    fn unmask(&mut self, mut payload: BytesMut) -> BytesMut {
        payload.iter_mut().zip(self.mask.iter().cycle()).for_each(|(byte, mask)| *byte ^= mask);
        self.mask.rotate_left(payload.len() % 4);
        payload
    }
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;
    use tungstenite::protocol::frame::coding::Control;

    use super::*;

    /// Builds a masked client frame whose first byte is `first`.
    pub(in super::super) fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
        let mask = [7, 0, 255, 13];
        let mut frame = Vec::new();
        FrameHeader { mask: Some(mask), ..FrameHeader::default() }.format(payload.len() as u64, &mut frame).unwrap();
        frame[0] = first;
        frame.extend(payload.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
        frame
    }

    /// Decodes bytes that arrive in pieces of this size, and returns the data and the payloads of the pings.
    fn read(bytes: &[u8], piece_bytes: usize) -> Result<(Vec<u8>, Vec<Vec<u8>>), Violation> {
        let mut decoder = FrameDecoder::default();
        let mut input = BytesMut::new();
        let mut data = Vec::new();
        let mut pings = Vec::new();
        for piece in bytes.chunks(piece_bytes) {
            input.extend_from_slice(piece);
            while let Some((opcode, payload)) = decoder.decode(&mut input, 333)? {
                match opcode {
                    OpCode::Data(_) => data.extend(payload),
                    OpCode::Control(Control::Ping) => pings.push(payload.to_vec()),
                    OpCode::Control(_) => {}
                }
            }
            assert!(input.len() < 6 + CONTROL_BYTES_MAX as usize, "only a header or a control frame is buffered");
        }
        Ok((data, pings))
    }

    #[test]
    fn fragmented_messages_with_pings_decode_at_several_read_sizes() {
        let long = vec![3; 70_000];
        let bytes = [
            frame(0x82, b"one"),
            frame(0x02, b" two"),
            frame(0x89, b"are you there"),
            frame(0x00, b""),
            frame(0x80, &[9; 300]),
            frame(0x8A, b"unasked"),
            frame(0x82, &long),
        ]
        .concat();
        let expected = [b"one two", &[9; 300][..], &long].concat();
        for piece_bytes in [1, 2, 7, 1000, bytes.len()] {
            assert_eq!(read(&bytes, piece_bytes), Ok((expected.clone(), vec![b"are you there".to_vec()])));
        }
    }

    #[test]
    fn protocol_violations_yield_specific_errors() {
        let unmasked = vec![0x82, 1, 0];
        let twice = [frame(0x02, b"a"), frame(0x82, b"b")].concat();
        let huge = vec![0x89, 0xFF, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0];
        for (bytes, violation) in [
            (unmasked, ProtocolError::UnmaskedFrameFromClient),
            (frame(0xC2, b"deflated"), ProtocolError::NonZeroReservedBits),
            (frame(0x83, b""), ProtocolError::InvalidOpcode(3)),
            (frame(0x80, b"of nothing"), ProtocolError::UnexpectedContinueFrame),
            (twice, ProtocolError::ExpectedFragment(Data::Binary)),
            (frame(0x09, b"in pieces"), ProtocolError::FragmentedControlFrame),
            (frame(0x88, &[0; 126]), ProtocolError::ControlFrameTooBig),
            (huge, ProtocolError::ControlFrameTooBig),
        ] {
            assert_eq!(read(&bytes, bytes.len()), Err(violation.into()), "{bytes:02x?}");
        }
        assert_eq!(read(&frame(0x81, b"text"), 100), Err(Violation::Text));
    }

    proptest! {
        #[test]
        fn decoding_outcome_is_independent_of_read_size(bytes in prop::collection::vec(any::<u8>(), 0..300), piece_bytes in 1..40_usize) {
            prop_assert_eq!(read(&bytes, piece_bytes).is_ok(), read(&bytes, 300).is_ok());
        }
    }
}
