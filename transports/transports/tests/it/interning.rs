//! Tests that the receiver of interned ids and paths decodes exactly what the sender encoded.

use std::assert_matches;

use proptest::prelude::*;
use twin_core::command::StateBody;
use twin_core::ids::TwinId;
use twin_core::numbers::{Boot, Seq, Stay, Version};
use twin_core::op::Op;
use twin_core::path::Path;
use twin_core::value::Value;
use twin_transports::codec::{Frame, FrameWriter, UplinkFrame, decode, decode_uplink, encode};
use twin_transports::frames::batch::{StateBatch, WireBody, WireOp};
use twin_transports::frames::incoming::IncomingBatch;
use twin_transports::frames::session::StreamClass;
use twin_transports::intern::{
    BatchEncoder, BatchMessageStamp, InternError, InternReceiver, PushError, ReceivedBody, ReceivedState,
};
use twin_transports::limits::{
    FRAME_BYTES_MAX, FRAME_HEADER_BYTES, INTERNED_BYTES_MAX, INTERNED_PATHS_MAX, INTERNED_TWINS_MAX,
};

use crate::batcher::StateBatcher;
use crate::codec::value;

fn path() -> impl Strategy<Value = Path> {
    prop::collection::vec("[a-c]{1,3}", 0..4).prop_map(Path::from_keys)
}

fn body() -> impl Strategy<Value = StateBody> {
    let op = prop_oneof![
        (path(), value()).prop_map(|(path, value)| Op::Set { path, value }),
        path().prop_map(|path| Op::Remove { path }),
        (path(), value()).prop_map(|(path, value)| Op::Replace { path, value }),
    ];
    prop_oneof![
        prop::collection::vec(op, 0..4).prop_map(StateBody::Report),
        any::<u64>().prop_map(|version| StateBody::DesiredApplied(Version::new(version))),
        (path(), any::<u64>(), ".{0,20}").prop_map(|(path, version, reason)| StateBody::DesiredRejected {
            path,
            version: Version::new(version),
            reason,
        }),
        Just(StateBody::Lost),
    ]
}

fn message() -> impl Strategy<Value = ReceivedState> {
    ("[a-z]{1,2}", any::<u64>(), any::<u32>(), 1_u64..1 << 60, 0_u64..1000, body()).prop_map(
        |(twin, boot, counter, first, more, body)| ReceivedState {
            twin: TwinId::new(&twin).unwrap(),
            stay: Stay { boot: Boot::new(boot), counter },
            first: Seq::new(first),
            last: Seq::new(first + more),
            body: body.into(),
        },
    )
}

/// Encodes a batch, and decodes it as the node does.
fn transferred(batch: StateBatch) -> IncomingBatch {
    let mut bytes = bytes::BytesMut::new();
    let frame = batch.clone().into();
    encode(&frame, FRAME_BYTES_MAX, &mut bytes).unwrap();
    let bytes = bytes.freeze().slice(FRAME_HEADER_BYTES..);
    // The serde decoder must accept the batch too.
    assert_eq!(decode(&bytes).unwrap(), Some(frame));
    match decode_uplink(&bytes).unwrap() {
        Some(UplinkFrame::State(batch)) => batch,
        other => panic!("{other:?}"),
    }
}

/// Resolves a batch and unpacks its reports, so that they can be compared with what was sent.
fn receive(receiver: &mut InternReceiver, batch: IncomingBatch) -> Vec<ReceivedState> {
    let mut messages = receiver.receive(batch).unwrap();
    for message in &mut messages {
        if let ReceivedBody::Report(report) = &message.body {
            message.body = StateBody::Report(report.unpack()).into();
        }
    }
    messages
}

fn push(batcher: &mut StateBatcher, message: &ReceivedState) -> Result<(), PushError> {
    let ReceivedBody::Other(body) = &message.body else { panic!("taken apart") };
    batcher.push(&message.twin, message.stay, message.first, message.last, body)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn pushed_messages_round_trip(messages in prop::collection::vec(message(), 1..400), every in 1_usize..300) {
        let (mut batcher, mut receiver) = (StateBatcher::new(), InternReceiver::new());
        let mut arrived = Vec::new();
        for message in &messages {
            if batcher.len() == every {
                arrived.extend(receive(&mut receiver, transferred(batcher.take(None).unwrap())));
            }
            if push(&mut batcher, message) == Err(PushError::Full) {
                arrived.extend(receive(&mut receiver, transferred(batcher.take(None).unwrap())));
                push(&mut batcher, message).unwrap();
            }
        }
        if let Some(batch) = batcher.take(None) {
            arrived.extend(receive(&mut receiver, transferred(batch)));
        }
        prop_assert_eq!(arrived, messages);
    }
}

