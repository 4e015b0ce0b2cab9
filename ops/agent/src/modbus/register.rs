//! A line of a register map, such as `holding 768 i16 scale=0.1 write`, and the conversion of its values.
//!
//! Values are scaled in decimal. In binary floating point, `3 * 0.1` is not `0.3`, and a written value would never
//! count as applied.

use std::time::Duration;

use rust_decimal::Decimal;
use serde_json::Value;

use super::validity::{Validity, parse_range};
use crate::maps::duration;

/// The largest integer that a twin holds. Larger ones are reported as strings.
const INTEGER_MAX: i128 = (1 << 52) - 1;
/// The magnitude from which a float is not a plausible measurement.
const FLOAT_MAX: f64 = i128::MAX as f64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Table {
    Coil,
    Discrete,
    Holding,
    Input,
}

impl Table {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Coil => "coil",
            Self::Discrete => "discrete",
            Self::Holding => "holding",
            Self::Input => "input",
        }
    }

    /// Converts a data sheet's register number, such as 40001, to a zero-based address. The number's first digit names
    /// the table, and its remaining digits count from 1.
    pub(super) fn data_sheet_address(self, number: u32) -> Option<u32> {
        let digit = match self {
            Self::Coil => return None,
            Self::Discrete => 1,
            Self::Input => 3,
            Self::Holding => 4,
        };
        let address = |base: u32, count: u32| number.checked_sub(digit * base + 1).filter(|address| *address < count);
        address(10_000, 9999).or_else(|| address(100_000, 65_536))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    /// A coil, a discrete input, or this bit of a register.
    Bit(u8),
    Signed,
    Unsigned,
    Float,
}

#[derive(Clone, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "independent options of a map line")]
pub(crate) struct Register {
    pub(crate) property: String,
    pub(super) table: Table,
    /// The zero-based address.
    pub(super) address: u16,
    /// The number of registers or bits.
    pub(super) width: u16,
    pub(super) every: Option<Duration>,
    /// The smallest change of the value that is reported.
    pub(super) deadband: f64,
    pub(super) is_writable: bool,
    /// Write even a single register with function 16, as some devices require.
    pub(super) writes_multiple: bool,
    /// Write the desired value whenever the device has a different value, even after a change at its panel.
    pub(super) is_enforced: bool,
    validity: Validity,
    format: Format,
    swaps_words: bool,
    swaps_bytes: bool,
    scale: Decimal,
    offset: Decimal,
    /// This unit's calibration offset for the register.
    calibration: Option<f64>,
    min: f64,
    max: f64,
}

impl Register {
    pub(super) fn parse(property: &str, line: &str) -> Result<Self, String> {
        let mut words = line.split_whitespace();
        let table = match words.next() {
            Some("coil") => Table::Coil,
            Some("discrete") => Table::Discrete,
            Some("holding") => Table::Holding,
            Some("input") => Table::Input,
            _ => return Err("expected coil, discrete, holding or input".to_owned()),
        };
        let address = parse_address(table, words.next().unwrap_or_default())?;

        let (format, width) = match if table <= Table::Discrete { Some("bit=0") } else { words.next() } {
            Some("i16") => (Format::Signed, 1),
            Some("i32") => (Format::Signed, 2),
            Some("i64") => (Format::Signed, 4),
            Some("u16") => (Format::Unsigned, 1),
            Some("u32") => (Format::Unsigned, 2),
            Some("u64") => (Format::Unsigned, 4),
            Some("f32") => (Format::Float, 2),
            Some("f64") => (Format::Float, 4),
            other => {
                let bit = other.and_then(|word| word.strip_prefix("bit=")?.parse().ok()).filter(|bit| *bit < 16);
                (
                    Format::Bit(
                        bit.ok_or("expected a type: i16, u16, i32, u32, i64, u64, f32, f64, or bit=0 to bit=15")?,
                    ),
                    1,
                )
            }
        };
        address.checked_add(width - 1).ok_or("the value's registers extend beyond address 65535")?;

        let mut register = Self {
            property: property.to_owned(),
            table,
            address,
            width,
            every: None,
            deadband: 0.0,
            is_writable: false,
            writes_multiple: false,
            is_enforced: false,
            validity: Validity::default(),
            format,
            swaps_words: false,
            swaps_bytes: false,
            scale: Decimal::ONE,
            offset: Decimal::ZERO,
            calibration: None,
            min: f64::MIN,
            max: f64::MAX,
        };
        words.try_for_each(|option| register.set(option))?;

        if register.is_writable
            && !(table == Table::Coil || table == Table::Holding && !matches!(format, Format::Bit(_)))
        {
            return Err("only coils and whole holding registers can be written".to_owned());
        } else if register.scale == Decimal::ZERO {
            return Err("scale must not be 0".to_owned());
        } else if register.min > register.max {
            return Err("min must not be above max".to_owned());
        } else if register.is_enforced && !register.is_writable {
            return Err("enforce needs write".to_owned());
        }

        // A read-only register has no desired values, so `min` and `max` bound its readings.
        if !register.is_writable && (register.min, register.max) != (f64::MIN, f64::MAX) {
            register.validity.range.get_or_insert(register.min..=register.max);
        }
        Ok(register)
    }

