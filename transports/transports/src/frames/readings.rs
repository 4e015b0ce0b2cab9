//! Frames for reading twins, on their own stream. They are encoded and decoded without serde, because views are
//! numerous and stay encoded all the way from the twin's rows to the application.

use bytes::{BufMut as _, Bytes, BytesMut};
use serde::Deserialize;
use twin_core::ids::TwinId;
use twin_core::msgpack::{MalformedMsgpack, MsgpackReader, MsgpackToken};
use twin_core::record;
use twin_core::refusal::Refusal;

use super::record::{BadRecord, fields, skip};
use crate::codec::{FrameError, pack};
use crate::limits::{FRAME_DEPTH_MAX, READ_TWINS_MAX};

/// Kind of the [`Get`] frame, see [`Frame`](crate::codec::Frame).
pub(crate) const GET_KIND: u64 = 26;
/// Kind of the [`Views`] frame.
pub(crate) const VIEWS_KIND: u64 = 27;

record! {
    /// Gateway to node: read these twins. Answered by [`Views`].
    #[derive(Clone, Debug, PartialEq)]
    pub struct Get {
        /// Request number, chosen by the gateway.
        pub request: u64,
        /// Twins of the session's site; at most [`READ_TWINS_MAX`].
        pub twins: Vec<TwinId>,
    }
}

record! {
    /// Node to gateway: the results of linearizable reads. A request is answered by one or more frames, in the order of
    /// its twins.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Views {
        /// The number of the request that this frame answers.
        pub request: u64,
        /// Index in the request of the first twin that this frame answers.
        pub first: u32,
        /// For each twin, an encoded [`TwinView`](twin_core::view::TwinView) or the reason why the read was refused.
        pub results: Vec<Result<Bytes, Refusal>>,
    }
}

/// The wire prefix of a successfully read view, `{"Ok": bytes}`, as serde writes it.
const OK: [u8; 4] = [0x81, 0xa2, b'O', b'k'];

/// Appends the MessagePack encoding of a [`Get`] frame to `out`.
pub fn write_get(out: &mut BytesMut, request: u64, twins: &[TwinId]) {
    pack::array(out, 2);
    pack::uint(out, GET_KIND);
    pack::array(out, 2);
    pack::uint(out, request);
    pack::array(out, twins.len());
    for twin in twins {
        pack::text(out, twin.as_str());
    }
}

/// Appends the MessagePack encoding of a [`Views`] frame to `out`.
pub fn write_views(out: &mut BytesMut, request: u64, first: u32, results: &[Result<Bytes, Refusal>]) {
    pack::array(out, 2);
    pack::uint(out, VIEWS_KIND);
    pack::array(out, 3);
    pack::uint(out, request);
    pack::uint(out, u64::from(first));
    pack::array(out, results.len());
    for result in results {
        match result {
            Ok(view) => {
                out.put_slice(&OK);
                pack::binary(out, view);
            }
            Err(refusal) => {
                if let Err(error) = rmp_serde::encode::write(&mut (&mut *out).writer(), &Err::<(), _>(refusal)) {
                    unreachable!("plain records always encode to memory: {error}");
                }
            }
        }
    }
}

/// Estimates the bytes that one twin's result takes in a frame.
pub fn result_bytes(result: &Result<Bytes, Refusal>) -> usize {
    match result {
        Ok(view) => OK.len() + 5 + view.len(),
        // A refusal has at most three strings, which `server/truncate.rs` truncates.
        Err(_) => 4 * 1024,
    }
}

/// Decodes the body of a [`Get`], and also returns the number of bytes consumed.
pub(crate) fn read_get(body: &[u8]) -> Result<(Get, usize), FrameError> {
    let read = || {
        let mut reader = MsgpackReader::new(body);
        let fields = fields(&mut reader, 2, "Get")?;
        let request = reader.unsigned()?;
        let count = reader.array()?;
        if count > READ_TWINS_MAX {
            return Err(ReadingDecodeError::TooMany(count));
        }
        let mut twins = Vec::with_capacity(count);
        for _ in 0..count {
            let text =
                std::str::from_utf8(reader.text()?).map_err(|_| MalformedMsgpack::Expected("a twin id in UTF-8"))?;
            twins.push(TwinId::new(text)?);
        }
        skip(&mut reader, fields - 2)?;
        Ok((Get { request, twins }, reader.at()))
    };
    read().map_err(|wrong: ReadingDecodeError| {
        FrameError::malformed(format!("invalid body of frame kind {GET_KIND}: {wrong}"))
    })
}

/// Decodes the body of a [`Views`], and also returns the number of bytes consumed. The views share the frame's buffer.
pub(crate) fn read_views(body: &Bytes) -> Result<(Views, usize), FrameError> {
    decode_views(body)
        .map_err(|wrong| FrameError::malformed(format!("invalid body of frame kind {VIEWS_KIND}: {wrong}")))
}

