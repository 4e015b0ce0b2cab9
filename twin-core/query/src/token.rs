//! Splits a query's text into tokens.

use twin_core::path::Path;
use twin_core::value::Number;

use crate::error::QueryParseError;

/// A token of a query.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum QueryToken {
    /// Names joined by dots: a keyword, a function, or the path of a field.
    Name(Vec<FieldPathSegment>),
    Number(Number),
    Text(String),
    /// `= != <> < <= > >=` and `+ - * / % , ( ) [ ]`
    Symbol(&'static str),
    End,
}

/// A segment of a dotted path.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum FieldPathSegment {
    /// A key, written plainly or in double brackets.
    Key(String),
    /// A JSON pointer after `convergence.`, such as `/price`.
    Pointer(Path),
}

/// A token with its 1-based character position in the query.
#[derive(Clone, Debug)]
pub(crate) struct PositionedToken {
    pub(crate) token: QueryToken,
    pub(crate) position: usize,
    /// The offset of the token's end in the query text, in characters.
    pub(crate) end: usize,
    /// Whether the token is a number that begins with `+` or `-`.
    pub(crate) is_signed: bool,
}

/// The operators and punctuation, longest first, since one symbol may be a prefix of another.
const SYMBOLS: [&str; 17] = ["!=", "<>", "<=", ">=", "=", "<", ">", "+", "-", "/", "%", "*", ",", "(", ")", "[", "]"];

/// Splits a text into tokens, the last of which is [`QueryToken::End`].
pub(crate) fn tokens(text: &str) -> Result<Vec<PositionedToken>, QueryParseError> {
    let characters: Vec<char> = text.chars().collect();
    let mut scanner = QueryLexer { characters: &characters, at: 0 };
    let mut found = Vec::new();
    loop {
        while scanner.peek().is_some_and(char::is_whitespace) {
            scanner.at += 1;
        }
        let position = scanner.at + 1;
        let token = scanner.token()?;
        let is_end = token == QueryToken::End;
        let is_signed = matches!(token, QueryToken::Number(_)) && matches!(characters[position - 1], '+' | '-');
        found.push(PositionedToken { token, position, end: scanner.at, is_signed });
        if is_end {
            return Ok(found);
        }
    }
}

struct QueryLexer<'a> {
    characters: &'a [char],
    at: usize,
}

fn begins_name(c: char) -> bool {
    c.is_alphabetic() || matches!(c, '_' | '$')
}

fn continues_name(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '$')
}

