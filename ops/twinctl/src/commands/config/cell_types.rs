//! Gives a table's column one type and one decimal mark, as in a price list. Nothing is guessed.

use twin_core::value::{Number, Value};
use twin_table_file::{DecimalSeparator, NumberSpelling, cell, without_formula_guards};

/// A whole number of so many digits is a barcode or a serial number.
const CODE_DIGITS_MIN: usize = 8;

#[derive(Clone, Copy, Debug)]
pub(super) enum CellType {
    Text,
    Boolean,
    /// With the decimal mark that the column proves.
    Number(Option<DecimalSeparator>),
}

pub(super) fn boolean(text: &str) -> Option<bool> {
    match text.to_lowercase().as_str() {
        "true" | "wahr" | "vrai" => Some(true),
        "false" | "falsch" | "faux" => Some(false),
        _ => None,
    }
}

/// `known` is the type from the header or the templates.
pub(super) fn column_type<'a>(
    known: Option<&str>,
    cells: impl Iterator<Item = &'a str> + Clone,
) -> Result<CellType, String> {
    let filled = cells.filter(|text| !cell::is_missing(text));
    let spellings: Vec<_> = filled.clone().filter_map(NumberSpelling::of).collect();
    let marks = [DecimalSeparator::Point, DecimalSeparator::Comma]
        .map(|mark| spellings.contains(&NumberSpelling::Only(mark)).then_some(mark));
    let is_code = |text: &str| {
        text.bytes().all(|byte| byte.is_ascii_digit())
            && (text.len() >= CODE_DIGITS_MIN || text.len() > 1 && text.starts_with('0'))
    };
    match known {
        Some("text") => Ok(CellType::Text),
        Some("boolean") => Ok(CellType::Boolean),
        None if filled.clone().all(|text| boolean(text).is_some()) => Ok(CellType::Boolean),
        None if spellings.is_empty() || filled.clone().any(is_code) => Ok(CellType::Text),
        None if spellings.len() < filled.count() => {
            Err("mixes numbers and text: correct it, or end its header in :text".to_owned())
        }
        None | Some("number") if marks.iter().all(Option::is_some) => Err("mixes decimal points and commas".to_owned()),
        None | Some("number") => Ok(CellType::Number(marks[0].or(marks[1]))),
        Some(other) => Err(format!("has the unknown type {other:?}; valid ones are text, number and boolean")),
    }
}

impl CellType {
    /// `None`: the cell is empty.
    pub(super) fn read(self, text: &str) -> Result<Option<Value>, String> {
        match self {
            _ if cell::is_rounded_id(text) => {
                Err(format!("a spreadsheet rounded {text:?}: format the column as text, and enter it again"))
            }
            Self::Text => Ok((!text.is_empty()).then(|| Value::from(&*without_formula_guards(text)))),
            _ if cell::is_missing(text) => Ok(None),
            Self::Boolean => {
                Ok(Some(Value::Bool(boolean(text).ok_or_else(|| format!("{text:?} is neither true nor false"))?)))
            }
            Self::Number(None) if NumberSpelling::of(text) == Some(NumberSpelling::Open) => Err(format!(
                "{text} may have a decimal mark or a thousands separator: remove the separator, or add a zero"
            )),
            Self::Number(mark) => {
                let number =
                    mark.unwrap_or(DecimalSeparator::Point).number(text).and_then(|plain| plain.parse::<f64>().ok());
                let number =
                    number.filter(|number| number.is_finite()).ok_or_else(|| format!("{text:?} is not a number"))?;
                // pandas writes 3 as 3.0 in a column with empty cells.
                Ok(Some(Value::Number(number.to_string().parse().map_or(Number::Float(number), Number::Integer))))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_has_one_type_and_a_doubtful_one_is_refused() {
        let read = |known, cells: &[&str]| {
            let cell_type = column_type(known, cells.iter().copied())?;
            let values = cells.iter().map(|text| cell_type.read(text)).collect::<Result<Vec<_>, String>>()?;
            Ok::<_, String>(serde_json::json!(values).to_string())
        };
        assert_eq!(read(None, &["\u{2212}15,5", "", "1.250", "3,0", "n/a"]).unwrap(), "[-15.5,null,1250,3,null]");
        assert_eq!(read(None, &["007", "12"]).unwrap(), r#"["007","12"]"#);
        assert_eq!(read(None, &["WAHR", "false"]).unwrap(), "[true,false]");
        assert_eq!(read(Some("text"), &["12", "A"]).unwrap(), r#"["12","A"]"#);
        for cells in [["12", "A"], ["1.250", "3"], ["1.5", "2,5"]] {
            assert!(read(None, &cells).is_err(), "{cells:?}");
        }
        assert!(read(Some("number"), &["-18 °C"]).is_err());
    }
}
