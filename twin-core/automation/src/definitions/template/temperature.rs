//! Parses temperature units in their common spellings.

use std::ops::RangeInclusive;

use crate::limits::{COLD_CELSIUS_MAX, PLAUSIBLE_CELSIUS, PLAUSIBLE_MARGIN_CELSIUS};

/// A scale of temperature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scale {
    Celsius,
    Fahrenheit,
    Kelvin,
}

impl Scale {
    /// Reads a unit such as `°C`, `degF`, `Cel` or `degrees Celsius`.
    pub(super) fn of(unit: &str) -> Option<Self> {
        let letters: String =
            unit.to_lowercase().chars().filter(|c| !c.is_whitespace() && !"°º˚⁰*._-[]()".contains(*c)).collect();
        let name = ["degrees", "degree", "deg", "grados", "grad"].iter().find_map(|word| letters.strip_prefix(word));

        match name.unwrap_or(&letters) {
            "c" | "oc" | "℃" | "cel" | "celsius" | "celcius" | "centigrade" | "摄氏度" => Some(Self::Celsius),
            "f" | "of" | "℉" | "fah" | "fahrenheit" | "华氏度" => Some(Self::Fahrenheit),
            "k" | "kelvin" => Some(Self::Kelvin),
            _ => None,
        }
    }

    /// Converts from degrees Celsius.
    fn degrees(self, celsius: f64) -> f64 {
        match self {
            Self::Celsius => celsius,
            Self::Fahrenheit => celsius * 1.8 + 32.0,
            Self::Kelvin => celsius + 273.15,
        }
    }

    /// Converts a difference of temperatures from degrees Celsius.
    pub(super) fn difference(self, celsius: f64) -> f64 {
        self.degrees(celsius) - self.degrees(0.0)
    }

    /// Returns true if `max` is low enough to be a limit for chilled or frozen goods.
    pub(super) fn is_cold(self, max: f64) -> bool {
        max <= self.degrees(COLD_CELSIUS_MAX)
    }

    /// The range of readings that is plausible for a working probe, given these limits.
    pub(super) fn plausible(self, min: Option<f64>, max: Option<f64>) -> RangeInclusive<f64> {
        let margin = self.difference(PLAUSIBLE_MARGIN_CELSIUS);
        let limits = || min.into_iter().chain(max);

        let low = limits().fold(self.degrees(*PLAUSIBLE_CELSIUS.start()), |low, limit| low.min(limit - margin));
        let high = limits().fold(self.degrees(*PLAUSIBLE_CELSIUS.end()), |high, limit| high.max(limit + margin));
        low..=high
    }
}