impl QueryLexer<'_> {
    fn peek(&self) -> Option<char> {
        self.characters.get(self.at).copied()
    }

    fn begins(&self, text: &str) -> bool {
        let rest = &self.characters[self.at..];
        text.chars().enumerate().all(|(at, c)| rest.get(at) == Some(&c))
    }

    fn take_while(&mut self, takes: impl Fn(char) -> bool) -> String {
        let from = self.at;
        while self.peek().is_some_and(&takes) {
            self.at += 1;
        }
        self.characters[from..self.at].iter().collect()
    }

    fn error_here(&self, message: impl Into<String>) -> QueryParseError {
        QueryParseError::new(self.at + 1, message)
    }

    fn token(&mut self) -> Result<QueryToken, QueryParseError> {
        let Some(c) = self.peek() else { return Ok(QueryToken::End) };
        if begins_name(c) {
            return self.name();
        }
        let next = self.characters.get(self.at + 1).copied();
        if c.is_ascii_digit() || (matches!(c, '-' | '+' | '.') && next.is_some_and(|c| c.is_ascii_digit() || c == '.'))
        {
            return self.number();
        }
        if matches!(c, '\'' | '"') {
            return self.text(c);
        }

        if self.begins("--") || self.begins("/*") {
            return Err(self.error_here("comments are not supported"));
        } else if self.begins("==") {
            return Err(self.error_here("equality is written with a single ="));
        }

        if let Some(symbol) = SYMBOLS.into_iter().find(|symbol| self.begins(symbol)) {
            self.at += symbol.len();
            return Ok(QueryToken::Symbol(symbol));
        }
        Err(self.error_here(match c {
            '\u{2018}' | '\u{2019}' | '\u{201c}' | '\u{201d}' => format!("{c} is a typographic quote: write ' or \""),
            _ => format!("unexpected character {c:?}"),
        }))
    }

    fn name(&mut self) -> Result<QueryToken, QueryParseError> {
        let mut segments = vec![FieldPathSegment::Key(self.take_while(continues_name))];
        while self.peek() == Some('.') {
            self.at += 1;
            segments.push(match self.peek() {
                Some(c) if begins_name(c) || c.is_ascii_digit() => {
                    FieldPathSegment::Key(self.take_while(continues_name))
                }
                Some('[') if self.begins("[[") => FieldPathSegment::Key(self.bracketed()?),
                Some('/') => self.pointer()?,
                _ => {
                    return Err(self.error_here(
                        "expected a name after the dot; put names with special characters in double \
                            brackets, as in tags.[[a-b]]",
                    ));
                }
            });
        }

        match self.peek() {
            Some('-') if self.characters.get(self.at + 1).is_some_and(|c| continues_name(*c)) => Err(self.error_here(
                "put a name that contains '-' in double brackets, as in tags.[[a-b]], or spaces around a subtraction",
            )),
            Some('[') => Err(self.error_here("array elements cannot be queried")),
            _ => Ok(QueryToken::Name(segments)),
        }
    }

    fn bracketed(&mut self) -> Result<String, QueryParseError> {
        let from = self.at;
        self.at += 2;
        let begin = self.at;
        while self.at < self.characters.len() {
            if self.begins("]]") {
                let key = self.characters[begin..self.at].iter().collect();
                self.at += 2;
                return Ok(key);
            }
            self.at += 1;
        }
        Err(QueryParseError::new(from + 1, "unterminated double brackets: expected ]]"))
    }

    fn pointer(&mut self) -> Result<FieldPathSegment, QueryParseError> {
        let position = self.at + 1;
        let text = self.take_while(|c| !c.is_whitespace() && !"=<>!,()[]'\".".contains(c));
        let path = Path::from_pointer(&text).map_err(|error| QueryParseError::new(position, error.to_string()))?;
        Ok(FieldPathSegment::Pointer(path))
    }

    fn number(&mut self) -> Result<QueryToken, QueryParseError> {
        let position = self.at + 1;
        let from = self.at;
        self.at += 1;
        while let Some(c) = self.peek() {
            let is_exponent = matches!(self.characters[self.at - 1], 'e' | 'E') && !self.begins_hexadecimal(from);
            if c.is_alphanumeric() || c == '.' || (is_exponent && matches!(c, '+' | '-')) {
                self.at += 1;
            } else {
                break;
            }
        }

        let text: String = self.characters[from..self.at].iter().collect();
        let unsigned = text.trim_prefix('+');
        let hexadecimal = unsigned.strip_prefix("0x").or_else(|| unsigned.strip_prefix("0X"));
        let number = match hexadecimal {
            Some(digits) if digits.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
                i64::from_str_radix(digits, 16).ok().map(Number::Integer)
            }
            Some(_) => None,
            None => match unsigned.parse::<i64>() {
                Ok(integer) => Some(Number::Integer(integer)),
                // Require a digit, since `f64` also parses "inf" and "nan".
                Err(_) if unsigned.contains(|c: char| c.is_ascii_digit()) => {
                    unsigned.parse::<f64>().ok().filter(|float| float.is_finite()).map(Number::Float)
                }
                Err(_) => None,
            },
        };

        number
            .map(QueryToken::Number)
            .ok_or_else(|| QueryParseError::new(position, format!("{text:?} is not a valid number")))
    }

    fn begins_hexadecimal(&self, from: usize) -> bool {
        self.characters[from..]
            .iter()
            .skip_while(|c| matches!(c, '+' | '-'))
            .nth(1)
            .is_some_and(|c| matches!(c, 'x' | 'X'))
    }

    fn text(&mut self, quote: char) -> Result<QueryToken, QueryParseError> {
        let position = self.at + 1;
        self.at += 1;
        let mut text = String::new();
        while let Some(c) = self.peek() {
            self.at += 1;
            match c {
                c if c == quote => return Ok(QueryToken::Text(text)),
                '\\' => text.push(self.escaped()?),
                c => text.push(c),
            }
        }
        Err(QueryParseError::new(position, format!("unterminated string: expected a closing {quote}")))
    }

    fn escaped(&mut self) -> Result<char, QueryParseError> {
        let escape = self.at;
        let known = "valid escapes are \\' \\\" \\\\ and \\u with four hexadecimal digits";
        let invalid = || QueryParseError::new(escape, format!("invalid escape sequence; {known}"));

        let c = self.peek().ok_or_else(invalid)?;
        self.at += 1;
        match c {
            '\'' | '"' | '\\' => Ok(c),
            'u' => {
                let first = self.hexadecimal().ok_or_else(invalid)?;
                if !(0xd800..0xdc00).contains(&first) {
                    return char::from_u32(first).ok_or_else(invalid);
                }

                // A high surrogate must be followed by the escape of a low surrogate.
                if !self.begins("\\u") {
                    return Err(invalid());
                }
                self.at += 2;
                let second =
                    self.hexadecimal().filter(|second| (0xdc00..0xe000).contains(second)).ok_or_else(invalid)?;
                char::from_u32(0x1_0000 + ((first - 0xd800) << 10) + (second - 0xdc00)).ok_or_else(invalid)
            }
            _ => Err(invalid()),
        }
    }

    fn hexadecimal(&mut self) -> Option<u32> {
        let digits = self.characters.get(self.at..self.at + 4)?;
        self.at += 4;
        digits.iter().try_fold(0, |number, digit| Some(number << 4 | digit.to_digit(16)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn only(text: &str) -> QueryToken {
        let mut tokens = tokens(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(tokens.len(), 2, "{text}: {tokens:?}");
        tokens.remove(0).token
    }

    #[test]
    fn numbers_are_decimal_or_hexadecimal() {
        for (text, number) in [
            ("20", Number::Integer(20)),
            ("-3", Number::Integer(-3)),
            ("0x1F", Number::Integer(31)),
            ("2.5", Number::Float(2.5)),
            ("-.5", Number::Float(-0.5)),
            ("1e-3", Number::Float(0.001)),
            ("99999999999999999999", Number::Float(1e20)),
        ] {
            assert_eq!(only(text), QueryToken::Number(number), "{text}");
        }
        for text in ["1.2.3", "12ab", "0x", "0xg", "1e999", "-."] {
            assert!(tokens(text).is_err(), "{text}");
        }
    }

    #[test]
    fn strings_support_azures_escapes() {
        for (text, value) in [
            (r"'a'", "a"),
            (r#""it's""#, "it's"),
            (r"'it\'s \\ \u00e9 \ud83d\ude00'", "it's \\ \u{e9} \u{1f600}"),
            ("''", ""),
        ] {
            assert_eq!(only(text), QueryToken::Text(value.to_owned()), "{text}");
        }
        for (text, position) in [
            ("'a", 1),
            (r"'\n'", 2),
            (r"'\u12'", 2),
            (r"'\ud83d'", 2),
            (r"'\ud83d\u0041'", 2),
            (r"'\", 2),
            ("\u{201c}a\u{201d}", 1),
        ] {
            assert_eq!(tokens(text).unwrap_err().position, position, "{text}");
        }
    }

    #[test]
    fn paths_are_dotted_with_special_names_in_double_brackets() {
        let key = |text: &str| FieldPathSegment::Key(text.to_owned());
        assert_eq!(only("tags.a1.$b"), QueryToken::Name(vec![key("tags"), key("a1"), key("$b")]));
        assert_eq!(only("tags.[[a-b 'x']].c"), QueryToken::Name(vec![key("tags"), key("a-b 'x'"), key("c")]));
        let pointer = FieldPathSegment::Pointer(Path::from_keys(["a/b", "c"]));
        assert_eq!(only("convergence./a~1b/c"), QueryToken::Name(vec![key("convergence"), pointer]));
        for (text, position) in
            [("tags.", 6), ("tags.a-b", 7), ("tags.[[a]", 6), ("tags.a[0]", 7), ("a.b.=", 5), ("c./~2", 3)]
        {
            assert_eq!(tokens(text).unwrap_err().position, position, "{text}");
        }
    }
}