/// The batch that a [`BatchEncoder`] has written, as the receiver decodes it.
fn take_batch(encoder: &mut BatchEncoder) -> IncomingBatch {
    let mut writer = FrameWriter::new(std::io::Cursor::new(Vec::new()), FRAME_BYTES_MAX);
    let taken = encoder.take(None).unwrap();
    let mut bytes = bytes::BytesMut::new();
    taken.write(&mut bytes);
    writer.put_encoded(|out| taken.write(out)).unwrap();
    assert_eq!(writer.pending_bytes(), bytes.len() + FRAME_HEADER_BYTES);
    match decode(&bytes).unwrap() {
        Some(Frame::StateBatch(batch)) => {
            assert_eq!(batch.batch, taken.number());
            let mut again = bytes::BytesMut::new();
            encode(&batch.clone().into(), FRAME_BYTES_MAX, &mut again).unwrap();
            assert_eq!(again[FRAME_HEADER_BYTES..], bytes, "as serde writes it");
        }
        other => panic!("{other:?}"),
    }
    match decode_uplink(&bytes.freeze()).unwrap() {
        Some(UplinkFrame::State(batch)) => batch,
        other => panic!("{other:?}"),
    }
}

/// A sender that stores bodies encoded, with a dictionary of at most `room` paths.
struct DictionarySender {
    encoder: BatchEncoder,
    dictionary: Vec<Path>,
    room: usize,
    twins: Vec<TwinId>,
}

impl DictionarySender {
    fn new(room: usize) -> Self {
        Self { encoder: BatchEncoder::new(StreamClass::State), dictionary: Vec::new(), room, twins: Vec::new() }
    }

    fn index(&mut self, path: &Path) -> Option<u32> {
        let known = self.dictionary.iter().position(|known| known == path);
        if known.is_none() && self.dictionary.len() < self.room {
            self.dictionary.push(path.clone());
            return Some(self.dictionary.len() as u32 - 1);
        }
        known.map(|index| index as u32)
    }

    /// Re-encodes a body with the dictionary's indexes, and also returns the length of the dictionary prefix that the
    /// body uses. `None` if a path does not fit in the dictionary.
    fn keep(&mut self, body: &StateBody) -> Option<(WireBody, usize)> {
        let body = match body {
            StateBody::Report(ops) => {
                let mut kept = Vec::new();
                for op in ops {
                    let index = self.index(op.path())?;
                    let wire = match op {
                        Op::Set { value, .. } => WireOp::Set(value.clone()),
                        Op::Remove { .. } => WireOp::Remove,
                        Op::Replace { value, .. } => WireOp::Replace(value.clone()),
                    };
                    kept.push((index, wire));
                }
                WireBody::Report(kept)
            }
            StateBody::DesiredApplied(version) => WireBody::DesiredApplied(*version),
            StateBody::DesiredRejected { path, version, reason } => {
                WireBody::DesiredRejected(self.index(path)?, *version, reason.clone())
            }
            StateBody::Lost => WireBody::Lost,
        };
        let needed = match &body {
            WireBody::Report(ops) => ops.iter().map(|(index, _)| *index as usize + 1).max().unwrap_or(0),
            WireBody::DesiredRejected(index, ..) => *index as usize + 1,
            WireBody::DesiredApplied(_) | WireBody::Lost | WireBody::Alarm(_) => 0,
        };
        Some((body, needed))
    }