    fn set(&mut self, option: &str) -> Result<(), String> {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let number = || Decimal::from_str_exact(value).map_err(|_| format!("{name} needs a number such as 0.1"));
        match (name, value) {
            ("write", "" | "multiple") => (self.is_writable, self.writes_multiple) = (true, !value.is_empty()),
            ("enforce", "") => self.is_enforced = true,
            ("every", _) => self.every = Some(duration(value)?),
            _ if matches!(self.format, Format::Bit(_)) => {
                return Err(format!("option {option:?} does not apply to a single bit"));
            }
            ("order", "ABCD" | "CDAB" | "BADC" | "DCBA") => {
                (self.swaps_words, self.swaps_bytes) = (value.starts_with(['C', 'D']), value.starts_with(['B', 'D']));
            }
            ("scale", _) => {
                self.scale = number()?.normalize();
                self.validity.has_scale = true;
            }
            ("invalid", _) => self.validity.add_invalid(value, self.format, self.width)?,
            ("valid", _) => self.validity.range = Some(parse_range(value)?),
            ("offset", _) => self.offset = number()?,
            ("deadband", _) => self.deadband = nearest_float(number()?),
            ("min", _) => self.min = nearest_float(number()?),
            ("max", _) => self.max = nearest_float(number()?),
            _ => {
                return Err(format!(
                    "unknown option {option:?}: valid options are scale, offset, order=ABCD|CDAB|BADC|DCBA, deadband, every, write, \
                     enforce, min, max, valid and invalid"
                ));
            }
        }
        Ok(())
    }

    /// Converts `width` registers to a value. The error says why they hold no valid value.
    pub(super) fn decode(&self, words: &[u16]) -> Result<Value, String> {
        let mut value = self.convert(words)?;
        self.validity.check(self.bits(words), &value, self.format, self.width)?;
        if let Some(offset) = self.calibration {
            twin_mapping::calibrate(&mut value, offset);
        }
        Ok(value)
    }

    pub(super) fn set_calibration(&mut self, offset: f64) -> Result<(), String> {
        if self.is_writable || matches!(self.format, Format::Bit(_)) {
            return Err(format!("{} takes no offset, because it is writable or a single bit", self.property));
        }
        self.calibration = Some(offset);
        Ok(())
    }

    fn bits(&self, words: &[u16]) -> u64 {
        self.reordered(words.to_vec()).into_iter().fold(0, |bits, word| bits << 16 | u64::from(word))
    }

