//! Parses the operands of a comparison: fields, constants and arithmetic expressions.

use twin_core::time_text::parse_time;
use twin_core::value::Value;

use super::{QueryParser, is_word};
use crate::arithmetic::ArithmeticOperator::{self, Add, Divide, Multiply, Remainder, Subtract};
use crate::error::QueryParseError;
use crate::field::{SectionPart, TwinField};
use crate::operand::Operand;
use crate::token::QueryToken;
use crate::version::SoftwareVersion;

impl QueryParser {
    /// Whether an opening parenthesis follows the next token, as in a function call.
    pub(super) fn is_call(&self) -> bool {
        matches!(self.tokens.get(self.at + 1).map(|next| &next.token), Some(QueryToken::Symbol("(")))
    }

    /// Parses one side of a comparison, and also returns whether it is wrapped in `VERSION()`.
    pub(super) fn side(&mut self) -> Result<(Operand, bool), QueryParseError> {
        if !self.is_keyword("VERSION") || !self.is_call() {
            return Ok((self.operand()?, false));
        }
        self.at += 2;
        let operand = self.operand()?;
        self.expect_symbol(")", "expected ) after the argument of VERSION")?;
        Ok((operand, true))
    }

    /// Refuses an operand that cannot be a software version. That includes numbers, since 1.10 would equal 1.1.
    pub(super) fn check_version(&self, operand: &Operand, position: usize) -> Result<(), QueryParseError> {
        let is_valid = match operand {
            Operand::Field(slot) => matches!(self.fields[*slot], TwinField::Section(_, SectionPart::Value(_))),
            Operand::Literal(value) => value.as_str().and_then(SoftwareVersion::parse).is_some(),
            Operand::Time(_) | Operand::Arithmetic(..) => false,
        };
        let why =
            "expected a tag, a property such as properties.reported.version, or a version in quotes such as '1.9.0'";
        if is_valid { Ok(()) } else { Err(QueryParseError::new(position, why)) }
    }

    pub(super) fn operand(&mut self) -> Result<Operand, QueryParseError> {
        self.operations(&[("+", Add), ("-", Subtract)], |parser| {
            parser.operations(&[("*", Multiply), ("/", Divide), ("%", Remainder)], Self::factor)
        })
    }

    /// Whether the parenthesis that comes next encloses an operand rather than a condition.
    pub(super) fn is_bracketed_operand(&self) -> bool {
        if *self.peek() != QueryToken::Symbol("(") {
            return false;
        }
        let mut depth = 0;
        let close = self.tokens[self.at..].iter().position(|next| {
            depth +=
                i32::from(next.token == QueryToken::Symbol("(")) - i32::from(next.token == QueryToken::Symbol(")"));
            depth == 0
        });
        close.and_then(|close| self.tokens.get(self.at + close + 1)).is_some_and(|after| match &after.token {
            QueryToken::Symbol(symbol) => *symbol != ")",
            QueryToken::Name(segments) => is_word(segments, "IN") || is_word(segments, "NIN"),
            _ => after.is_signed,
        })
    }

    /// Parses operands that are joined by operators of equal precedence.
    fn operations(
        &mut self,
        operators: &[(&str, ArithmeticOperator)],
        operand: fn(&mut Self) -> Result<Operand, QueryParseError>,
    ) -> Result<Operand, QueryParseError> {
        let position = self.position();
        let first = operand(self)?;

        let mut steps = Vec::new();
        loop {
            // In `a -1`, the lexer has read `-1` as one signed number, so treat the expression as `a + -1`.
            let is_signed = operators[0].1 == Add && self.tokens[self.at].is_signed;
            if is_signed && matches!(first, Operand::Literal(_)) {
                return Err(QueryParseError::new(
                    position,
                    "put a date or an id in quotes, or spaces around a subtraction",
                ));
            }
            let operator = operators.iter().find(|(symbol, _)| is_signed || self.symbol(symbol));
            let Some((_, operator)) = operator else { break };
            steps.push((*operator, operand(self)?));
        }

        if steps.is_empty() {
            return Ok(first);
        }

        let can_be_number = |operand: &Operand| match operand {
            Operand::Field(slot) => self.fields[*slot].can_be_number(),
            operand => matches!(operand, Operand::Literal(Value::Number(_)) | Operand::Arithmetic(..)),
        };
        if !steps.iter().map(|(_, operand)| operand).chain([&first]).all(can_be_number) {
            return Err(QueryParseError::new(position, "arithmetic needs numbers"));
        }
        Ok(Operand::Arithmetic(Box::new(first), steps))
    }

    fn factor(&mut self) -> Result<Operand, QueryParseError> {
        let position = self.position();
        if self.symbol("(") {
            let inner = self.nested(position, Self::operand)?;
            self.expect_symbol(")", "expected ) after the arithmetic expression")?;
            return Ok(inner);
        }
        match self.literal()? {
            Some(value) => Ok(Operand::Literal(value)),
            None => Ok(Operand::Field(self.field()?)),
        }
    }

    /// Consumes a constant, if one comes next.
    pub(super) fn literal(&mut self) -> Result<Option<Value>, QueryParseError> {
        let value = match self.peek() {
            QueryToken::Number(number) => Value::Number(*number),
            QueryToken::Text(text) => Value::from(text.as_str()),
            QueryToken::Name(segments) if is_word(segments, "true") => true.into(),
            QueryToken::Name(segments) if is_word(segments, "false") => false.into(),
            QueryToken::Name(segments) if is_word(segments, "null") || is_word(segments, "undefined") => {
                return Err(self.error_here(
                    "null and undefined are not supported, as nothing equals them: use IS_DEFINED(field)",
                ));
            }
            _ => return Ok(None),
        };
        self.at += 1;
        Ok(Some(value))
    }

    /// Converts a constant to match the field that it is compared with: to a timestamp, or to the canonical spelling of
    /// one of the field's fixed values.
    pub(super) fn adapted(
        &self,
        operand: Operand,
        beside: &Operand,
        position: usize,
    ) -> Result<Operand, QueryParseError> {
        let (Operand::Literal(_) | Operand::Arithmetic(..), Operand::Field(slot)) = (&operand, beside) else {
            return Ok(operand);
        };
        let text = if let Operand::Literal(value) = &operand { value.as_str() } else { None };
        let field = &self.fields[*slot];
        if field.is_time() {
            let why = "expected a time in quotes, such as '2026-12-24T18:00:00Z' or '2026-12-24'";
            return text.and_then(parse_time).map(Operand::Time).ok_or_else(|| QueryParseError::new(position, why));
        }
        let Some(values) = field.fixed_values() else { return Ok(operand) };
        let known = values.iter().find(|value| text.is_some_and(|text| value.eq_ignore_ascii_case(text)));
        known.map(|value| Operand::Literal((*value).into())).ok_or_else(|| unknown_value(position, values))
    }
}

pub(super) fn unknown_value(position: usize, values: &[&str]) -> QueryParseError {
    QueryParseError::new(position, format!("the field can only have the values '{}'", values.join("', '")))
}
