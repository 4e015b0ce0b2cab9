//! A recursive-descent parser that turns tokens into a query. Nesting is limited to protect the stack.

mod conditions;
mod items;
mod operands;

use crate::error::QueryParseError;
use crate::field::{QueriedCollection, TwinField, field};
use crate::limits::{FIELDS_MAX, QUERY_CHARACTERS_MAX, TOP_MAX};
use crate::operand::FieldIndex;
use crate::query::{ColumnSource, OrderBy, ParsedQuery, SelectClause, SortOrder};
use crate::token::{FieldPathSegment, PositionedToken, QueryToken, tokens};
use items::ItemPosition;
use twin_core::value::Number;

/// Reads tokens, and gathers the fields that they name.
struct QueryParser {
    tokens: Vec<PositionedToken>,
    at: usize,
    collection: QueriedCollection,
    fields: Vec<TwinField>,
    /// The number of open parentheses and `NOT`s.
    depth: usize,
}

/// Unsupported SQL keywords, for which the parser gives a specific error message.
const CLAUSES: [&str; 6] = ["JOIN", "HAVING", "LIMIT", "OFFSET", "UNION", "DISTINCT"];

pub(crate) fn query(text: &str) -> Result<ParsedQuery, QueryParseError> {
    let mut parser = QueryParser::new(text)?;
    parser.expect("SELECT", "a query must begin with SELECT")?;
    let top = parser.top()?;

    // Parse `FROM` first, since the collection decides what the names in the select list mean.
    let selection_at = parser.at;
    parser.skip_to_from()?;
    parser.collection = parser.from()?;
    let from_end = std::mem::replace(&mut parser.at, selection_at);
    let (selection, named) = parser.selection()?;
    parser.expect("FROM", "expected FROM devices after the select list; items are separated by commas")?;
    parser.at = from_end;

    let condition = if parser.keyword("WHERE") { Some(parser.condition()?) } else { None };
    let group_by = if parser.keyword("GROUP") { parser.group_by()? } else { Vec::new() };
    let order_position = parser.position();
    let order_by = if parser.keyword("ORDER") { parser.order_by(&selection)? } else { Vec::new() };
    parser.end()?;

    let query = ParsedQuery {
        collection: parser.collection,
        top,
        selection,
        condition,
        group_by,
        order_by,
        fields: parser.fields,
    };
    check(&query, &named, order_position)?;
    Ok(query)
}

pub(crate) fn condition(text: &str) -> Result<ParsedQuery, QueryParseError> {
    let mut parser = QueryParser::new(text)?;
    if matches!(parser.peek(), QueryToken::Name(_)) && parser.is_keyword("SELECT") {
        return Err(parser.error_here("expected only a condition, such as tags.kind = 'label', without SELECT"));
    }
    let condition = parser.condition()?;
    parser.end()?;
    Ok(ParsedQuery {
        collection: QueriedCollection::Devices,
        top: None,
        selection: SelectClause::Whole,
        condition: Some(condition),
        group_by: Vec::new(),
        order_by: Vec::new(),
        fields: parser.fields,
    })
}

/// Refuses invalid combinations of clauses.
fn check(query: &ParsedQuery, named: &[ItemPosition], order_position: usize) -> Result<(), QueryParseError> {
    use crate::query::ResultShape;
    let groups = query.wants() == ResultShape::Groups;
    if let SelectClause::Items(items) = &query.selection {
        for (item, named) in items.iter().zip(named) {
            let is_common = |slot| query.group_by.contains(&slot);
            if let ColumnSource::Field(slot) = item.source
                && groups
                && !is_common(slot)
            {
                let why = format!(
                    "{:?} must appear in GROUP BY, or be used in an aggregate function such as MIN or MAX",
                    item.name
                );
                return Err(QueryParseError::new(named.position, why));
            }
        }
    } else if !query.group_by.is_empty() {
        return Err(QueryParseError::new(
            named.first().map_or(1, |named| named.position),
            "SELECT * cannot be used with GROUP BY: select grouped fields or aggregates",
        ));
    }

    if !query.order_by.is_empty() && !groups && query.top.is_none() {
        let why = "ORDER BY needs GROUP BY or TOP: SELECT TOP 100 …";
        return Err(QueryParseError::new(order_position, why));
    }
    if query.collection == QueriedCollection::Jobs && !matches!(query.selection, SelectClause::Whole) {
        let why = "devices.jobs supports only SELECT *";
        return Err(QueryParseError::new(named.first().map_or(1, |named| named.position), why));
    }

    for order in &query.order_by {
        if let OrderBy::Field(slot) = order.by
            && groups
            && !query.group_by.contains(&slot)
        {
            let why = "ORDER BY names a field that is not in GROUP BY: order by a selected item or a grouped field";
            return Err(QueryParseError::new(order_position, why));
        }
    }

    Ok(())
}