fn decode_views(body: &Bytes) -> Result<(Views, usize), ReadingDecodeError> {
    let mut reader = MsgpackReader::new(body);
    let fields = fields(&mut reader, 3, "Views")?;
    let request = reader.unsigned()?;
    let first = u32::try_from(reader.unsigned()?).map_err(|_| MalformedMsgpack::Expected("a 32-bit integer"))?;

    let count = reader.array()?;
    if count > READ_TWINS_MAX {
        return Err(ReadingDecodeError::TooMany(count));
    }

    let mut results = Vec::with_capacity(count);
    for _ in 0..count {
        results.push(if reader.pass(&OK) {
            match reader.next_item()? {
                MsgpackToken::Binary(view) => Ok(body.slice_ref(view)),
                _ => return Err(MalformedMsgpack::Expected("a binary twin view").into()),
            }
        } else {
            let mut deserializer = rmp_serde::Deserializer::from_read_ref(reader.raw()?);
            deserializer.set_max_depth(FRAME_DEPTH_MAX + 1);
            Result::<Bytes, Refusal>::deserialize(&mut deserializer)?
        });
    }

    skip(&mut reader, fields - 3)?;
    Ok((Views { request, first, results }, reader.at()))
}

#[derive(Debug, thiserror::Error)]
enum ReadingDecodeError {
    #[error("{0}")]
    Malformed(#[from] MalformedMsgpack),
    #[error("{0}")]
    Id(#[from] twin_core::ids::IdError),
    #[error("{0}")]
    Serde(#[from] rmp_serde::decode::Error),
    #[error(transparent)]
    Record(#[from] BadRecord),
    #[error("a read request or response lists {0} twins, the limit is {READ_TWINS_MAX}")]
    TooMany(usize),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{Frame, decode, decode_reading, encode};
    use crate::limits::{FRAME_BYTES_MAX, FRAME_HEADER_BYTES};

    fn by_serde(frame: impl Into<Frame>) -> Bytes {
        let mut out = BytesMut::new();
        encode(&frame.into(), FRAME_BYTES_MAX, &mut out).unwrap();
        out.freeze().slice(FRAME_HEADER_BYTES..)
    }

    fn get(twins: usize) -> Get {
        Get { request: 300, twins: (0..twins).map(|n| TwinId::new(&format!("esl-{n}")).unwrap()).collect() }
    }

    fn views() -> Views {
        let refusal = Refusal::Busy { what: "the memory for readings".into(), retry_after_ms: 10 };
        let results = [0, 1, 300, 70_000].map(|length| Ok(Bytes::from(vec![7; length])));
        let results = results.into_iter().chain([Err(refusal), Err(Refusal::NotAttached)]).collect();
        Views { request: 1, first: 200, results }
    }

    #[test]
    fn the_custom_codec_matches_serde() {
        let (get, views) = (get(20), views());
        let mut out = BytesMut::new();
        write_get(&mut out, get.request, &get.twins);
        assert_eq!(out, by_serde(get.clone()));
        assert_eq!(decode(&out).unwrap(), Some(Frame::Get(get.clone())));
        assert_eq!(decode_reading(&out.freeze()).unwrap(), Some(Frame::Get(get)));
        let mut out = BytesMut::new();
        write_views(&mut out, views.request, views.first, &views.results);
        assert_eq!(out, by_serde(views.clone()));
        assert_eq!(decode(&out).unwrap(), Some(Frame::Views(views.clone())));
        assert_eq!(decode_reading(&out.freeze()).unwrap(), Some(Frame::Views(views)));
    }

    #[test]
    fn decoded_views_share_the_frames_buffer() {
        let frame = by_serde(views());
        let Some(Frame::Views(read)) = decode_reading(&frame).unwrap() else { panic!("no views") };
        let inside = frame.as_ptr_range();
        assert!(read.results.iter().flatten().skip(1).all(|view| inside.contains(&view.as_ptr())));
    }

    #[test]
    fn too_many_twins_and_invalid_ids_are_refused() {
        let mut out = BytesMut::new();
        write_get(&mut out, 1, &get(READ_TWINS_MAX + 1).twins);
        assert!(decode_reading(&out.freeze()).unwrap_err().to_string().contains("257 twins"));
        for (what, id) in [("not allowed", &b"a b"[..]), ("UTF-8", b"\xff"), ("1 to 128", b"")] {
            let bytes = [&[0x92, 26, 0x92, 1, 0x91, 0xa0 | id.len() as u8][..], id].concat();
            let error = decode_reading(&bytes.into()).unwrap_err().to_string();
            assert!(error.contains(what), "{error}");
        }
    }

    #[test]
    fn unknown_fields_are_skipped_and_truncated_frames_are_refused() {
        let frame = by_serde(views());
        let mut more = frame.to_vec();
        more[2] += 1;
        more.extend_from_slice(&[0x91, 0xc0]);
        assert_eq!(decode_reading(&more.into()).unwrap(), Some(Frame::Views(views())));
        for length in 0..frame.len() {
            if length < 50 || length + 50 > frame.len() {
                assert!(decode_reading(&frame.slice(..length)).is_err(), "{length}");
            }
        }
        assert_eq!(decode_reading(&Bytes::from_static(&[0x92, 0x7f, 0x90])).unwrap(), None);
    }
}
