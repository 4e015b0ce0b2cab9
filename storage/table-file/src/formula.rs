//! Prevents CSV injection: keeps text from becoming a formula, whichever separator a spreadsheet splits at.
//!
//! A spreadsheet that splits at a separator other than the comma ignores quotes in the middle of a cell. So a new cell,
//! and hence a formula, may begin after any such separator within a text. The console's `csv.js` implements the same
//! rule, and a test compares the two.

use std::borrow::Cow;

const OTHER_SEPARATORS: [char; 5] = [';', '|', '\t', '\r', '\n'];

/// Yields each character, and whether it could begin a formula. The scan skips leading apostrophes, so
/// `csv_field` adds an apostrophe even to a formula that already has one.
fn scan(text: &str) -> impl Iterator<Item = (char, bool)> {
    let mut begins_cell = true;
    let mut begins_text = true;
    text.chars().map(move |character| {
        let is_formula = begins_cell && "=+-@＝＋－＠".contains(character) || begins_text && "\t\r".contains(character);
        let is_skipped = "\"'".contains(character) || character.is_whitespace();
        begins_cell = OTHER_SEPARATORS.contains(&character) || begins_cell && is_skipped;
        begins_text &= character == '\'';
        (character, is_formula)
    })
}

/// Formats text as a CSV field, with an apostrophe before each possible formula, and quoted where needed.
pub fn csv_field(text: &str) -> String {
    let guarded: String = scan(text)
        .flat_map(|(character, is_formula)| is_formula.then_some('\'').into_iter().chain([character]))
        .collect();
    if guarded.contains([',', '"']) || guarded.contains(OTHER_SEPARATORS) {
        format!("\"{}\"", guarded.replace('"', "\"\""))
    } else {
        guarded
    }
}

/// Removes the apostrophes that [`csv_field`] adds before formulas, from a cell whose quotes are already removed.
pub fn without_formula_guards(cell: &str) -> Cow<'_, str> {
    if !cell.contains('\'') {
        return cell.into();
    }
    let mut text = String::with_capacity(cell.len());
    for (character, is_formula) in scan(cell) {
        if is_formula && text.ends_with('\'') {
            text.pop();
        }
        text.push(character);
    }
    text.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formulas_are_escaped_and_round_trip() {
        for (text, written) in [
            ("Ben's milk 2-4 °C", "Ben's milk 2-4 °C"),
            ("=1+1", "'=1+1"),
            ("'=1", "''=1"),
            (" @SUM(A1)", " '@SUM(A1)"),
            ("milk;=1+1", "\"milk;'=1+1\""),
            ("\t＋1|-1", "\"'\t'＋1|'-1\""),
            ("a\n\"-1\",b", "\"a\n\"\"'-1\"\",b\""),
        ] {
            assert_eq!(csv_field(text), written);
            assert_eq!(without_formula_guards(&written.trim_matches('"').replace("\"\"", "\"")), text);
        }
    }
}
