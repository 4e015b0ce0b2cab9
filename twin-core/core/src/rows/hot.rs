//! The hot row: the only row that a report normally writes. Since every report rewrites it, `reported` is not decoded
//! and re-encoded, but passes from one version of the row to the next in its stored form.

use bytes::Bytes;
use serde::Deserialize;
use serde::de::Error as _;

use super::hot_head::HotRowHeader;
use super::{FORMAT, RowError, RowKind};
use crate::mark::HighWaterMark;
use crate::msgpack::{MalformedMsgpack, MsgpackReader};
use crate::numbers::AttachmentNo;
use crate::section::PackedReported;

/// The row that holds everything that a report writes. Stored as `[attachment, attached, mark, reported]`. Fields that
/// a newer release appends are skipped.
#[derive(Clone, Debug, PartialEq)]
pub struct HotRow {
    /// The number of the latest attachment. Until the incarnation is first attached, this is the base above which
    /// attachment numbers start.
    pub attachment: AttachmentNo,
    /// True until the gateway that attached last detaches the device.
    pub attached: bool,
    /// The high-water mark of the gateway that attached last.
    pub mark: Option<HighWaterMark>,
    /// The `reported` section, packed.
    pub reported: PackedReported,
}

impl HotRow {
    /// Encodes the row for storage. `reported` shares the row's memory from then on.
    pub fn encode(&mut self) -> Bytes {
        let head = HotRowHeader::new(self.attachment, self.attached, self.mark.as_ref());
        self.reported.row(&head)
    }

    /// Decodes a stored row. `reported` shares the row's memory.
    pub fn decode(row: &Bytes) -> Result<Self, RowError> {
        Self::decode_with(row, false)
    }

    /// Decodes a row. If `is_checked` is set, `reported` is known to be valid and is not validated again.
    pub(crate) fn decode_with(row: &Bytes, is_checked: bool) -> Result<Self, RowError> {
        match row.first() {
            None => Err(RowError::Empty { row: RowKind::Hot }),
            Some(&FORMAT) => Self::read(&row.slice(1..), is_checked)
                .map_err(|source| RowError::Damaged { row: RowKind::Hot, source }),
            Some(&found) => Err(RowError::Format { row: RowKind::Hot, found }),
        }
    }

    fn read(body: &Bytes, is_checked: bool) -> Result<Self, rmp_serde::decode::Error> {
        let wrong = |error: MalformedMsgpack| rmp_serde::decode::Error::custom(format_args!("HotRow: {error}"));
        let mut reader = MsgpackReader::new(body);
        if reader.array().map_err(wrong)? < 4 {
            return Err(rmp_serde::decode::Error::custom("the twin's stored reported state is missing a field"));
        }
        let attachment = AttachmentNo::new(reader.unsigned().map_err(wrong)?);
        let attached = reader.bool().map_err(wrong)?;
        let mark = Option::<HighWaterMark>::deserialize(&mut rmp_serde::Deserializer::from_read_ref(
            reader.raw().map_err(wrong)?,
        ))?;
        let section = body.slice(reader.at()..);
        let reported =
            if is_checked { PackedReported::read_checked(&section)? } else { PackedReported::read(&section)?.0 };
        Ok(Self { attachment, attached, mark, reported })
    }
}
