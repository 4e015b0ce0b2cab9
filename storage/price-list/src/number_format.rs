//! Parses the number formats of a workbook, such as `#,##0.00 "€";[Red]-#,##0.00 "€"` (ECMA-376, part 1, 18.8.30 and
//! 18.8.31).

use std::cmp::Ordering;

use crate::currency::is_currency;

/// A number format: up to three sections for numbers, and one for text.
#[derive(Debug)]
pub(crate) struct NumberFormat {
    numbers: Vec<Section>,
    /// The section for text; `None` shows text unchanged.
    pub(crate) text: Option<Section>,
}

/// The part of a format between two semicolons, without colours and padding.
#[derive(Debug, Default)]
pub(crate) struct Section {
    /// The operator and operand of a condition such as `[>=100]`.
    condition: Option<(String, f64)>,
    /// The currency in brackets, as in `[$€-407]`.
    currency: String,
    /// The literal text before the value.
    pub(crate) prefix: String,
    /// The digit placeholders and separators, such as `#,##0.00`; `G` for `General`, and `@` for text.
    pub(crate) pattern: String,
    /// The literal text after the value.
    pub(crate) suffix: String,
    /// Whether the section has literal text between its digit placeholders.
    pub(crate) is_split: bool,
    /// The number of percent signs, each of which multiplies by 100.
    pub(crate) percents: i32,
    /// The parts of a date or time that are shown: `y`, `m`, `d`, `h`, `n` for minutes, `s`, and `+` for an elapsed
    /// time.
    pub(crate) time_parts: String,
}

impl NumberFormat {
    pub(crate) fn of(format: Option<&calamine::NumberFormat>) -> Self {
        let code = format.map_or("General", |format| match format.format_id {
            Some(id) if format.format_code == "General" => regional_code(id),
            _ => &format.format_code,
        });
        let mut rest = if code.is_empty() { "General" } else { code };
        let mut numbers = Vec::new();
        loop {
            numbers.push(Section::parse(&mut rest));
            match rest.strip_prefix(';') {
                Some(next) if numbers.len() < 4 => rest = next,
                _ => break,
            }
        }
        let has_four = numbers.len() == 4;
        let text = numbers.pop_if(|last| has_four || last.pattern == "@");
        if numbers.is_empty() {
            numbers.push(Section::parse(&mut "General"));
        }
        Self { numbers, text }
    }

    /// The currency that the format shows with a positive number.
    pub(crate) fn currency(&self) -> Option<&str> {
        let Section { currency, prefix, suffix, .. } = self.numbers.first()?;
        let literal = || [prefix.trim(), suffix.trim()].into_iter().find(|literal| is_currency(literal));
        if currency.is_empty() { literal() } else { Some(currency) }
    }

    /// Returns the section that applies to `number`, and whether the spreadsheet adds the minus sign itself.
    pub(crate) fn section_of(&self, number: f64) -> Option<(&Section, bool)> {
        let count = self.numbers.len();
        let applies = |(index, section): &(usize, &Section)| match (&section.condition, index) {
            (Some((comparison, bound)), _) => comparison.contains(match number.total_cmp(bound) {
                Ordering::Less => '<',
                Ordering::Equal => '=',
                Ordering::Greater => '>',
            }),
            (None, _) if index + 1 == count => true,
            (None, 0) => number > 0.0 || number == 0.0 && count == 2,
            (None, _) => number < 0.0,
        };
        self.numbers.iter().enumerate().find(applies).map(|(_, section)| (section, count == 1))
    }
}

