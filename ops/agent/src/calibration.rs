//! A device's offsets, which the drivers add to its readings after their validity checks.

use std::collections::BTreeMap;

use serde_json::Value;

/// The offsets of one device, by property.
pub(crate) type Offsets = BTreeMap<String, f64>;

/// Adds an offset to a number, or to a text that holds one. The sum has at most six decimals, so that 4.1 - 0.4 is 3.7.
pub(crate) fn calibrate(value: &mut Value, offset: f64) {
    let number = value.as_f64().or_else(|| value.as_str()?.trim().parse().ok());
    let sum = number.and_then(|number| format!("{:.6}", number + offset).parse::<f64>().ok());
    if let Some(sum) = sum.filter(|sum| sum.is_finite()) {
        *value = sum.into();
    }
}
