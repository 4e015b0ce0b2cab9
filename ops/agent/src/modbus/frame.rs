//! Encodes requests and decodes responses. A PDU is the part that RTU and TCP frames share: the function code and its
//! data.
//!
//! The agent implements the framing itself, because it must see every byte to discard stale input and to skip an echo.

use std::ops::Range;

use super::block::Span;
use super::register::{Register, Table};

/// The bit of the function code that marks an exception.
const EXCEPTION: u8 = 0x80;
/// Size of the Modbus TCP header: transaction id, protocol id, length and unit.
const TCP_HEADER_BYTES: usize = 7;
const PDU_BYTES_MAX: usize = 253;

/// Why a request got no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The connection or the serial port cannot be opened.
    NoBus(String),
    /// No usable response arrived, or a Modbus gateway reports that none did.
    NoResponse(String),
    /// The unit asks for a later retry.
    Busy(String),
    /// The unit does not accept this request, or its response has the wrong function or length.
    Refused(String),
}

impl Failure {
    pub(super) fn from_exception(code: u8) -> Self {
        let (failure, name): (fn(String) -> Self, _) = match code {
            1 => (Self::Refused, "illegal function"),
            2 => (Self::Refused, "illegal data address"),
            3 => (Self::Refused, "illegal data value"),
            4 => (Self::Refused, "device failure"),
            5 => (Self::Busy, "acknowledge"),
            6 => (Self::Busy, "device busy"),
            8 => (Self::Refused, "memory parity error"),
            10 => (Self::NoResponse, "gateway path unavailable"),
            11 => (Self::NoResponse, "gateway target device failed to respond"),
            _ => (Self::Refused, "not standard"),
        };
        failure(format!("Modbus exception {code} ({name})"))
    }

    pub(super) fn reason(&self) -> &str {
        let (Self::NoBus(reason) | Self::NoResponse(reason) | Self::Busy(reason) | Self::Refused(reason)) = self;
        reason
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Request {
    pub(super) unit: u8,
    pdu: Vec<u8>,
    /// The expected number of data bytes in the response to a read; `None` for a write.
    data_bytes: Option<u8>,
}

impl Request {
    pub(super) fn read(unit: u8, Span { table, first, width }: Span) -> Self {
        let (function, data_bytes) = match table {
            Table::Coil => (1, width.div_ceil(8)),
            Table::Discrete => (2, width.div_ceil(8)),
            Table::Holding => (3, width * 2),
            Table::Input => (4, width * 2),
        };
        Self { unit, pdu: pdu(function, [first, width]), data_bytes: Some(data_bytes as u8) }
    }

    pub(super) fn write(unit: u8, register: &Register, words: &[u16]) -> Self {
        let address = register.address;
        let pdu = match (register.table, words, register.writes_multiple) {
            (Table::Coil, &[bit], false) => pdu(5, [address, bit * 0xff00]),
            (Table::Coil, &[bit], true) => [pdu(15, [address, 1]), vec![1, bit as u8]].concat(),
            (_, &[word], false) => pdu(6, [address, word]),
            _ => [pdu(16, [address, register.width]), pdu(register.width as u8 * 2, words.iter().copied())].concat(),
        };
        Self { unit, pdu, data_bytes: None }
    }

    pub(super) fn is_read(&self) -> bool {
        self.data_bytes.is_some()
    }

    /// Returns the data of a response's PDU.
    pub(super) fn data<'a>(&self, pdu: &'a [u8]) -> Result<&'a [u8], Failure> {
        if self.response_bytes(pdu) != Some(pdu.len()) {
            Err(Failure::Refused("a response with the wrong function or length".to_owned()))
        } else if pdu[0] & EXCEPTION == 0 {
            Ok(&pdu[2..])
        } else {
            Err(Failure::from_exception(pdu[1]))
        }
    }

    /// Returns the length of the PDU that begins with `start`, or `None` if that PDU cannot be the response to this
    /// request.
    fn response_bytes(&self, start: &[u8]) -> Option<usize> {
        match (start, self.data_bytes) {
            ([function, ..], _) if *function == self.pdu[0] | EXCEPTION => Some(2),
            ([function, ..], None) if *function == self.pdu[0] => Some(5),
            ([function, bytes, ..], Some(expected)) if (*function, *bytes) == (self.pdu[0], expected) => {
                Some(2 + usize::from(expected))
            }
            _ => None,
        }
    }

    pub(super) fn to_rtu(&self) -> Vec<u8> {
        rtu_frame(self.unit, &self.pdu)
    }

