//! Parses data rates as users type them.

/// Parses `0`, or a whole number with a decimal unit such as `500kB/s`, `16MB/s` or `2Mbit/s`. Returns bytes per
/// second.
pub fn parse(text: &str) -> Result<u64, String> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let unit_bytes = match unit {
        "" if number == "0" => Some(0),
        "kB/s" => Some(1000),
        "MB/s" => Some(1_000_000),
        "GB/s" => Some(1_000_000_000),
        "kbit/s" => Some(125),
        "Mbit/s" => Some(125_000),
        "Gbit/s" => Some(125_000_000),
        _ => None,
    };
    let rate = unit_bytes.and_then(|unit_bytes| number.parse::<u64>().ok()?.checked_mul(unit_bytes));
    rate.ok_or_else(|| format!("{text:?} is not a rate; expected 0, or a value such as 500kB/s, 16MB/s or 2Mbit/s"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_needs_an_unambiguous_unit() {
        assert_eq!(["0", "16MB/s", "2Mbit/s"].map(parse), [Ok(0), Ok(16_000_000), Ok(250_000)]);
        for text in ["", "2", "2Mb/s", "MB/s", "1.5MB/s", "99999999999999GB/s"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
