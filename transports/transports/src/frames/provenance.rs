//! The wire encoding of a numbered message's [`Provenance`]: up to three integers after the message's five elements.
//! Trailing zeros are omitted, so a fresh message from a device carries none of these integers.
//!
//! | element | content |
//! |---|---|
//! | age | the age in milliseconds, up to 2^32 - 1 |
//! | flags | bit 0: the age is approximate; bits 1 to 7: the origin's code |
//! | excess | the part of the age that exceeds 2^32 - 1 ms (49 days) |
//!
//! A message carries its age once it has waited in its gateway for 2 s.

use twin_core::provenance::{Provenance, ReportOrigin};

/// Encodes a provenance as its three wire elements: age, flags and excess.
pub(crate) fn elements(provenance: Provenance) -> [u64; 3] {
    let age_ms = provenance.age_ms.min(u32::MAX.into());
    let flags = provenance.origin.code() << 1 | u8::from(provenance.is_approximate);
    [age_ms, flags.into(), provenance.age_ms - age_ms]
}

/// Decodes a provenance from its three wire elements. Unknown flags are ignored.
pub(crate) fn from_elements([age_ms, flags, excess_ms]: [u64; 3]) -> Provenance {
    Provenance {
        age_ms: age_ms.saturating_add(excess_ms),
        is_approximate: flags & 1 == 1,
        origin: ReportOrigin::from_code(flags.to_le_bytes()[0] >> 1),
    }
}