    /// Finds the RTU frames whose unit, function, length and checksum match this request. Returns each frame's range
    /// and PDU.
    pub(super) fn find_rtu<'a>(&self, input: &'a [u8]) -> impl Iterator<Item = (Range<usize>, &'a [u8])> {
        (0..input.len()).filter(move |at| input[*at] == self.unit).filter_map(move |at| {
            let range = at..at + 1 + self.response_bytes(&input[at + 1..])? + 2;
            let (checked, checksum) = input.get(range.clone())?.split_last_chunk()?;
            (crc(checked).to_le_bytes() == *checksum).then(|| (range, &checked[1..]))
        })
    }

    pub(super) fn to_tcp(&self, transaction: u16) -> Vec<u8> {
        let header = [transaction, 0, self.pdu.len() as u16 + 1].into_iter().flat_map(u16::to_be_bytes);
        header.chain([self.unit]).chain(self.pdu.iter().copied()).collect()
    }

    /// Removes whole TCP frames from the input until one is the response, and returns its PDU.
    pub(super) fn take_tcp(&self, transaction: u16, input: &mut Vec<u8>) -> Result<Option<Vec<u8>>, &'static str> {
        while let Some(&header) = input.first_chunk::<TCP_HEADER_BYTES>() {
            let word = |at: usize| u16::from_be_bytes([header[at], header[at + 1]]);
            let pdu_bytes = usize::from(word(4)).saturating_sub(1);
            if word(2) != 0 || !(1..=PDU_BYTES_MAX).contains(&pdu_bytes) {
                return Err("the response is not Modbus TCP: a transparent serial bridge needs rtu+tcp://");
            } else if input.len() < TCP_HEADER_BYTES + pdu_bytes {
                break;
            }
            let pdu = input.drain(..TCP_HEADER_BYTES + pdu_bytes).skip(TCP_HEADER_BYTES).collect();
            if (word(0), header[6]) == (transaction, self.unit) {
                return Ok(Some(pdu));
            }
        }
        Ok(None)
    }
}

/// Converts the data of a read to one word for each address.
pub(super) fn words(span: Span, data: &[u8]) -> Vec<u16> {
    let word = |at: usize| match span.table {
        Table::Coil | Table::Discrete => u16::from(data[at / 8] >> (at % 8) & 1),
        Table::Holding | Table::Input => u16::from_be_bytes([data[2 * at], data[2 * at + 1]]),
    };
    (0..span.width.into()).map(word).collect()
}

pub(super) fn rtu_frame(unit: u8, pdu: &[u8]) -> Vec<u8> {
    let mut frame = [&[unit], pdu].concat();
    frame.extend(crc(&frame).to_le_bytes());
    frame
}

fn pdu(first: u8, words: impl IntoIterator<Item = u16>) -> Vec<u8> {
    [first].into_iter().chain(words.into_iter().flat_map(u16::to_be_bytes)).collect()
}

/// CRC-16/MODBUS.
fn crc(bytes: &[u8]) -> u16 {
    let shift = |crc: u16, _| (crc >> 1) ^ ((crc & 1) * 0xa001);
    bytes.iter().fold(0xffff, |crc, byte| (0..8).fold(crc ^ u16::from(*byte), shift))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_have_the_bytes_of_the_specification() {
        assert_eq!(crc(b"123456789"), 0x4b37);
        let write = |line, words: &[u16]| Request::write(1, &Register::parse("x", line).unwrap(), words).pdu;
        assert_eq!(write("coil 172 write", &[1]), [5, 0, 172, 0xff, 0]);
        assert_eq!(write("coil 19 write=multiple", &[1]), [15, 0, 19, 0, 1, 1, 1]);
        assert_eq!(write("holding 1 u16 write", &[3]), [6, 0, 1, 0, 3]);
        assert_eq!(write("holding 1 u32 write", &[10, 0x102]), [16, 0, 1, 0, 2, 4, 0, 10, 1, 2]);
        let coils = Span { table: Table::Coil, first: 19, width: 10 };
        assert_eq!(Request::read(9, coils).to_tcp(0x102), [1, 2, 0, 0, 0, 6, 9, 1, 0, 19, 0, 10]);
        assert_eq!(words(coils, &[0xcd, 2]), [1, 0, 1, 1, 0, 0, 1, 1, 0, 1]);
    }

    #[test]
    fn only_a_definite_exception_is_a_refusal() {
        let others = (1..=11).filter(|code| !matches!(Failure::from_exception(*code), Failure::Refused(_)));
        assert_eq!(others.collect::<Vec<_>>(), [5, 6, 10, 11]);
    }
}
