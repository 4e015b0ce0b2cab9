//! Measures what a report costs the node: the allocations between decoding the frame and encoding the twin's row, and
//! the row's size. Nothing is timed.

use bytes::BytesMut;
use twin_core::command::{MessageSender, StateBody, TwinCommand};
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::numbers::{AttachmentNo, Boot, Floor, OutboxId, Seq, Stay, WallTime};
use twin_core::op::Op;
use twin_core::path::Path;
use twin_core::rows::RowKind;
use twin_core::twin::{StepContext, Twin};
use twin_core::value::Value;
use twin_transports::codec::{UplinkFrame, decode_uplink, encode};
use twin_transports::intern::{InternReceiver, ReceivedBody};
use twin_transports::limits::{BATCH_MESSAGES_MAX, FRAME_BYTES_MAX, FRAME_HEADER_BYTES};

use crate::batcher::StateBatcher;

/// Number of properties per report. With their names, they make about 300 bytes of JSON.
const PROPERTIES: usize = 12;
/// Maximum number of allocations per update. The row and its shared handle each take one allocation. Measured: 2.0.
const ALLOCATIONS_MAX: f64 = 2.5;
/// Maximum size of the twin's hot row, which holds everything that a report writes. Measured: 370 bytes.
const ROW_BYTES_MAX: usize = 400;

fn sender() -> MessageSender {
    let gateway = GatewayId { site: SiteId::new("store-1").unwrap(), name: GatewayName::new("bs-1").unwrap() };
    MessageSender { gateway, outbox: OutboxId([7; 16]), stay: Stay { boot: Boot::new(1), counter: 1 } }
}

fn context(round: u64) -> StepContext {
    StepContext::new(WallTime::new(1_800_000_000_000 + round as i64 * 250), Floor::default())
}

fn attached(id: &TwinId) -> Twin {
    let mut twin = Twin::absent(id.clone());
    let empty = Value::empty_object();
    let put = TwinCommand::put(Some(sender().gateway.site), empty.clone(), empty);
    twin.step(put, context(0)).answer.unwrap();
    let attach = TwinCommand::attach(sender(), AttachmentNo::default());
    twin.step(attach, context(0)).answer.unwrap();
    twin
}

fn report(round: u64) -> StateBody {
    let set = |property: usize| Op::Set {
        path: Path::from_keys([format!("property-{property:02}")]),
        value: if property == 0 {
            "a text of usual length".into()
        } else {
            (round as f64 + property as f64 / 8.0).into()
        },
    };
    StateBody::Report((0..PROPERTIES).map(set).collect())
}

#[test]
fn an_overwriting_report_costs_few_allocations_and_a_small_row() {
    let ids: Vec<TwinId> =
        (0..BATCH_MESSAGES_MAX).map(|index| TwinId::new(&format!("label-{index:06}")).unwrap()).collect();
    let mut twins: Vec<Twin> = ids.iter().map(attached).collect();
    let (mut batcher, mut receiver) = (StateBatcher::new(), InternReceiver::new());
    let (mut allocations, mut updates, mut row_bytes) = (0, 0, 0);
    for round in 1..=4 {
        for id in &ids {
            batcher.push(id, sender().stay, Seq::new(round), Seq::new(round), &report(round)).unwrap();
        }
        let mut frame = BytesMut::new();
        encode(&batcher.take(None).unwrap().into(), FRAME_BYTES_MAX, &mut frame).unwrap();
        let frame = frame.freeze().slice(FRAME_HEADER_BYTES..);
        let sender = sender();
        let cost = allocation_counter::measure(|| {
            let Ok(Some(UplinkFrame::State(batch))) = decode_uplink(&frame) else { panic!("not a batch") };
            for (message, twin) in receiver.receive(batch).unwrap().into_iter().zip(&mut twins) {
                let sender = MessageSender { stay: message.stay, ..sender.clone() };
                let ReceivedBody::Report(report) = message.body else { panic!("not a report") };
                let command = TwinCommand::Report { sender, first: message.first, last: message.last, report };
                let step = twin.step(command, context(round));
                step.answer.unwrap();
                let rows = twin.encode(step.changed);
                assert_eq!((rows.len(), rows[0].0), (1, RowKind::Hot));
                row_bytes = row_bytes.max(rows[0].1.as_ref().unwrap().len());
            }
        });
        // The first round fills the tables and creates the properties. Only the steady state is measured.
        if round > 1 {
            allocations += cost.count_total;
            updates += ids.len();
        }
    }
    let allocations = allocations as f64 / updates as f64;
    println!("{allocations:.2} allocations an update, {row_bytes} bytes a row");
    assert!(allocations <= ALLOCATIONS_MAX, "{allocations:.2} allocations an update");
    assert!(row_bytes <= ROW_BYTES_MAX, "{row_bytes} bytes a row");
}
