//! The age and the origin of messages on the wire.

use bytes::Bytes;
use twin_core::ids::TwinId;
use twin_core::numbers::{Seq, Stay};
use twin_core::provenance::{Provenance, ReportOrigin};
use twin_transports::codec::{Frame, UplinkFrame, decode_uplink};
use twin_transports::frames::session::StreamClass;
use twin_transports::intern::{BatchEncoder, BatchMessageStamp};

const EMPTY_REPORT: &[u8] = b"\x81\xa1r\x90";
const EVENT: &[u8] = b"\xa1n\xc0";

fn frame(class: StreamClass, body: &[u8], provenance: Provenance) -> Bytes {
    let twin = TwinId::new("fridge").unwrap();
    let stamp =
        BatchMessageStamp { slot: 0, twin: &twin, stay: Stay::default(), first: Seq::new(1), last: Seq::new(1) };
    let mut encoder = BatchEncoder::new(class);
    encoder.set_provenance(provenance);
    encoder.push(&stamp, body, &[]).unwrap();
    let mut out = Vec::new();
    encoder.take(None).unwrap().write(&mut out);
    out.into()
}

#[test]
fn age_and_origin_round_trip_on_state_alarm_and_telemetry_streams() {
    let streams =
        [(StreamClass::State, EMPTY_REPORT), (StreamClass::Alarms, b"\xa1l"), (StreamClass::Telemetry, EVENT)];
    for age_ms in [0, 2000, u64::from(u32::MAX) + 1, u64::MAX] {
        for (is_approximate, origin) in [
            (false, ReportOrigin::Device),
            (true, ReportOrigin::Device),
            (false, ReportOrigin::Notice),
            (true, ReportOrigin::Retained),
        ] {
            let sent = Provenance { age_ms, is_approximate, origin };
            for (class, body) in streams {
                let received = match decode_uplink(&frame(class, body, sent)).unwrap().unwrap() {
                    UplinkFrame::State(batch) => batch.messages[0].provenance,
                    UplinkFrame::Other(Frame::EventBatch(batch)) => batch.messages[0].provenance(),
                    UplinkFrame::Other(other) => panic!("{other:?}"),
                };
                assert_eq!(received, sent);
            }
        }
    }
}

#[test]
fn the_sixth_element_is_the_32_bit_age_that_0_4_0_writes_and_reads() {
    let after_body = |age_ms| {
        let frame = frame(StreamClass::State, EMPTY_REPORT, Provenance { age_ms, ..Provenance::default() });
        let body = frame.windows(EMPTY_REPORT.len()).position(|bytes| bytes == EMPTY_REPORT).unwrap();
        // Exclude the frame's last byte, which encodes the absent trace context.
        frame[body + EMPTY_REPORT.len()..frame.len() - 1].to_vec()
    };
    assert_eq!(after_body(0), b"");
    assert_eq!(after_body(0x1234), b"\xcd\x12\x34");
    assert_eq!(after_body(1 << 32), b"\xce\xff\xff\xff\xff\x00\x01");
}
