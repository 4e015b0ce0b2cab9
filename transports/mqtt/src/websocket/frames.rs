//! The frames that a client sends, as RFC 6455 has them. Pure: bytes in, payloads out.

use crate::limits::CONTROL_BYTES_MAX;

/// Longest head of a frame: two bytes, a length of eight and a mask of four.
const HEAD_BYTES_MAX: usize = 14;
/// The last frame of a message.
const FINAL: u8 = 0x80;
/// Bits for extensions, none of which is agreed on.
const RESERVED: u8 = 0x70;
const MASKED: u8 = 0x80;

/// Kind of a frame that the node sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Opcode {
    Binary = 2,
    Close = 8,
    Pong = 10,
}

/// Reason to close a connection from this side.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ProtocolViolation {
    #[error("a WebSocket frame is not masked")]
    Unmasked,
    #[error("a WebSocket frame uses an extension that was not negotiated")]
    Extension,
    #[error("a WebSocket frame has an unknown opcode")]
    Opcode,
    #[error("the frames of a WebSocket message are out of order")]
    Order,
    #[error("a WebSocket ping, pong or close frame is fragmented or exceeds {CONTROL_BYTES_MAX} bytes")]
    Control,
    #[error("received a WebSocket text message, but MQTT requires binary messages")]
    Text,
}

impl ProtocolViolation {
    /// Status code of the close frame.
    pub(super) fn code(self) -> u16 {
        match self {
            Self::Text => 1003,
            _ => 1002,
        }
    }
}

/// Meaning of a piece of a client's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WebSocketEvent {
    /// A part of a frame, of which there is nothing to tell yet.
    Nothing,
    /// Bytes of a message, so many: the last ones of the piece, unmasked.
    Data(usize),
    /// A ping, to be answered with [`WebSocketDecoder::control`].
    Ping,
    /// The client leaves; [`WebSocketDecoder::control`] begins with its status code, if it gives one.
    Close,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WebSocketFrameKind {
    Data,
    Ping,
    Pong,
    Close,
}

/// The payload that is being read.
#[derive(Debug)]
struct PayloadProgress {
    kind: WebSocketFrameKind,
    remaining: u64,
    mask: [u8; 4],
    /// Index of the mask's next byte.
    at: usize,
}

/// Reads a client's frames.
#[derive(Debug, Default)]
pub(super) struct WebSocketDecoder {
    head: [u8; HEAD_BYTES_MAX],
    head_bytes: usize,
    payload: Option<PayloadProgress>,
    /// A message has begun whose last frame has yet to come.
    in_message: bool,
    control: Vec<u8>,
}

impl WebSocketDecoder {
    /// Reads on: how many bytes were used, and what they were. With bytes given, some are used.
    pub(super) fn read(&mut self, came: &mut [u8]) -> Result<(usize, WebSocketEvent), ProtocolViolation> {
        let mut used = 0;
        while self.payload.is_none() {
            let Some(byte) = came.get(used) else { return Ok((used, WebSocketEvent::Nothing)) };
            self.head[self.head_bytes] = *byte;
            self.head_bytes += 1;
            used += 1;
            self.payload = self.begin()?;
        }
        let Some(payload) = &mut self.payload else { return Ok((used, WebSocketEvent::Nothing)) };
        let here = came.len() - used;
        let bytes = usize::try_from(payload.remaining).map_or(here, |remaining| remaining.min(here));
        let piece = &mut came[used..used + bytes];
        for byte in &mut *piece {
            *byte ^= payload.mask[payload.at];
            payload.at = (payload.at + 1) % 4;
        }
        payload.remaining -= bytes as u64;
        let (kind, is_whole) = (payload.kind, payload.remaining == 0);
        if kind != WebSocketFrameKind::Data {
            self.control.extend_from_slice(piece);
        }
        if is_whole {
            self.payload = None;
            self.head_bytes = 0;
        }
        let said = match kind {
            WebSocketFrameKind::Data => WebSocketEvent::Data(bytes),
            WebSocketFrameKind::Ping if is_whole => WebSocketEvent::Ping,
            WebSocketFrameKind::Close if is_whole => WebSocketEvent::Close,
            WebSocketFrameKind::Ping | WebSocketFrameKind::Close | WebSocketFrameKind::Pong => WebSocketEvent::Nothing,
        };
        Ok((used + bytes, said))
    }

    /// Payload of the last ping or close.
    pub(super) fn control(&self) -> &[u8] {
        &self.control
    }