    fn convert(&self, words: &[u16]) -> Result<Value, String> {
        let bits = self.bits(words);
        let unused = 64 - 16 * u32::from(self.width);
        let raw = match self.format {
            Format::Bit(bit) => return Ok((bits >> bit & 1 == 1).into()),
            Format::Unsigned => Decimal::from(bits),
            Format::Signed => Decimal::from((bits << unused).cast_signed() >> unused),
            Format::Float => {
                // Use the shortest decimal form, so that 0.1 in an f32 is not reported as 0.10000000149.
                let text = if self.width == 2 {
                    f32::from_bits(bits as u32).to_string()
                } else {
                    f64::from_bits(bits).to_string()
                };
                let float: f64 = text.parse().unwrap_or(f64::NAN);
                match Decimal::from_str_exact(&text) {
                    Ok(raw) => raw,
                    // The float needs more than a decimal's 28 digits.
                    Err(_) if float.abs() < FLOAT_MAX => {
                        return Ok((float * nearest_float(self.scale) + nearest_float(self.offset)).into());
                    }
                    Err(_) => {
                        return Err(format!(
                            "{float:e} is not a plausible measurement: check the sensor, and the register's type and byte order"
                        ));
                    }
                }
            }
        };

        let value = raw.checked_mul(self.scale).and_then(|product| product.checked_add(self.offset));
        let value = value.ok_or("the scaled value is out of range")?;

        Ok(match integer(value) {
            Some(integer) if integer.abs() <= INTEGER_MAX => (integer as i64).into(),
            Some(integer) if self.format != Format::Float => integer.to_string().into(),
            _ => nearest_float(value).into(),
        })
    }

    /// Converts a desired value to register words. Fails if the value has the wrong type, is out of range, or would not
    /// read back as the same valid value.
    pub(super) fn encode(&self, value: &Value) -> Result<Vec<u16>, String> {
        if let Format::Bit(_) = self.format {
            return value.as_bool().map(|bit| vec![bit.into()]).ok_or_else(|| format!("{value} is not true or false"));
        }

        let number = value.as_f64().ok_or_else(|| format!("{value} is not a number"))?;
        if number < self.min {
            return Err(format!("{value} is below the minimum of {}", self.min));
        } else if number > self.max {
            return Err(format!("{value} is above the maximum of {}", self.max));
        }

        let bits = if self.format == Format::Float {
            let raw = (number - nearest_float(self.offset)) / nearest_float(self.scale);
            // Rounding to 15 digits removes the error of the division.
            let raw = if self.is_unscaled() { raw } else { format!("{raw:.14e}").parse().unwrap_or(raw) };
            Some(if self.width == 2 { (raw as f32).to_bits().into() } else { raw.to_bits() })
        } else {
            let unscaled = |number: Decimal| integer(number.checked_sub(self.offset)?.checked_div(self.scale)?);
            Decimal::from_str_exact(&number.to_string()).ok().and_then(unscaled).map(|raw| raw as u64)
        };

        let words = bits
            .map(|bits: u64| self.reordered((0..self.width).rev().map(|word| (bits >> (16 * word)) as u16).collect()));
        let is_exact = |words: &Vec<u16>| self.convert(words).is_ok_and(|back| crate::twins::is_same(&back, value));
        let words = words
            .filter(is_exact)
            .ok_or_else(|| format!("the register cannot hold {value} exactly (its scale is {})", self.scale))?;
        self.decode(&words).map(|_| words)
    }

    fn is_unscaled(&self) -> bool {
        (self.scale, self.offset) == (Decimal::ONE, Decimal::ZERO)
    }

    /// Converts between the device's order and big-endian, in either direction.
    fn reordered(&self, mut words: Vec<u16>) -> Vec<u16> {
        if self.swaps_words {
            words.reverse();
        }
        if self.swaps_bytes {
            for word in &mut *words {
                *word = word.swap_bytes();
            }
        }
        words
    }
}

fn integer(number: Decimal) -> Option<i128> {
    number.is_integer().then(|| number.normalize().mantissa())
}

/// Converts through text, which rounds correctly for any number of digits.
pub(super) fn nearest_float(number: Decimal) -> f64 {
    number.to_string().parse().unwrap_or(f64::NAN)
}

