//! A hand-written encoder for the fields before `reported` in a hot row. Every report rewrites these fields, and
//! encoding them with serde took a twelfth of a report's cost on a node. The output is identical to serde's, and is
//! decoded with serde.

use std::ops::Deref;

use smallvec::SmallVec;

use super::FORMAT;
use crate::mark::HighWaterMark;
use crate::numbers::{AttachmentNo, OutboxId};

/// Inline capacity for the encoded fields, in bytes. Sufficient unless names are long.
const USUAL_BYTES: usize = 128;

/// The encoded part of a hot row that precedes `reported`.
pub(super) struct HotRowHeader(SmallVec<u8, USUAL_BYTES>);

impl Deref for HotRowHeader {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl HotRowHeader {
    pub(super) fn new(attachment: AttachmentNo, attached: bool, mark: Option<&HighWaterMark>) -> Self {
        let mut head = Self(SmallVec::new());
        head.0.extend_from_slice_copy(&[FORMAT, 0x94]);
        head.unsigned(attachment.get());
        head.bool(attached);
        match mark {
            Some(mark) => head.mark(mark),
            None => head.0.push(0xc0),
        }
        head
    }

    /// Writes a mark in the same encoding that serde produces for [`HighWaterMark`].
    fn mark(&mut self, mark: &HighWaterMark) {
        let HighWaterMark {
            gateway,
            outbox,
            stay,
            attachment,
            state,
            alarm,
            event_outbox,
            event_boot,
            events,
            recovered,
            heard_at,
        } = mark;

        self.0.extend_from_slice_copy(&[0x9b, 0x92]);
        self.text(gateway.site.as_str());
        self.text(gateway.name.as_str());
        self.outbox(outbox);
        self.0.push(0x92);
        self.unsigned(stay.boot.get());
        self.unsigned(u64::from(stay.counter));
        self.unsigned(attachment.get());
        self.unsigned(state.get());
        self.unsigned(alarm.get());
        self.outbox(event_outbox);
        self.unsigned(event_boot.get());
        match events {
            Some(events) => self.unsigned(events.get()),
            None => self.0.push(0xc0),
        }
        self.bool(*recovered);
        match heard_at {
            Some(at) => self.unsigned(u64::try_from(at.get()).unwrap_or(0)),
            None => self.0.push(0xc0),
        }
    }

    fn bool(&mut self, value: bool) {
        self.0.push(if value { 0xc3 } else { 0xc2 });
    }

    fn outbox(&mut self, OutboxId(id): &OutboxId) {
        self.0.extend_from_slice_copy(&[0xc4, 16]);
        self.0.extend_from_slice_copy(id);
    }

    /// Writes an unsigned integer in its shortest form.
    fn unsigned(&mut self, value: u64) {
        match value {
            0..=0x7f => self.0.push(value as u8),
            0x80..=0xff => self.0.extend_from_slice_copy(&[0xcc, value as u8]),
            0x100..=0xffff => self.wide(0xcd, &(value as u16).to_be_bytes()),
            0x1_0000..=0xffff_ffff => self.wide(0xce, &(value as u32).to_be_bytes()),
            _ => self.wide(0xcf, &value.to_be_bytes()),
        }
    }

    fn wide(&mut self, marker: u8, bytes: &[u8]) {
        self.0.push(marker);
        self.0.extend_from_slice_copy(bytes);
    }

    /// Writes a name, which has at most 128 bytes.
    fn text(&mut self, text: &str) {
        match text.len() {
            short @ 0..=31 => self.0.push(0xa0 | short as u8),
            long => self.0.extend_from_slice_copy(&[0xd9, long as u8]),
        }
        self.0.extend_from_slice_copy(text.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ids::{GatewayId, GatewayName, SiteId};
    use crate::numbers::{Boot, Seq, Stay, WallTime};

    fn number() -> impl Strategy<Value = u64> {
        (any::<u64>(), 0_u32..64).prop_map(|(number, shift)| number >> shift)
    }

    fn mark() -> impl Strategy<Value = HighWaterMark> {
        let names = ("[a-z0-9]{1,64}", "[a-z0-9]{1,64}");
        let outboxes = (any::<[u8; 16]>(), any::<[u8; 16]>());
        let numbers = prop::array::uniform6(number());
        (names, outboxes, numbers, any::<u32>(), prop::option::of(number()), any::<bool>()).prop_map(
            |(
                (site, name),
                (outbox, event_outbox),
                [boot, attachment, state, alarm, event_boot, heard_at],
                counter,
                events,
                recovered,
            )| HighWaterMark {
                gateway: GatewayId { site: SiteId::new(&site).unwrap(), name: GatewayName::new(&name).unwrap() },
                outbox: OutboxId(outbox),
                stay: Stay { boot: Boot::new(boot), counter },
                attachment: AttachmentNo::new(attachment),
                state: Seq::new(state),
                alarm: Seq::new(alarm),
                event_outbox: OutboxId(event_outbox),
                event_boot: Boot::new(event_boot),
                events: events.map(Seq::new),
                recovered,
                heard_at: i64::try_from(heard_at).ok().map(WallTime::new),
            },
        )
    }

    proptest! {
        #[test]
        fn the_header_encoding_matches_serde(attachment in number(), attached: bool, mark in prop::option::of(mark())) {
            let attachment = AttachmentNo::new(attachment);
            // The fourth element is `reported`, which follows.
            let whole = rmp_serde::to_vec(&(attachment, attached, &mark, ())).unwrap();
            let head = HotRowHeader::new(attachment, attached, mark.as_ref());
            prop_assert_eq!(&head[1..], &whole[..whole.len() - 1]);
        }
    }
}
