//! Parser of the items behind `SELECT`.

use super::Parser;
use crate::error::QuestionError;
use crate::field::field;
use crate::question::{Function, Item, Selection, Source};
use crate::token::{Segment, Token};

/// The position of a selected item in the query text.
pub(super) struct Named {
    pub(super) position: usize,
}

impl Parser {
    /// The selected items, and where each stands.
    pub(super) fn selection(&mut self) -> Result<(Selection, Vec<Named>), QuestionError> {
        let position = self.position();
        if self.symbol("*") {
            return Ok((Selection::Whole, vec![Named { position }]));
        }
        let (mut items, mut named): (Vec<Item>, Vec<Named>) = (Vec::new(), Vec::new());
        loop {
            let position = self.position();
            let item = self.item()?;
            if items.iter().any(|other| other.name == item.name) {
                let why = format!("two items are named {:?}: give one another name with AS", item.name);
                return Err(QuestionError::new(position, why));
            }
            items.push(item);
            named.push(Named { position });
            if !self.symbol(",") {
                return Ok((Selection::Items(items), named));
            }
        }
    }

    fn item(&mut self) -> Result<Item, QuestionError> {
        let position = self.position();
        let Token::Name(segments) = self.peek().clone() else {
            return Err(self.wrong("here stands what is selected: *, a field, or COUNT()"));
        };
        if let Some(error) = self.not_served() {
            return Err(error);
        }
        self.at += 1;
        let (source, name) = if self.symbol("(") {
            self.aggregate(&segments, position)?
        } else {
            let (field, name) = field(self.collection, &segments).map_err(|why| QuestionError::new(position, why))?;
            (Source::Field(self.slot(field, position)?), name)
        };
        let name = if self.keyword("AS") { self.alias()? } else { name };
        Ok(Item { name, source })
    }

    /// Behind the bracket that opens.
    fn aggregate(&mut self, segments: &[Segment], position: usize) -> Result<(Source, String), QuestionError> {
        let name = match segments {
            [Segment::Key(name)] => name.to_ascii_lowercase(),
            _ => String::new(),
        };
        let function = match name.as_str() {
            "count" => {
                self.expect_symbol(
                    ")",
                    "COUNT takes nothing: write COUNT(), and WHERE IS_DEFINED(…) to count what has a field",
                )?;
                return Ok((Source::Count, name));
            }
            "sum" => Function::Sum,
            "avg" => Function::Avg,
            "min" => Function::Min,
            "max" => Function::Max,
            _ => {
                let why = "this function is not served here; behind SELECT there are COUNT, SUM, AVG, MIN and MAX";
                return Err(QuestionError::new(position, why));
            }
        };
        let slot = self.field()?;
        self.expect_symbol(")", "the bracket is not closed: it holds one field")?;
        Ok((Source::Aggregate(function, slot), name))
    }

    fn alias(&mut self) -> Result<String, QuestionError> {
        let name = match self.peek() {
            Token::Name(segments) => match &segments[..] {
                [Segment::Key(name)] => Some(name.clone()),
                _ => None,
            },
            _ => None,
        };
        let name = name.ok_or_else(|| self.wrong("behind AS stands a name of letters, digits and _"))?;
        self.at += 1;
        Ok(name)
    }
}
