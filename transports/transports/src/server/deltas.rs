//! The queue of `desired` deltas for a gateway. Deltas are encoded once, gathered into frames, and taken by the
//! session's writer.
//!
//! **Bound.** The queue holds at most [`DELTAS_WAITING_BYTES`], plus the delta that crosses that limit and the results
//! of the fetches in flight. While it is full, a change is only noted, and is fetched once there is space (see
//! [`super::downlink`]).

use std::collections::VecDeque;

use bytes::{BufMut, BytesMut};
use serde::Serialize;
use twin_core::ids::TwinId;
use twin_core::numbers::{OwnerOrder, Version};
use twin_core::op::Op;

use crate::codec::pack;
use crate::limits::{DELTA_BYTES_MAX, DELTAS_WAITING_BYTES, DESIRED_ITEMS_MAX, WRITE_BYTES};

/// Wire code of the [`DesiredMany`](crate::frames::device::DesiredMany) frame kind; see
/// [`Frame`](crate::codec::Frame).
const DESIRED_MANY_KIND: u64 = 28;

/// A borrowed delta: the fields of a [`Desired`](crate::frames::device::Desired).
#[derive(Clone, Copy)]
pub(super) struct DesiredDeltaRef<'a> {
    pub(super) twin: &'a TwinId,
    pub(super) owner: OwnerOrder,
    pub(super) from: Version,
    pub(super) to: Version,
    pub(super) snapshot: bool,
    pub(super) ops: &'a [Op],
}

/// Deltas that go in one frame.
#[derive(Debug, Default)]
pub(super) struct DeltaFrame {
    /// The deltas, each encoded as a `Desired`.
    items: BytesMut,
    count: usize,
}

impl DeltaFrame {
    /// Appends the frame's MessagePack encoding to `out`.
    pub(super) fn write(&self, out: &mut BytesMut) {
        pack::array(out, 2);
        pack::uint(out, DESIRED_MANY_KIND);
        pack::array(out, 1);
        pack::array(out, self.count);
        out.put_slice(&self.items);
    }
}

/// The deltas queued for the writer, in the order in which they must arrive.
#[derive(Debug, Default)]
pub(super) struct DeltaQueue {
    frames: VecDeque<DeltaFrame>,
    waiting_bytes: usize,
}

impl DeltaQueue {
    /// Whether the queue is below its limit, so that changes may be queued directly and new fetches may start.
    pub(super) fn has_room(&self) -> bool {
        self.waiting_bytes < DELTAS_WAITING_BYTES
    }

    pub(super) fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Appends a delta. Returns `false`, and appends nothing, if the delta exceeds [`DELTA_BYTES_MAX`].
    pub(super) fn push(&mut self, delta: &DesiredDeltaRef<'_>) -> bool {
        if self.frames.back().is_none_or(|last| last.count >= DESIRED_ITEMS_MAX || last.items.len() >= WRITE_BYTES) {
            self.frames.push_back(DeltaFrame::default());
        }
        let Some(frame) = self.frames.back_mut() else { return false };
        let before = frame.items.len();
        let DesiredDeltaRef { twin, owner, from, to, snapshot, ops } = *delta;
        let encoded = (twin, owner, from, to, snapshot, ops)
            .serialize(&mut rmp_serde::Serializer::new((&mut frame.items).writer()))
            .is_ok();
        let size_bytes = frame.items.len() - before;
        if !encoded || size_bytes > DELTA_BYTES_MAX {
            frame.items.truncate(before);
            if frame.count == 0 {
                self.frames.pop_back();
            }
            return false;
        }
        frame.count += 1;
        self.waiting_bytes += size_bytes;
        true
    }

    /// Removes and returns the next frame to write, if any.
    pub(super) fn take(&mut self) -> Option<DeltaFrame> {
        let frame = self.frames.pop_front()?;
        self.waiting_bytes -= frame.items.len();
        Some(frame)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{Frame, decode};
    use crate::frames::device::{Desired, DesiredMany};
    use twin_core::path::Path;
    use twin_core::value::Value;

    fn desired(number: u64) -> Desired {
        Desired {
            twin: TwinId::new(&format!("t-{number}")).unwrap(),
            owner: OwnerOrder { site_epoch: 1, lineage: 2, term: 3 },
            from: Version::new(number),
            to: Version::new(number + 1),
            snapshot: number.is_multiple_of(2),
            ops: vec![Op::Set { path: Path::from_keys(["price"]), value: Value::from(2.5) }],
        }
    }

    fn push(deltas: &mut DeltaQueue, desired: &Desired) -> bool {
        let Desired { twin, owner, from, to, snapshot, ops } = desired;
        deltas.push(&DesiredDeltaRef { twin, owner: *owner, from: *from, to: *to, snapshot: *snapshot, ops })
    }

    fn frames(deltas: &mut DeltaQueue) -> Vec<Frame> {
        let read = |frame: DeltaFrame| {
            let mut out = BytesMut::new();
            frame.write(&mut out);
            decode(&out).unwrap().unwrap()
        };
        std::iter::from_fn(|| deltas.take()).map(read).collect()
    }

    #[test]
    fn deltas_are_batched_into_few_frames_in_order() {
        let mut deltas = DeltaQueue::default();
        let all: Vec<Desired> = (0..1000).map(desired).collect();
        assert!(all.iter().all(|one| push(&mut deltas, one)));
        let frames = frames(&mut deltas);
        assert!(frames.len() <= 5, "{}", frames.len());
        let read: Vec<Desired> = frames
            .into_iter()
            .flat_map(|frame| match frame {
                Frame::DesiredMany(DesiredMany { items }) => items,
                other => panic!("{other:?}"),
            })
            .collect();
        assert_eq!(read, all);
        assert!(deltas.is_empty() && deltas.waiting_bytes == 0);
    }

    #[test]
    fn an_oversized_delta_leaves_the_queue_unchanged() {
        let mut deltas = DeltaQueue::default();
        let text = Value::String("x".repeat(DELTA_BYTES_MAX).into());
        let large = Desired { ops: vec![Op::Set { path: Path::from_keys(["x"]), value: text }], ..desired(1) };
        assert!(!push(&mut deltas, &large));
        assert!(deltas.is_empty());
        assert!(push(&mut deltas, &desired(2)) && !push(&mut deltas, &large) && push(&mut deltas, &desired(3)));
        assert_eq!(frames(&mut deltas), [DesiredMany { items: vec![desired(2), desired(3)] }.into()]);
    }

    #[test]
    fn the_queue_is_bounded_by_bytes() {
        let mut deltas = DeltaQueue::default();
        let mut number = 0;
        while deltas.has_room() {
            number += 1;
            assert!(push(&mut deltas, &desired(number)));
        }
        assert!(deltas.waiting_bytes < DELTAS_WAITING_BYTES + 100);
    }
}
