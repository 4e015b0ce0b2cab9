//! Distinguishes readings from the codes that devices send for a broken or missing sensor.

use std::ops::RangeInclusive;

use rust_decimal::Decimal;
use serde_json::Value;

use super::register::{Format, nearest_float};

/// The valid values of a register.
#[derive(Clone, Debug, Default)]
pub(super) struct Validity {
    /// The valid range of the value after scaling.
    pub(super) range: Option<RangeInclusive<f64>>,
    /// Whether the register has a scale. An unsigned register without a scale may be a counter or a bit mask, whose
    /// maximum value is valid.
    pub(super) has_scale: bool,
    /// The fault codes that the map lists, as raw bits.
    codes: Vec<u64>,
    skips_defaults: bool,
}

impl Validity {
    /// Parses the comma-separated list of the `invalid=` option.
    pub(super) fn add_invalid(&mut self, list: &str, format: Format, width: u16) -> Result<(), String> {
        for item in list.split(',') {
            if item == "none" {
                self.skips_defaults = true;
                continue;
            }
            self.codes.push(raw_bits(item, format, width).ok_or_else(|| {
                format!(
                    "invalid needs none or unscaled values of the register's type, such as 9999,0x8001, not {item:?}"
                )
            })?);
        }
        Ok(())
    }

    /// Checks a register's raw bits, and the value that they convert to.
    pub(super) fn check(&self, bits: u64, value: &Value, format: Format, width: u16) -> Result<(), String> {
        let all = all_bits(width);
        let is_default_code = match format {
            Format::Signed => bits == all / 2 || bits == all / 2 + 1,
            Format::Unsigned => bits == all && self.has_scale,
            Format::Bit(_) | Format::Float => false,
        };
        if is_default_code && !self.skips_defaults || self.codes.contains(&bits) {
            return Err(format!("{value} (raw {bits:#06x}) is the code for a broken or missing sensor"));
        }
        // Large integers are represented as strings, so parse them for the range check.
        let number = value.as_f64().or_else(|| value.as_str()?.parse().ok());
        match self.range.as_ref().zip(number) {
            Some((range, number)) if number < *range.start() => {
                Err(format!("{value} is below the lowest valid value, {}", range.start()))
            }
            Some((range, number)) if number > *range.end() => {
                Err(format!("{value} is above the highest valid value, {}", range.end()))
            }
            _ => Ok(()),
        }
    }
}

/// Parses `LOW..HIGH`, where one bound may be missing.
pub(super) fn parse_range(text: &str) -> Result<RangeInclusive<f64>, String> {
    let bound = |text: &str, open| {
        if text.is_empty() { Some(open) } else { Decimal::from_str_exact(text).ok().map(nearest_float) }
    };
    let bounds = text.split_once("..").filter(|_| text != ".." && !text.contains("..."));
    let range = bounds.and_then(|(low, high)| Some(bound(low, f64::MIN)?..=bound(high, f64::MAX)?));
    range.filter(|range| !range.is_empty()).ok_or_else(|| format!("valid needs a range such as -50..60, not {text:?}"))
}

fn all_bits(width: u16) -> u64 {
    u64::MAX >> (64 - 16 * width)
}

/// Parses a fault code into raw bits. Data sheets give the codes of signed registers with or without a sign.
fn raw_bits(text: &str, format: Format, width: u16) -> Option<u64> {
    let all = all_bits(width);
    match (text.strip_prefix("0x"), format) {
        (Some(hex), _) => u64::from_str_radix(hex, 16).ok().filter(|bits| *bits <= all),
        (None, Format::Float) if width == 2 => text.parse::<f32>().ok().map(|raw| raw.to_bits().into()),
        (None, Format::Float) => text.parse().ok().map(f64::to_bits),
        (None, _) => {
            let least = if format == Format::Signed { -i128::from(all / 2) - 1 } else { 0 };
            text.parse().ok().filter(|raw| (least..=i128::from(all)).contains(raw)).map(|raw: i128| raw as u64 & all)
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::modbus::register::Register;

    #[test]
    fn fault_codes_and_values_out_of_range_are_invalid() {
        for (line, words, is_valid) in [
            ("i16", &[0x8000][..], false),
            ("i16 scale=0.1", &[0x7fff], false),
            ("i16", &[0x8001], true),
            ("i16", &[0xffff], true),
            ("i32 order=CDAB", &[0, 0x8000], false),
            ("i64", &[0x7fff, 0xffff, 0xffff, 0xffff], false),
            ("u16", &[0xffff], true),
            ("u16 scale=0.1", &[0xffff], false),
            ("u32 scale=10", &[0xffff, 0xffff], false),
            ("bit=15", &[0x8000], true),
            ("f32 invalid=none", &[0xff80, 0], false),
            ("i16 invalid=none", &[0x8000], true),
            ("i16 invalid=9999", &[0x8000], false),
            ("i16 invalid=none,9999", &[0x8000], true),
            ("i16 scale=0.1 invalid=0x270f,-1270", &[9999], false),
            ("i16 scale=0.1 invalid=0x270f,-1270", &[0xfb0a], false),
            ("i16 invalid=65535", &[0xffff], false),
            ("f32 invalid=-999", &[0xc479, 0xc000], false),
            ("i16 scale=0.1 valid=-50..60.1", &[601], true),
            ("i16 scale=0.1 valid=-50..60.1", &[602], false),
            ("i16 valid=0..", &[0xffff], false),
            ("u64 valid=..1000", &[0xffff; 4], false),
            ("i16 max=8", &[9], false),
            ("i16 max=8 write", &[9], true),
        ] {
            let reading = Register::parse("x", &format!("holding 0 {line}")).unwrap().decode(words);
            assert_eq!(reading.is_ok(), is_valid, "{line} {words:x?}: {reading:?}");
        }
    }
}
