//! Parser of conditions. `NOT` binds tighter than `AND`, and `AND` tighter than `OR`.

use twin_core::value::Value;

use super::operands::unknown_value;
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
        if self.keyword("NOT") {
            return Ok(QueryCondition::Not(Box::new(self.nested(position, Self::negated)?)));
        }
        if self.is_bracketed_operand() || !self.symbol("(") {
            return self.comparison();
        }
        let condition = self.nested(position, Self::condition)?;
        self.expect_symbol(")", "expected a closing parenthesis, AND or OR")?;
        Ok(condition)
    }

    /// Runs `parse` one nesting level deeper, or fails at the limit.
    pub(super) fn nested<T>(
        &mut self,
        position: usize,
        parse: fn(&mut Self) -> Result<T, QueryParseError>,
    ) -> Result<T, QueryParseError> {
        if self.depth == NESTING_MAX {
            let why = format!("parentheses and NOT can nest at most {NESTING_MAX} deep");
            return Err(QueryParseError::new(position, why).with_limit(NESTING_MAX));
        }
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    /// Parses the optional comparison with `true` or `false` after a function call, as in `IS_DEFINED(x) = false`.
    fn compared_with_boolean(&mut self, condition: QueryCondition) -> Result<QueryCondition, QueryParseError> {
        let is_equal = self.symbol("=");
        if !is_equal && !self.symbol("!=") && !self.symbol("<>") {
            return Ok(condition);
        }
        let error = self.error_here("a function's result can only be compared with true or false");
        let Some(Value::Bool(truth)) = self.literal()? else { return Err(error) };
        Ok(if truth == is_equal { condition } else { QueryCondition::Not(Box::new(condition)) })
    }

    fn comparison(&mut self) -> Result<QueryCondition, QueryParseError> {
        if let QueryToken::Name(segments) = self.peek().clone()
            && self.is_call()
            && !self.is_keyword("VERSION")
        {
            let function = self.function(&segments)?;
            return self.compared_with_boolean(function);
        }

        let position = self.position();
        let (left, is_left_version) = self.side()?;
        let is_in = self.is_keyword("IN");
        if is_in || self.is_keyword("NIN") {
            if is_left_version {
                return Err(self.error_here("VERSION() cannot be used with a list: use = and OR"));
            }
            self.at += 1;
            let condition = QueryCondition::In { list: self.list(&left)?, operand: left };
            return Ok(if is_in { condition } else { QueryCondition::Not(Box::new(condition)) });
        }

        let is_boolean = match &left {
            Operand::Field(slot) => self.fields[*slot].can_be_boolean(),
            left => matches!(left, Operand::Literal(Value::Bool(_))),
        };
        let is_bare = matches!(self.peek(), QueryToken::End | QueryToken::Symbol(")"))
            || ["AND", "OR", "GROUP", "ORDER"].iter().any(|word| self.is_keyword(word));
        if is_boolean && is_bare && !is_left_version {
            return Ok(QueryCondition::Compare {
                left,
                comparison: Comparison::Equal,
                right: Operand::Literal(true.into()),
            });
        }

        let comparison = match self.peek() {
            QueryToken::Symbol("=") => Comparison::Equal,
            QueryToken::Symbol("!=" | "<>") => Comparison::NotEqual,
            QueryToken::Symbol("<") => Comparison::Less,
            QueryToken::Symbol("<=") => Comparison::LessOrEqual,
            QueryToken::Symbol(">") => Comparison::Greater,
            QueryToken::Symbol(">=") => Comparison::GreaterOrEqual,
            QueryToken::Name(segments) if is_word(segments, "LIKE") => {
                return Err(self.error_here("LIKE is not supported: use STARTSWITH, ENDSWITH or CONTAINS"));
            }
            QueryToken::Name(segments) if is_word(segments, "IS") => {
                return Err(self.error_here("IS is not supported: use IS_DEFINED(field)"));
            }
            QueryToken::Name(segments) if is_word(segments, "BETWEEN") => {
                return Err(self.error_here("BETWEEN is not supported: use >= and <="));
            }
            _ => return Err(self.error_here("expected a comparison: = != < <= > >= IN or NIN")),
        };
        self.at += 1;

        let right_position = self.position();
        let (right, is_right_version) = self.side()?;
        if is_left_version || is_right_version {
            self.check_version(&left, position)?;
            self.check_version(&right, right_position)?;
            return Ok(QueryCondition::CompareVersions { left, comparison, right });
        }

        let adapted_left = self.adapted(left.clone(), &right, position)?;
        Ok(QueryCondition::Compare {
            left: adapted_left,
            comparison,
            right: self.adapted(right, &left, right_position)?,
        })
    }

    fn list(&mut self, operand: &Operand) -> Result<ValueList, QueryParseError> {
        self.expect_symbol("[", "expected a list in square brackets after IN, as in IN ['a', 'b']")?;
        let mut values = Vec::new();
        let mut times = Vec::new();
        loop {
            let position = self.position();
            let value = self
                .literal()?
                .ok_or_else(|| self.error_here("expected a constant: a list must have one or more constants"))?;
            match self.adapted(Operand::Literal(value), operand, position)? {
                Operand::Literal(value) => values.push(value),
                Operand::Time(at) => times.push(at),
                Operand::Field(_) | Operand::Arithmetic(..) => {}
            }
            if !self.symbol(",") {
                break;
            }
        }
        self.expect_symbol("]", "expected a comma or ] in the list")?;
        Ok(ValueList::new(values, times))
    }

    fn function(&mut self, segments: &[FieldPathSegment]) -> Result<QueryCondition, QueryParseError> {
        let position = self.position();
        let name = match segments {
            [FieldPathSegment::Key(name)] => name.to_ascii_uppercase(),
            _ => String::new(),
        };

        // Azure accepts `STARTSWITH` and `ENDSWITH` both with and without an underscore.
        let test = match name.as_str() {
            "IS_DEFINED" => None,
            "STARTSWITH" | "STARTS_WITH" => Some(StringPredicate::StartsWith),
            "ENDSWITH" | "ENDS_WITH" => Some(StringPredicate::EndsWith),
            "CONTAINS" => Some(StringPredicate::Contains),
            _ => {
                let why = format!(
                    "{name} is not supported; conditions can use IS_DEFINED, STARTSWITH, ENDSWITH, CONTAINS and VERSION"
                );
                return Err(QueryParseError::new(position, why));
            }
        };

        self.at += 2;
        let slot = self.field()?;
        let condition = match test {
            None => QueryCondition::IsDefined(slot),
            Some(test) => {
                self.expect_symbol(
                    ",",
                    "expected a comma and a string after the field, as in STARTSWITH(deviceId, 'shelf-')",
                )?;
                let QueryToken::Text(text) = self.peek().clone() else {
                    return Err(self.error_here("expected a quoted string"));
                };
                let condition = match self.fields[slot].fixed_values() {
                    None => QueryCondition::Text { operand: Operand::Field(slot), test, text },
                    Some(values) => {
                        let matching =
                            values.iter().filter(|value| test.holds(&value.to_lowercase(), &text.to_lowercase()));
                        let matching: Vec<Value> = matching.map(|value| (*value).into()).collect();
                        if matching.is_empty() {
                            return Err(unknown_value(self.position(), values));
                        }
                        QueryCondition::In { operand: Operand::Field(slot), list: ValueList::new(matching, Vec::new()) }
                    }
                };
                self.at += 1;
                condition
            }
        };

        self.expect_symbol(")", "expected ) after the function's arguments")?;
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
