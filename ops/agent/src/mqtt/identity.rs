//! Detects two devices that would share a twin. The twin belongs to the device that was heard first.

use super::rule::{Reading, Rule};
use crate::twins::{LocalTwin, Placeholders};

/// A message whose source differs from the device that already owns the twin id.
pub(super) struct Clash {
    /// Whether the message is certainly from another device, and so is dropped. Otherwise it may be from a second topic
    /// of the same device.
    pub(super) is_certain: bool,
    pub(super) reason: String,
}

/// Compares a reading's source with the known sources of its twin, and returns any clash.
pub(super) fn find_clash(rules: &[Rule], rule: &Rule, reading: &Reading, twin: &LocalTwin) -> Option<Clash> {
    let own = &reading.placeholders;
    let is_bound = rule.binding(&reading.twin, twin) == Some(own);
    let clash = |other: &Rule| {
        let held = other.binding(&reading.twin, twin).filter(|_| !rule.is_shared && !other.is_shared)?;
        let is_certain = is_other_device(rule, own, other, held);
        (is_certain || may_be_other_device(rule, own, other, held))
            .then(|| (is_certain && !is_bound, source(other, held)))
    };
    let (is_certain, holder) = rules.iter().filter_map(clash).max()?;
    let id = &reading.twin;
    let reason = if is_certain {
        format!("dropped: twin {id} belongs to {holder}; rename a device, or change the map's `twin`")
    } else {
        format!("twin {id} also takes {holder}; change the map's `twin`, or set `shared` if this is one device")
    };
    Some(Clash { is_certain, reason })
}

fn is_other_device(rule: &Rule, own: &Placeholders, other: &Rule, held: &Placeholders) -> bool {
    let spelling =
        |rule: &Rule, placeholders: &Placeholders| rule.twin.render(|name| placeholders.get(name).cloned()).ok();
    let in_twin = rule.twin.placeholders().filter(|_| rule.twin == other.twin);
    rule.preset.is_some() && other.preset.is_some() && rule.preset != other.preset
        || spelling(rule, own) != spelling(other, held)
        || in_twin.chain(rule.identity.keys().map(String::as_str)).any(|name| differs(name, own, held))
}

fn may_be_other_device(rule: &Rule, own: &Placeholders, other: &Rule, held: &Placeholders) -> bool {
    if rule.topic.as_str() == other.topic.as_str() {
        // Ignore placeholders that name the bridge, since several bridges can receive the same device.
        let names_bridge = |name: &str| rule.bridge.as_ref().is_some_and(|bridge| bridge.topic.has(name));
        return rule.topic.placeholders().any(|name| !names_bridge(name) && differs(name, own, held));
    } else if rule.preset.is_some() && rule.preset == other.preset {
        return false;
    }
    let is_in_both = |name: &String| {
        let is_wildcard = name == "*" || name == "{property}";
        other.values.reported.contains_key(name) && (!is_wildcard || rule.topic.prefix() != other.topic.prefix())
    };
    rule.values.reported.keys().any(is_in_both) || !rule.roots.iter().any(|root| other.roots.contains(root))
}

fn differs(name: &str, own: &Placeholders, held: &Placeholders) -> bool {
    own.get(name).zip(held.get(name)).is_some_and(|(own, held)| own != held)
}

/// Describes a source for error messages.
fn source(rule: &Rule, placeholders: &Placeholders) -> String {
    let mut parts = vec![rule.topic.render(placeholders).unwrap_or_else(|| rule.topic.as_str().to_owned())];
    let in_payload = placeholders.iter().filter(|(name, _)| !rule.topic.has(name));
    parts.extend(in_payload.map(|(name, value)| format!("{}={value}", name.trim_start_matches('/'))));
    parts.join(" ")
}