/// Returns the format code of a built-in format that depends on the region. calamine reports all these formats as
/// `General`.
fn regional_code(id: u32) -> &'static str {
    match id {
        5 | 6 | 63 | 64 => "0;(0)",
        7 | 8 | 65 | 66 => "0.00;(0.00)",
        59 | 61 => "0",
        60 | 62 => "0.00",
        67 => "0%",
        68 => "0.00%",
        69 | 70 => "# ?/?",
        27..=31 | 36 | 50 | 51 | 54 | 57 | 58 => "yyyy-mm-dd",
        32 => "h:mm",
        33 => "h:mm:ss",
        // These formats are Thai dates, or mean a date in one region and a time in another. Map them to a format that
        // hides the value.
        34 | 35 | 52 | 53 | 55 | 56 | 71..=81 => ";",
        _ => "General",
    }
}

impl Section {
    /// Parses one section, consuming `code` up to the next semicolon.
    fn parse(code: &mut &str) -> Self {
        let mut section = Self::default();
        loop {
            if take_word(code, "General") {
                section.push_pattern('G');
            } else if take_word(code, "E+") || take_word(code, "E-") {
                section.push_pattern('E');
            } else if !take_word(code, "AM/PM") && !take_word(code, "A/P") {
                let Some(next) = code.chars().next().filter(|next| *next != ';') else { return section };
                take_char(code);
                section.push(next, code);
            }
        }
    }

    /// Adds a format character, and consumes its arguments from `rest`.
    fn push(&mut self, next: char, rest: &mut &str) {
        match next.to_ascii_lowercase() {
            '"' => self.push_literal(take_until(rest, '"')),
            '\\' => self.push_literal(take_char(rest)),
            '_' | '*' => _ = take_char(rest),
            '[' => self.push_bracketed(take_until(rest, ']')),
            '0' | '#' | '?' | '.' | ',' | '/' | '@' => self.push_pattern(next),
            '%' => {
                self.percents += 1;
                self.push_literal("%");
            }
            // `m` means minutes, not months, if it follows hours or precedes seconds.
            'm' if self.time_parts.ends_with(['h', 'n'])
                || rest.trim_start_matches(['m', 'M', ':']).starts_with(['s', 'S']) =>
            {
                self.time_parts.push('n');
            }
            'e' | 'b' => self.time_parts.push('y'),
            part @ ('y' | 'm' | 'd' | 'h' | 's') => self.time_parts.push(part),
            _ => self.push_literal(next.encode_utf8(&mut [0; 4])),
        }
    }

    fn push_literal(&mut self, text: &str) {
        if self.pattern.is_empty() { &mut self.prefix } else { &mut self.suffix }.push_str(text);
    }

    fn push_pattern(&mut self, placeholder: char) {
        match std::mem::take(&mut self.suffix).as_str() {
            "" => {}
            " " | "\u{a0}" | "'" => self.pattern.push(','),
            _ => self.is_split = true,
        }
        self.pattern.push(placeholder);
    }

    fn push_bracketed(&mut self, text: &str) {
        if let Some(mut currency_and_locale) = text.strip_prefix('$') {
            self.currency += take_until(&mut currency_and_locale, '-');
        }
        let bound = text.trim_start_matches(['<', '=', '>']);
        if bound.len() < text.len() {
            self.condition = Some((text[..text.len() - bound.len()].to_owned(), bound.trim().parse().unwrap_or(0.0)));
        }
        self.time_parts += match text.to_ascii_lowercase().as_str() {
            "h" | "hh" => "+h",
            "m" | "mm" => "+hn",
            "s" | "ss" => "+hns",
            _ => "",
        };
    }
}

fn take_word(code: &mut &str, word: &str) -> bool {
    let rest = code.split_at_checked(word.len()).filter(|(start, _)| start.eq_ignore_ascii_case(word));
    rest.map(|(_, rest)| *code = rest).is_some()
}

fn take_char<'a>(code: &mut &'a str) -> &'a str {
    let (taken, rest) = code.split_at(code.chars().next().map_or(0, char::len_utf8));
    *code = rest;
    taken
}

fn take_until<'a>(code: &mut &'a str, end: char) -> &'a str {
    let (taken, rest) = code.split_once(end).unwrap_or((code, ""));
    *code = rest;
    taken
}
