//! Parser of conditions. `NOT` binds closer than `AND`, and that closer than `OR`.

use twin_core::time_text::parse_time;
use twin_core::value::Value;

use super::{QueryParser, is_word};
use crate::condition::{Comparison, QueryCondition, StringPredicate};
use crate::error::QueryParseError;
use crate::limits::NESTING_MAX;
use crate::list::ValueList;
use crate::operand::Operand;
use crate::token::{FieldPathSegment, QueryToken};

impl QueryParser {
    pub(super) fn condition(&mut self) -> Result<QueryCondition, QueryParseError> {
        let mut conditions = vec![self.all()?];
        while self.keyword("OR") {
            conditions.push(self.all()?);
        }
        Ok(one_or(conditions, QueryCondition::Any))
    }

    fn all(&mut self) -> Result<QueryCondition, QueryParseError> {
        let mut conditions = vec![self.negated()?];
        while self.keyword("AND") {
            conditions.push(self.negated()?);
        }
        Ok(one_or(conditions, QueryCondition::All))
    }

    fn negated(&mut self) -> Result<QueryCondition, QueryParseError> {
        let position = self.position();
        let is_negated = self.keyword("NOT");
        if !is_negated && !self.symbol("(") {
            return self.comparison();
        }
        if self.depth == NESTING_MAX {
            let why = format!("brackets and NOT nest at most {NESTING_MAX} deep");
            return Err(QueryParseError::new(position, why).with_limit(NESTING_MAX));
        }
        self.depth += 1;
        let condition = if is_negated {
            QueryCondition::Not(Box::new(self.negated()?))
        } else {
            let condition = self.condition()?;
            self.expect_symbol(")", "a bracket is not closed here, or AND or OR is missing")?;
            condition
        };
        self.depth -= 1;
        Ok(condition)
    }

    fn comparison(&mut self) -> Result<QueryCondition, QueryParseError> {
        if let QueryToken::Name(segments) = self.peek().clone()
            && matches!(self.tokens.get(self.at + 1).map(|next| &next.token), Some(QueryToken::Symbol("(")))
        {
            return self.function(&segments);
        }
        let position = self.position();
        let left = self.operand()?;
        let is_in = self.is_keyword("IN");
        if is_in || self.is_keyword("NIN") {
            self.at += 1;
            let condition = QueryCondition::In { list: self.list(&left)?, operand: left };
            return Ok(if is_in { condition } else { QueryCondition::Not(Box::new(condition)) });
        }
        let comparison =
            match self.peek() {
                QueryToken::Symbol("=") => Comparison::Equal,
                QueryToken::Symbol("!=" | "<>") => Comparison::NotEqual,
                QueryToken::Symbol("<") => Comparison::Less,
                QueryToken::Symbol("<=") => Comparison::LessOrEqual,
                QueryToken::Symbol(">") => Comparison::Greater,
                QueryToken::Symbol(">=") => Comparison::GreaterOrEqual,
                QueryToken::Name(segments) if is_word(segments, "LIKE") => {
                    return Err(self.wrong("LIKE is not served: there are STARTSWITH, ENDSWITH and CONTAINS"));
                }
                QueryToken::Name(segments) if is_word(segments, "IS") => {
                    return Err(self.wrong("IS is not served: there is IS_DEFINED(field)"));
                }
                QueryToken::Name(segments) if is_word(segments, "BETWEEN") => {
                    return Err(self.wrong("BETWEEN is not served: write >= and <="));
                }
                _ => return Err(self.wrong(
                    "a comparison is missing: = != < <= > >= IN or NIN; a field that is true is written field = true",
                )),
            };
        self.at += 1;
        let right_position = self.position();
        let right = self.operand()?;
        let left_timed = self.timed(left.clone(), &right, position)?;
        Ok(QueryCondition::Compare { left: left_timed, comparison, right: self.timed(right, &left, right_position)? })
    }

    fn operand(&mut self) -> Result<Operand, QueryParseError> {
        match self.literal()? {
            Some(value) => Ok(Operand::Literal(value)),
            None => Ok(Operand::Field(self.field()?)),
        }
    }