    fn push(&mut self, message: &ReceivedState) -> Result<(), PushError> {
        let slot = self.twins.iter().position(|twin| *twin == message.twin).unwrap_or_else(|| {
            self.twins.push(message.twin.clone());
            self.twins.len() - 1
        });
        let ReceivedBody::Other(said) = &message.body else { panic!("taken apart") };
        let kept = self.keep(said);
        let ReceivedState { twin, stay, first, last, .. } = message;
        let stamp = BatchMessageStamp { slot: slot as u32, twin, stay: *stay, first: *first, last: *last };
        match kept {
            Some((kept, needed)) => {
                self.encoder.push(&stamp, &rmp_serde::to_vec(&kept).unwrap(), &self.dictionary[..needed])
            }
            None => self.encoder.push_translated(&stamp, said, &self.dictionary),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn encoded_bodies_round_trip_for_any_dictionary_capacity(
        messages in prop::collection::vec(message(), 1..400),
        every in 1_usize..300,
        room in 0_usize..60,
    ) {
        let (mut sender, mut receiver) = (DictionarySender::new(room), InternReceiver::new());
        let mut arrived = Vec::new();
        for message in &messages {
            if sender.encoder.len() == every {
                arrived.extend(receive(&mut receiver, take_batch(&mut sender.encoder)));
            }
            if sender.push(message) == Err(PushError::Full) {
                arrived.extend(receive(&mut receiver, take_batch(&mut sender.encoder)));
                sender.push(message).unwrap();
            }
        }
        if !sender.encoder.is_empty() {
            arrived.extend(receive(&mut receiver, take_batch(&mut sender.encoder)));
        }
        prop_assert_eq!(arrived, messages);
    }
}

#[test]
fn an_encoder_with_a_dictionary_resets_before_a_table_overflows() {
    let (mut encoder, mut receiver) = (BatchEncoder::new(StreamClass::State), InternReceiver::new());
    let dictionary: Vec<Path> =
        (0..1000).map(|index| Path::from_keys([format!("{index}-{}", "k".repeat(90))])).collect();
    let body = rmp_serde::to_vec(&WireBody::Report(vec![(999, WireOp::Remove)])).unwrap();
    let (mut resets, mut messages) = (0, 0);
    for index in 0..3 * INTERNED_TWINS_MAX {
        let twin = TwinId::new(&format!("device-{index}-{}", "x".repeat(index % 100))).unwrap();
        let one = Seq::new(1);
        let stamp = BatchMessageStamp { slot: index as u32, twin: &twin, stay: Stay::default(), first: one, last: one };
        // Every third message has a path that is not in the dictionary.
        let extra = Path::from_keys([index.to_string()]);
        let other = StateBody::Report(vec![Op::Remove { path: extra.clone() }]);
        let push = |encoder: &mut BatchEncoder| {
            if index % 3 == 0 {
                encoder.push_translated(&stamp, &other, &dictionary)
            } else {
                encoder.push(&stamp, &body, &dictionary)
            }
        };
        if push(&mut encoder) == Err(PushError::Full) {
            let batch = take_batch(&mut encoder);
            resets += usize::from(batch.reset);
            messages += receive(&mut receiver, batch).len();
            push(&mut encoder).unwrap();
        }
    }
    assert!(resets >= 2, "{resets}");
    assert_eq!(messages + encoder.len(), 3 * INTERNED_TWINS_MAX);
}

#[test]
fn an_oversized_encoded_body_is_refused_and_batches_stay_below_the_frame_limit() {
    let (mut encoder, mut receiver) = (BatchEncoder::new(StreamClass::State), InternReceiver::new());
    let twin = TwinId::new("d").unwrap();
    let stamp = |first| BatchMessageStamp {
        slot: 0,
        twin: &twin,
        stay: Stay::default(),
        first: Seq::new(first),
        last: Seq::new(1),
    };
    let path = [Path::from_keys(["t"])];
    let body = |bytes: usize| {
        let text = Value::from("x".repeat(bytes).as_str());
        rmp_serde::to_vec(&WireBody::Report(vec![(0, WireOp::Set(text))])).unwrap()
    };
    assert_eq!(encoder.push(&stamp(1), &body(FRAME_BYTES_MAX), &path), Err(PushError::TooLarge));
    assert_eq!(encoder.push(&stamp(0), &body(1), &path), Err(PushError::BadRange));
    assert_eq!(encoder.push(&stamp(2), &body(1), &path), Err(PushError::BadRange));
    let large = body(30_000);
    let mut batches = 0;
    for _ in 0..200 {
        if encoder.push(&stamp(1), &large, &path) == Err(PushError::Full) {
            drop(receive(&mut receiver, take_batch(&mut encoder)));
            batches += 1;
            encoder.push(&stamp(1), &large, &path).unwrap();
        }
    }
    assert!((5..=7).contains(&batches), "{batches}");
}

#[test]
fn an_encoder_without_a_dictionary_resets_before_a_table_overflows() {
    let (mut batcher, mut receiver) = (StateBatcher::new(), InternReceiver::new());
    let mut resets = 0;
    // Three times as many twins as the table holds, with paths of varying length.
    for index in 0..3 * INTERNED_TWINS_MAX {
        let path = Path::from_keys([format!("{index}-{}", "k".repeat(index % 200)), "leaf".into()]);
        let message = ReceivedState {
            twin: TwinId::new(&format!("device-{index}")).unwrap(),
            stay: Stay::default(),
            first: Seq::new(1),
            last: Seq::new(1),
            body: StateBody::Report(vec![Op::Set { path, value: Value::from(1) }]).into(),
        };
        if push(&mut batcher, &message) == Err(PushError::Full) {
            let batch = batcher.take(None).unwrap();
            resets += usize::from(batch.reset);
            drop(receive(&mut receiver, transferred(batch)));
            push(&mut batcher, &message).unwrap();
        }
    }
    assert!(resets >= 2, "{resets}");
}

#[test]
fn batches_of_large_messages_stay_below_the_frame_limit() {
    let mut batcher = StateBatcher::new();
    let text = "x".repeat(30_000);
    let mut batches = 0;
    for index in 0..200 {
        let body = StateBody::Report(vec![Op::Set { path: Path::from_keys(["t"]), value: text.as_str().into() }]);
        let twin = TwinId::new(&format!("d{index}")).unwrap();
        if batcher.push(&twin, Stay::default(), Seq::new(1), Seq::new(1), &body) == Err(PushError::Full) {
            drop(transferred(batcher.take(None).unwrap()));
            batches += 1;
            batcher.push(&twin, Stay::default(), Seq::new(1), Seq::new(1), &body).unwrap();
        }
    }
    assert!((5..=7).contains(&batches), "{batches}");
}

#[test]
fn an_oversized_message_is_refused_and_the_batcher_stays_usable() {
    let (mut batcher, mut receiver) = (StateBatcher::new(), InternReceiver::new());
    let huge = "x".repeat(FRAME_BYTES_MAX);
    let twin = TwinId::new("d").unwrap();
    let (one, path) = (Seq::new(1), Path::from_keys(["t"]));
    let body = StateBody::Report(vec![Op::Set { path: path.clone(), value: huge.as_str().into() }]);
    assert_eq!(batcher.push(&twin, Stay::default(), one, one, &body), Err(PushError::TooLarge));
    let body = StateBody::Report(vec![Op::Set { path, value: Value::from(1) }]);
    assert_eq!(batcher.push(&twin, Stay::default(), Seq::new(0), one, &body), Err(PushError::BadRange));
    batcher.push(&twin, Stay::default(), one, one, &body).unwrap();
    let arrived = receive(&mut receiver, transferred(batcher.take(None).unwrap()));
    assert_eq!(arrived[0].body, body.into());
}

#[test]
fn a_receiver_refuses_additions_that_overflow_its_tables() {
    let twin = |index: usize| TwinId::new(&format!("d{index}")).unwrap();
    let mut receiver = InternReceiver::new();
    receiver.add(false, (0..INTERNED_TWINS_MAX).map(twin).collect(), vec![]).unwrap();
    let error = receiver.add(false, vec![twin(0)], vec![]).unwrap_err();
    assert_eq!(error, InternError::TooManyTwins(INTERNED_TWINS_MAX + 1));
    assert_eq!(receiver.twin(5).unwrap(), &twin(5));
    let paths = (0..=INTERNED_PATHS_MAX).map(|index| Path::from_keys([index.to_string()])).collect();
    assert_matches!(receiver.add(true, vec![], paths), Err(InternError::TooManyPaths(_)));
    let long = vec![Path::from_keys(["x".repeat(1024)]); INTERNED_BYTES_MAX / 1024];
    assert_matches!(receiver.add(true, vec![], long), Err(InternError::TooManyBytes(_)));
    assert_eq!(receiver.twin(0).unwrap_err(), InternError::UnknownTwin { index: 0, known: 0 });
}