fn parse_address(table: Table, text: &str) -> Result<u16, String> {
    let address = text.strip_prefix("0x").map_or_else(|| text.parse(), |hex| u16::from_str_radix(hex, 16));
    address.map_err(|_| match text.parse().ok().and_then(|number| table.data_sheet_address(number)) {
        Some(address) => format!("addresses count from 0: a data sheet's {text} is \"{} {address}\"", table.name()),
        None => "expected an address from 0 to 65535".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn register(line: &str) -> Register {
        Register::parse("x", &format!("holding 0 {line}")).unwrap()
    }

    #[test]
    fn values_are_scaled_in_decimal_and_written_back_as_they_were_read() {
        for (line, words, value) in [
            ("i16 scale=0.1", &[3][..], json!(0.3)),
            ("i16 scale=0.1", &[0xffff - 179], json!(-18)),
            ("u16 scale=0.01 offset=-273.15", &[27_765], json!(4.5)),
            ("u16 order=BADC", &[0x3412], json!(0x1234)),
            ("u32", &[1, 2], json!(0x1_0002)),
            ("i32 order=CDAB", &[0xfffe, 0xffff], json!(-2)),
            ("f32", &[0x3dcc, 0xcccd], json!(0.1)),
            ("f32 order=DCBA scale=0.1", &[0, 0x4040], json!(0.3)),
            ("f64", &[0x3ff8, 0, 0, 0], json!(1.5)),
            ("f64", &[0x3fd3, 0x3333, 0x3333, 0x3334], json!(0.300_000_000_000_000_04)),
            ("f32", &[0, 1], json!(1e-45)),
            ("f32", &[0x7149, 0xf2ca], json!(1e30)),
            ("i16 scale=0.50", &[4], json!(2)),
        ] {
            assert_eq!(register(line).decode(words), Ok(value.clone()), "{line}");
            assert_eq!(register(line).encode(&value).as_deref(), Ok(words), "{line}");
        }
        assert_eq!(register("u64").decode(&[0xffff; 4]), Ok(json!("18446744073709551615")));
        assert_eq!(register("bit=3").decode(&[8]), Ok(json!(true)));
        assert!(register("f32").decode(&[0x7fc0, 0]).is_err(), "NaN");
    }

    #[test]
    fn a_value_that_the_register_cannot_hold_exactly_is_refused() {
        for (line, value) in [
            ("i16 scale=0.1", json!(4.55)),
            ("i16", json!(32_768)),
            ("u16", json!(-1)),
            ("u16", json!("4")),
            ("i16 max=8", json!(9)),
            ("i16 min=-25", json!(-26)),
            ("f32", json!(0.123_456_789)),
            ("u32", json!(1e300)),
            ("i16", json!(32_767)),
            ("i16 valid=0..8", json!(9)),
        ] {
            assert!(register(line).encode(&value).is_err(), "{line}: {value}");
        }
    }

    #[test]
    fn a_doubtful_line_is_refused() {
        for line in [
            "",
            "holding 40001x i16",
            "holding 1",
            "holding 65535 u32",
            "input 1 i16 write",
            "holding 1 bit=1 write",
            "coil 1 scale=2",
            "input 1 i16 scale=0",
            "input 1 i16 scale=0,1",
            "input 1 f32 order=AB",
            "holding 1 i16 enforce",
            "input 1 i16 invalid=",
            "input 1 i16 invalid=65536",
            "input 1 i16 invalid=-999.9",
            "input 1 u16 invalid=-1",
            "input 1 i16 valid=8..2",
            "input 1 i16 valid=1...5",
            "input 1 i16 valid=..",
        ] {
            assert!(Register::parse("x", line).is_err(), "{line}");
        }
        let error = Register::parse("x", "holding 400108 i16").unwrap_err();
        assert!(error.ends_with(r#"400108 is "holding 107""#), "{error}");
    }
}