    /// A constant, if one comes next.
    fn literal(&mut self) -> Result<Option<Value>, QueryParseError> {
        let value = match self.peek() {
            QueryToken::Number(number) => Value::Number(*number),
            QueryToken::Text(text) => Value::from(text.as_str()),
            QueryToken::Name(segments) if is_word(segments, "true") => true.into(),
            QueryToken::Name(segments) if is_word(segments, "false") => false.into(),
            QueryToken::Name(segments) if is_word(segments, "null") || is_word(segments, "undefined") => {
                return Err(
                    self.wrong("null and undefined are not served, as nothing equals them: there is IS_DEFINED(field)")
                );
            }
            _ => return Ok(None),
        };
        self.at += 1;
        Ok(Some(value))
    }

    fn list(&mut self, operand: &Operand) -> Result<ValueList, QueryParseError> {
        self.expect_symbol("[", "behind IN stands a list in square brackets: IN ['a', 'b']")?;
        let (mut values, mut times) = (Vec::new(), Vec::new());
        loop {
            let position = self.position();
            let value = self.literal()?.ok_or_else(|| self.wrong("a list holds one or more constants"))?;
            match self.timed(Operand::Literal(value), operand, position)? {
                Operand::Literal(value) => values.push(value),
                Operand::Time(at) => times.push(at),
                Operand::Field(_) => {}
            }
            if !self.symbol(",") {
                break;
            }
        }
        self.expect_symbol("]", "the list is not closed by ], or a comma is missing")?;
        Ok(ValueList::new(values, times))
    }

    /// A constant that is compared with a time is one.
    fn timed(&self, operand: Operand, beside: &Operand, position: usize) -> Result<Operand, QueryParseError> {
        match (operand, beside) {
            (Operand::Literal(value), Operand::Field(slot)) if self.fields[*slot].is_time() => {
                let why = "this is compared with a time, such as '2026-12-24T18:00:00Z' or '2026-12-24'";
                let time = value.as_str().and_then(parse_time);
                time.map(Operand::Time).ok_or_else(|| QueryParseError::new(position, why))
            }
            (operand, _) => Ok(operand),
        }
    }

    fn function(&mut self, segments: &[FieldPathSegment]) -> Result<QueryCondition, QueryParseError> {
        let position = self.position();
        let name = match segments {
            [FieldPathSegment::Key(name)] => name.to_ascii_uppercase(),
            _ => String::new(),
        };
        // Azure writes them in both ways.
        let test = match name.as_str() {
            "IS_DEFINED" => None,
            "STARTSWITH" | "STARTS_WITH" => Some(StringPredicate::StartsWith),
            "ENDSWITH" | "ENDS_WITH" => Some(StringPredicate::EndsWith),
            "CONTAINS" => Some(StringPredicate::Contains),
            _ => {
                let why = format!(
                    "{name} is not served; in conditions there are IS_DEFINED, STARTSWITH, ENDSWITH and CONTAINS"
                );
                return Err(QueryParseError::new(position, why));
            }
        };
        self.at += 2;
        let slot = self.field()?;
        let condition = match test {
            None => QueryCondition::IsDefined(slot),
            Some(test) => {
                self.expect_symbol(",", "behind the field stand a comma and a text: STARTSWITH(deviceId, 'shelf-')")?;
                let QueryToken::Text(text) = self.peek().clone() else {
                    return Err(self.wrong("here stands a text in quotes"));
                };
                self.at += 1;
                QueryCondition::Text { operand: Operand::Field(slot), test, text }
            }
        };
        self.expect_symbol(")", "the function's bracket is not closed here")?;
        Ok(condition)
    }
}

fn one_or(mut conditions: Vec<QueryCondition>, several: fn(Vec<QueryCondition>) -> QueryCondition) -> QueryCondition {
    match conditions.pop() {
        Some(only) if conditions.is_empty() => only,
        last => {
            conditions.extend(last);
            several(conditions)
        }
    }
}
