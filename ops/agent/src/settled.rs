//! The settled desired values: those that a device has accepted or rejected. Drivers write only unsettled values, so a
//! change made at the device's own panel is not overwritten.
//!
//! Drivers never acknowledge a value: it is `applied` only when the device reports it.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::twins::{Object, is_same};

/// Identifies the machine's boot; empty if unavailable.
static BOOT_ID: LazyLock<String> =
    LazyLock::new(|| std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned());

/// The settled values of one twin.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Settled {
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    values: BTreeMap<String, Value>,
    /// The id of the machine's boot in which `values` were settled. They are discarded after a reboot, since a power
    /// cut may have reset the device too.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    boot: String,
    /// Whether the twin was stored without settled values.
    #[serde(skip)]
    is_upgraded: bool,
}

impl Settled {
    /// Returns the default for a twin that is stored without settled values.
    pub(crate) fn upgraded() -> Self {
        Self { is_upgraded: true, ..Self::default() }
    }

    /// Updates the values after they were loaded from the file: clears them if the machine has rebooted. If the twin
    /// was stored without settled values, settles `existing` instead.
    pub(crate) fn resume<'a>(&mut self, existing: impl Iterator<Item = (&'a String, &'a Value)>) {
        if std::mem::take(&mut self.is_upgraded) {
            existing.for_each(|(property, value)| self.insert(property, value));
        } else if self.boot != *BOOT_ID {
            self.clear();
        }
    }

    /// Returns whether the device has accepted or rejected this desired value.
    pub(crate) fn has(&self, property: &str, value: &Value) -> bool {
        self.values.get(property).is_some_and(|settled| is_same(settled, value))
    }

    pub(crate) fn insert(&mut self, property: &str, value: &Value) {
        self.values.insert(property.to_owned(), value.clone());
        self.boot.clone_from(&BOOT_ID);
    }

    /// Unsettles one desired value, so that it is compared with the device again. Returns whether it was settled.
    pub(crate) fn remove(&mut self, property: &str) -> bool {
        self.values.remove(property).is_some()
    }

    /// Unsettles all desired values, so that they are compared with the device again. Returns whether any was settled.
    pub(crate) fn clear(&mut self) -> bool {
        !std::mem::take(self).values.is_empty()
    }

    /// Forgets the values that are not desired any more.
    pub(crate) fn follow(&mut self, desired: &Object) {
        self.values.retain(|property, settled| desired.get(property).is_some_and(|value| is_same(settled, value)));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_value_stays_settled_across_a_restart_but_not_across_a_reboot_or_a_change() {
        let mut settled = Settled::default();
        settled.insert("setpoint", &json!(4));
        let stored = serde_json::to_string(&settled).unwrap();
        let is_settled_after_loading = |stored: &str| {
            let mut settled: Settled = serde_json::from_str(stored).unwrap();
            settled.resume(std::iter::empty());
            settled.has("setpoint", &json!(4.0))
        };
        assert!(is_settled_after_loading(&stored));
        assert!(!is_settled_after_loading(r#"{"values": {"setpoint": 4}, "boot": "another"}"#));
        settled.follow(json!({"setpoint": 5}).as_object().unwrap());
        assert!(!settled.has("setpoint", &json!(4)));
    }
}
