//! Writes a view in one pass, into one buffer, from a twin's in-memory rows.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::Serialize;

use super::TwinView;
use crate::aws::ShadowVersions;
use crate::convergence::DesiredRejection;
use crate::ids::GatewayId;
use crate::numbers::{AttachmentNo, Incarnation, Version};
use crate::path::Path;
use crate::rows::HeadRow;
use crate::section::{PackedReported, Section, Versioned};

/// Approximate size of a view without `reported`, in bytes: the counters and a small `desired`.
const HEAD_BYTES: usize = 160;

/// The fields to be packed into a view.
pub(crate) struct ViewFields<'a> {
    pub(crate) incarnation: Incarnation,
    pub(crate) attachment: AttachmentNo,
    pub(crate) tags_version: Version,
    pub(crate) delivered: Version,
    pub(crate) acked: Version,
    pub(crate) rejections: &'a [DesiredRejection],
    pub(crate) desired: &'a Section<Versioned>,
    pub(crate) reported: &'a PackedReported,
    pub(crate) office: Option<(&'a HeadRow, Option<&'a GatewayId>)>,
    pub(crate) shadow_versions: Option<&'a ShadowVersions>,
    pub(crate) held: &'a BTreeSet<Path>,
}

pub(crate) fn pack(shown: &ViewFields<'_>) -> TwinView {
    let mut out = Vec::with_capacity(HEAD_BYTES + shown.reported.size_bytes());
    out.push(0x99);
    for number in [
        shown.incarnation.get(),
        shown.attachment.get(),
        shown.tags_version.get(),
        shown.delivered.get(),
        shown.acked.get(),
    ] {
        let written = rmp::encode::write_uint(&mut out, number);
        debug_assert!(written.is_ok(), "a Vec takes every byte");
    }

    record(&mut out, &shown.rejections);
    section(&mut out, |out| record(out, shown.desired));
    section(&mut out, |out| shown.reported.write(out));
    match shown.office {
        None => out.push(0xc0),
        Some((head, gateway)) => {
            out.push(0x95);
            record(&mut out, &head.site);
            record(&mut out, &gateway);
            record(&mut out, &head.listens);
            section(&mut out, |out| record(out, &head.tags));
            record(&mut out, &head.availability);
        }
    }

    finish(out, shown.shadow_versions, shown.held)
}

/// Completes a view that has its first nine fields. Most twins need neither of the later fields.
pub(super) fn finish(mut out: Vec<u8>, shadow_versions: Option<&ShadowVersions>, held: &BTreeSet<Path>) -> TwinView {
    if shadow_versions.is_some() || !held.is_empty() {
        out[0] = 0x9b;
        record(&mut out, &shadow_versions);
        record(&mut out, &held);
    }
    TwinView { packed: Bytes::from(out) }
}

fn record(out: &mut Vec<u8>, record: &impl Serialize) {
    if let Err(error) = rmp_serde::encode::write(out, record) {
        unreachable!("plain records always encode to memory: {error}");
    }
}

/// Appends the output of `write` as a length-prefixed MessagePack binary.
fn section(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    out.extend_from_slice(&[0xc6, 0, 0, 0, 0]);
    let from = out.len();
    write(out);
    let length = (out.len() - from) as u32;
    out[from - 4..from].copy_from_slice(&length.to_be_bytes());
}