impl QueryParser {
    fn new(text: &str) -> Result<Self, QueryParseError> {
        let length = text.chars().count();
        if length > QUERY_CHARACTERS_MAX {
            let why = format!("a query can have at most {QUERY_CHARACTERS_MAX} characters, but this one has {length}");
            return Err(QueryParseError::new(QUERY_CHARACTERS_MAX + 1, why).with_limit(QUERY_CHARACTERS_MAX));
        }
        Ok(Self { tokens: tokens(text)?, at: 0, collection: QueriedCollection::Devices, fields: Vec::new(), depth: 0 })
    }

    fn peek(&self) -> &QueryToken {
        &self.tokens[self.at].token
    }

    /// Consumes and returns the next token. The `End` token is never consumed.
    fn next(&mut self) -> QueryToken {
        let token = self.peek().clone();
        if token != QueryToken::End {
            self.at += 1;
        }
        token
    }

    fn position(&self) -> usize {
        self.tokens[self.at].position
    }

    fn error_here(&self, message: impl Into<String>) -> QueryParseError {
        QueryParseError::new(self.position(), message)
    }

    /// Whether this keyword comes next, ignoring case.
    fn is_keyword(&self, word: &str) -> bool {
        matches!(self.peek(), QueryToken::Name(segments) if is_word(segments, word))
    }

    /// Consumes this keyword, if it comes next.
    fn keyword(&mut self, word: &str) -> bool {
        let is_next = self.is_keyword(word);
        self.at += usize::from(is_next);
        is_next
    }

    fn symbol(&mut self, symbol: &str) -> bool {
        let is_next = matches!(self.peek(), QueryToken::Symbol(next) if *next == symbol);
        self.at += usize::from(is_next);
        is_next
    }

    fn expect(&mut self, word: &str, otherwise: &str) -> Result<(), QueryParseError> {
        if self.keyword(word) {
            Ok(())
        } else {
            Err(self.unsupported_keyword().unwrap_or_else(|| self.error_here(otherwise)))
        }
    }

    fn expect_symbol(&mut self, symbol: &str, otherwise: &str) -> Result<(), QueryParseError> {
        if self.symbol(symbol) { Ok(()) } else { Err(self.error_here(otherwise)) }
    }

    /// The error for an unsupported SQL keyword, if one comes next.
    fn unsupported_keyword(&self) -> Option<QueryParseError> {
        let word = CLAUSES.into_iter().find(|word| self.is_keyword(word))?;
        Some(self.error_here(format!("{word} is not supported")))
    }

    fn top(&mut self) -> Result<Option<usize>, QueryParseError> {
        if !self.keyword("TOP") {
            return Ok(None);
        }
        let position = self.position();
        let top = match self.next() {
            QueryToken::Number(Number::Integer(top)) => {
                usize::try_from(top).ok().filter(|top| (1..=TOP_MAX).contains(top))
            }
            _ => None,
        };
        let invalid = || QueryParseError::new(position, format!("expected an integer from 1 to {TOP_MAX} after TOP"));
        top.map(Some).ok_or_else(|| invalid().with_limit(TOP_MAX))
    }

    /// Skips the select list, up to `FROM`.
    fn skip_to_from(&mut self) -> Result<(), QueryParseError> {
        while !self.is_keyword("FROM") {
            if self.next() == QueryToken::End {
                return Err(self.error_here("FROM devices is missing"));
            }
        }
        Ok(())
    }

