//! Describes a twin's moves and the changes to its limits and calibration, for the site's record. A twin's own history
//! is too short to retain these changes.

use twin_core::json::to_compact;
use twin_core::path::Path;
use twin_core::twin::Twin;
use twin_core::value::Value;

use crate::definitions::{APPLIED_TAG, Definitions};
use crate::fields::TwinFields;

fn applied(twin: &Twin, member: &str) -> Option<Value> {
    twin.tags()?.get(&Path::from_keys([APPLIED_TAG, member]))
}

/// Describes how a write changed a twin's limits, calibration and site; `None` if it changed none of them.
pub(super) fn describe(before: &Twin, after: &Twin, definitions: &Definitions) -> Option<String> {
    let site = before.site().or(after.site()).filter(|_| !after.id().is_move_placeholder())?;
    // A move within one site is omitted, since the record already shows it as a replacement.
    let elsewhere = |id: Value| id.as_str().filter(|id| !id.starts_with(&format!("{site}-"))).map(str::to_owned);
    if !after.exists() {
        return Some(format!("moved to {}", elsewhere(applied(before, "movedTo")?)?));
    }

    let has_arrived = applied(after, "isMoving").is_some() && applied(before, "isMoving").is_none();
    let origin = applied(after, "was").filter(|_| has_arrived).and_then(elsewhere);
    let mut lines = Vec::from_iter(origin.map(|id| format!("moved from {id}")));

    let mut compare = |what: &str, [old, new]: [Option<String>; 2]| {
        if old != new {
            let [old, new] = [old, new].map(|text| text.unwrap_or_else(|| "none".to_owned()));
            lines.push(format!("{what} changed from {old} to {new}"));
        }
    };
    for limit in definitions.limit_tags(before.id(), TwinFields::Live(before)) {
        let what = format!("the {} limit of {}", if limit.is_max { "upper" } else { "lower" }, limit.property);
        compare(&what, [before, after].map(|twin| limit.of(TwinFields::Live(twin)).map(|limit| limit.to_string())));
    }

    let offsets = |twin| {
        let all = applied(twin, "offset")?;
        let each = all.as_object()?.iter().map(|(property, offset)| format!("{property} {}", to_compact(offset)));
        Some(each.collect::<Vec<_>>().join(", "))
    };
    compare("the offset", [before, after].map(offsets));
    (!lines.is_empty()).then(|| lines.join("; "))
}