    /// The payload that the head announces, once all of the head is here.
    fn begin(&mut self) -> Result<Option<PayloadProgress>, ProtocolViolation> {
        let [first, second, ..] = self.head;
        if self.head_bytes < 2 {
            return Ok(None);
        }
        let (length, is_masked) = (second & !MASKED, second & MASKED != 0);
        if first & RESERVED != 0 {
            return Err(ProtocolViolation::Extension);
        }
        if !is_masked {
            return Err(ProtocolViolation::Unmasked);
        }
        let length_bytes = match length {
            126 => 2,
            127 => 8,
            _ => 0,
        };
        let mask_at = 2 + length_bytes;
        if self.head_bytes < mask_at + 4 {
            return Ok(None);
        }
        let remaining = match length_bytes {
            0 => u64::from(length),
            _ => self.head[2..mask_at].iter().fold(0, |length, byte| length << 8 | u64::from(*byte)),
        };
        let kind = self.kind(first & 0x0F, first & FINAL != 0)?;
        if kind != WebSocketFrameKind::Data {
            if first & FINAL == 0 || remaining > CONTROL_BYTES_MAX {
                return Err(ProtocolViolation::Control);
            }
            self.control.clear();
        }
        let mut mask = [0; 4];
        mask.copy_from_slice(&self.head[mask_at..mask_at + 4]);
        Ok(Some(PayloadProgress { kind, remaining, mask, at: 0 }))
    }

    fn kind(&mut self, opcode: u8, is_final: bool) -> Result<WebSocketFrameKind, ProtocolViolation> {
        match (opcode, self.in_message) {
            (0, true) | (2, false) => {
                self.in_message = !is_final;
                Ok(WebSocketFrameKind::Data)
            }
            (0, false) | (1 | 2, true) => Err(ProtocolViolation::Order),
            (1, false) => Err(ProtocolViolation::Text),
            (8, _) => Ok(WebSocketFrameKind::Close),
            (9, _) => Ok(WebSocketFrameKind::Ping),
            (10, _) => Ok(WebSocketFrameKind::Pong),
            _ => Err(ProtocolViolation::Opcode),
        }
    }
}

/// The head of a frame that the node sends, which is a whole message and not masked.
pub(super) fn head(opcode: Opcode, payload_bytes: u16) -> ([u8; 4], usize) {
    let first = FINAL | opcode as u8;
    let [high, low] = payload_bytes.to_be_bytes();
    if payload_bytes < 126 { ([first, low, 0, 0], 2) } else { ([first, 126, high, low], 4) }
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A client's frame; `first` is its first byte.
    pub(in super::super) fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
        let mask = [7, 0, 255, 13];
        let mut frame = vec![first];
        match payload.len() {
            short @ ..126 => frame.push(MASKED | short as u8),
            long @ ..0x1_0000 => {
                frame.push(MASKED | 0x7E);
                frame.extend((long as u16).to_be_bytes());
            }
            longest => {
                frame.push(MASKED | 127);
                frame.extend((longest as u64).to_be_bytes());
            }
        }
        frame.extend(mask);
        frame.extend(payload.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
        frame
    }

    /// Data, and the payloads of pings, of bytes that come in pieces of this size.
    fn read(bytes: &[u8], piece_bytes: usize) -> Result<(Vec<u8>, Vec<Vec<u8>>), ProtocolViolation> {
        let (mut frames, mut data, mut pings) = (WebSocketDecoder::default(), Vec::new(), Vec::new());
        for piece in bytes.chunks(piece_bytes) {
            let (mut piece, mut at) = (piece.to_vec(), 0);
            while at < piece.len() {
                let (used, said) = frames.read(&mut piece[at..])?;
                assert!(used > 0, "it would be asked for ever");
                at += used;
                match said {
                    WebSocketEvent::Data(bytes) => data.extend_from_slice(&piece[at - bytes..at]),
                    WebSocketEvent::Ping => pings.push(frames.control().to_vec()),
                    WebSocketEvent::Nothing | WebSocketEvent::Close => {}
                }
            }
        }
        Ok((data, pings))
    }

    #[test]
    fn messages_in_fragments_with_pings_between_them_are_one_stream_however_they_come() {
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
    fn what_is_against_the_protocol_is_told_by_its_kind() {
        let unmasked = vec![0x82, 1, 0];
        let twice = [frame(0x02, b"a"), frame(0x82, b"b")].concat();
        let huge = vec![0x89, MASKED | 127, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0];
        for (bytes, violation) in [
            (unmasked, ProtocolViolation::Unmasked),
            (frame(0xC2, b"deflated"), ProtocolViolation::Extension),
            (frame(0x83, b""), ProtocolViolation::Opcode),
            (frame(0x80, b"of nothing"), ProtocolViolation::Order),
            (twice, ProtocolViolation::Order),
            (frame(0x09, b"in pieces"), ProtocolViolation::Control),
            (frame(0x88, &[0; 126]), ProtocolViolation::Control),
            (huge, ProtocolViolation::Control),
            (frame(0x81, b"text"), ProtocolViolation::Text),
        ] {
            assert_eq!(read(&bytes, bytes.len()), Err(violation), "{bytes:02x?}");
        }
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..300), piece_bytes in 1..40_usize) {
            prop_assert_eq!(read(&bytes, piece_bytes).is_ok(), read(&bytes, 300).is_ok());
        }
    }
}