    fn from(&mut self) -> Result<QueriedCollection, QueryParseError> {
        self.at += 1;
        let position = self.position();
        let name = match self.next() {
            QueryToken::Name(segments) => segments
                .iter()
                .map(|segment| match segment {
                    FieldPathSegment::Key(key) => key.to_ascii_lowercase(),
                    FieldPathSegment::Pointer(_) => String::new(),
                })
                .collect::<Vec<_>>()
                .join("."),
            _ => String::new(),
        };
        match name.as_str() {
            "devices" => Ok(QueriedCollection::Devices),
            "devices.modules" => Ok(QueriedCollection::Modules),
            "devices.jobs" => Ok(QueriedCollection::Jobs),
            _ => Err(QueryParseError::new(position, "expected devices, devices.modules or devices.jobs after FROM")),
        }
    }

    fn group_by(&mut self) -> Result<Vec<FieldIndex>, QueryParseError> {
        self.expect("BY", "expected BY after GROUP")?;
        let mut fields = vec![self.field()?];
        while self.symbol(",") {
            let field = self.field()?;
            // Skip a repeated field: it does not affect the grouping, but each group would store its value again.
            if !fields.contains(&field) {
                fields.push(field);
            }
        }
        Ok(fields)
    }

    fn order_by(&mut self, selection: &SelectClause) -> Result<Vec<SortOrder>, QueryParseError> {
        self.expect("BY", "expected BY after ORDER")?;

        let source = |by| match (by, selection) {
            (OrderBy::Field(slot), _) => Some(ColumnSource::Field(slot)),
            (OrderBy::Item(item), SelectClause::Items(items)) => Some(items[item].source),
            (OrderBy::Item(_), SelectClause::Whole) => None,
        };

        let mut orders: Vec<SortOrder> = Vec::new();
        loop {
            let by = self.ordered_item(selection);
            let by = match by {
                Some(item) => OrderBy::Item(item),
                None => OrderBy::Field(self.field()?),
            };
            let is_descending = self.keyword("DESC");
            if !is_descending {
                self.keyword("ASC");
            }

            // Skip a repeated sort key: it does not affect the order, but each row would store its value again.
            if orders.iter().all(|earlier| source(earlier.by) != source(by)) {
                orders.push(SortOrder { by, is_descending });
            }
            if !self.symbol(",") {
                return Ok(orders);
            }
        }
    }

    /// Consumes the next token if it is the column name of a selected item, and returns the item's index.
    fn ordered_item(&mut self, selection: &SelectClause) -> Option<usize> {
        let (SelectClause::Items(items), QueryToken::Name(segments)) = (selection, self.peek()) else { return None };
        let [FieldPathSegment::Key(name)] = &segments[..] else { return None };
        let item = items.iter().position(|item| item.name == *name)?;
        self.at += 1;
        Some(item)
    }

    /// Parses a field, and returns its index in the query's list of fields.
    fn field(&mut self) -> Result<FieldIndex, QueryParseError> {
        let position = self.position();
        let segments = match self.peek() {
            QueryToken::Name(segments) => segments.clone(),
            _ => return Err(self.error_here("expected a field, such as deviceId or tags.kind")),
        };
        self.at += 1;
        let (field, _) = field(self.collection, &segments).map_err(|why| QueryParseError::new(position, why))?;
        self.slot(field, position)
    }

    fn slot(&mut self, field: TwinField, position: usize) -> Result<FieldIndex, QueryParseError> {
        if let Some(slot) = self.fields.iter().position(|known| *known == field) {
            return Ok(slot);
        }
        if self.fields.len() == FIELDS_MAX {
            let why = format!("a query can name at most {FIELDS_MAX} different fields");
            return Err(QueryParseError::new(position, why).with_limit(FIELDS_MAX));
        }
        self.fields.push(field);
        Ok(self.fields.len() - 1)
    }

    fn end(&mut self) -> Result<(), QueryParseError> {
        match self.peek() {
            QueryToken::End => Ok(()),
            _ => Err(self.unsupported_keyword().unwrap_or_else(|| {
                self.error_here(
                    "expected the end of the query; clauses come in the order SELECT, FROM, WHERE, GROUP BY, ORDER BY",
                )
            })),
        }
    }
}

fn is_word(segments: &[FieldPathSegment], word: &str) -> bool {
    matches!(segments, [FieldPathSegment::Key(key)] if key.eq_ignore_ascii_case(word))
}
