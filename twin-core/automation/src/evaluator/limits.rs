//! Distinguishes a recovery from an edit: a rule has recovered only if its limits are unchanged since its condition
//! last held.
//!
//! The event that triggers the turn in which the rule ends cannot distinguish the two, since an edit may not be
//! evaluated until the device's next report. The cell makes this decision for store rules too, so agents need no
//! upgrade.

use serde::{Deserialize, Serialize};
use twin_core::json::to_compact;
use twin_core::path::Path;
use twin_core::section::SectionKind;
use twin_core::view::Scalar;

use crate::definitions::{APPLIED_TAG, Rule, Trigger};
use crate::ending::Ending;
use crate::fields::TwinFields;

/// A fingerprint of a rule's conditions, and of the tags and desired values that they read. It is stored: never change
/// its computation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Limits(u32);

impl Limits {
    /// Sentinel for a rule whose limits were edited before it began to end. The end then counts as an edit, even if the
    /// edit is undone just as `for` expires. No rule has this fingerprint.
    pub(crate) const EDITED: Self = Self(0);

    pub(crate) fn of(rule: &Rule, twin: TwinFields<'_>) -> Self {
        let mut hasher = crc32fast::Hasher::new();
        let mut add = |part: &[u8]| {
            hasher.update(part);
            hasher.update(&[0]);
        };
        if let Trigger::Silence { for_ms } = rule.trigger {
            add(&for_ms.to_be_bytes());
        }
        for text in [&rule.when, &rule.until] {
            add(text.as_deref().unwrap_or_default().as_bytes());
        }
        for (kind, path) in rule.reads().filter(|(kind, _)| *kind != SectionKind::Reported) {
            add(to_compact(&twin.section(kind, path).and_then(Scalar::to_value).unwrap_or_default()).as_bytes());
        }
        if let Some(threshold) = rule.threshold() {
            let offset = Path::from_keys([APPLIED_TAG, "offset", &threshold.property.name]);
            add(threshold.text(twin).unwrap_or_default().as_bytes());
            add(to_compact(&twin.section(SectionKind::Tags, &offset).and_then(Scalar::to_value).unwrap_or_default())
                .as_bytes());
        }
        Self(hasher.finalize().max(1))
    }

    /// The reason why a rule ended. `self` is the fingerprint at its end, and `held` is the fingerprint from when its
    /// condition last held.
    pub(crate) fn ending(self, held: Option<Self>) -> Option<Ending> {
        held.map(|held| if held == self { Ending::Recovered } else { Ending::Edited })
    }
}
