//! Calibration offsets that the node applies. A box applies the offsets of the devices that it serves.

use twin_core::command::{ChangeKind, SectionChange, StateBody, TwinCommand};
use twin_core::op::Op;
use twin_core::path::Path;
use twin_core::twin::Twin;
use twin_core::value::Value;
use twin_core::will::{WillChange, WillMessage};
use twin_mapping::{Offsets, calibrate};

use crate::definitions::APPLIED_TAG;

/// The calibration offsets from the device's row in a configuration folder.
pub(super) fn offsets(twin: &Twin) -> Offsets {
    let stored = twin.tags().and_then(|tags| tags.get(&Path::from_keys([APPLIED_TAG, "offset"])));
    let members = stored.iter().filter_map(Value::as_object).flatten();
    Offsets(members.filter_map(|(property, offset)| Some((property.to_string(), offset.as_f64()?))).collect())
}

/// Adds the twin's offsets to the values that a device without a gateway writes to `reported` itself.
pub(super) fn calibrate_direct_report(command: &mut TwinCommand, twin: &Twin) {
    let ops = match command.bare_mut() {
        _ if !twin.is_direct() && twin.gateway().is_some() => return,
        TwinCommand::State { body: StateBody::Report(ops), .. } => ops,
        TwinCommand::Will(change) => match &mut **change {
            WillChange::Publish(_, WillMessage::Report(ops)) => ops,
            _ => return,
        },
        TwinCommand::ChangeBoth { reported: Some(SectionChange { at, kind }), .. } => {
            let kind = if let ChangeKind::Again(kind) = kind { kind } else { kind };
            if let ChangeKind::Merge(value) | ChangeKind::Replace(value) = kind {
                add_offsets(&offsets(twin), at, value);
            }
            return;
        }
        _ => return,
    };

    let offsets = offsets(twin);
    for op in ops {
        if let Op::Set { path, value } | Op::Replace { path, value } = op {
            add_offsets(&offsets, path, value);
        }
    }
}

/// Adds the offsets to the properties in `value`, which is written at `path`. As in a message, a property may be inside
/// a Plug and Play component.
fn add_offsets(offsets: &Offsets, path: &Path, value: &mut Value) {
    match (path.keys(), &mut *value) {
        ([] | [_], Value::Object(members)) if !offsets.0.is_empty() => {
            for (name, member) in members.iter_mut() {
                add_offsets(offsets, &path.child(name), member);
            }
        }
        ([property] | [_, property], reading) => {
            if let Some((number, offset)) = reading.as_f64().zip(offsets.0.get(&**property)) {
                let mut sum = number.into();
                calibrate(&mut sum, *offset);
                *reading = sum.as_f64().unwrap_or(number).into();
            }
        }
        _ => {}
    }
}
