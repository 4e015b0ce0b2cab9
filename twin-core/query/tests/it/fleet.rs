//! Test helpers: twins as JSON documents, and queries over them.

use twin_core::json::parse;
use twin_core::time_text::parse_time;
use twin_core::value::{Members, Number, Value};
use twin_core::view::Scalar;
use twin_query::{
    FieldSource, GroupAggregator, ParsedQuery, QueryResultError, ResultShape, SectionPart, TopRows, TwinField,
    row_bytes,
};

/// A twin: `{"id", "site", "tags", "desired", "reported", "convergence"}`.
pub(crate) struct Twin(pub(crate) Value);

impl Twin {
    fn find(&self, field: &TwinField) -> Option<&Value> {
        let member = |name: &str| self.0.as_object()?.get(name);
        match field {
            TwinField::DeviceId => member("id"),
            TwinField::Site => member("site"),
            TwinField::LastActivityTime => member("heard"),
            TwinField::Convergence(path) => member("convergence")?.as_object()?.get(path.to_string().as_str()),
            TwinField::Section(kind, SectionPart::Value(path)) => {
                path.keys().iter().try_fold(member(kind.name())?, |value, key| value.as_object()?.get(key))
            }
            _ => None,
        }
    }
}

impl FieldSource for Twin {
    type Error = !;

    fn scalar(&self, field: &TwinField) -> Result<Option<Scalar<'_>>, !> {
        Ok(self.find(field).map(|value| match value {
            Value::String(text) if *field == TwinField::LastActivityTime => Scalar::Time(parse_time(text).unwrap()),
            Value::Bool(value) => Scalar::Bool(*value),
            Value::Number(Number::Integer(value)) => Scalar::Integer(*value),
            Value::Number(Number::Float(value)) => Scalar::Float(*value),
            Value::String(text) => Scalar::Text(text),
            _ => Scalar::Other,
        }))
    }

    fn value(&self, field: &TwinField) -> Result<Option<Value>, !> {
        Ok(self.find(field).cloned())
    }
}

pub(crate) fn json(text: &str) -> Value {
    parse(text.as_bytes(), "test").unwrap()
}

/// Parses a fleet from JSON lines, one twin per line.
pub(crate) fn fleet(lines: &str) -> Vec<Twin> {
    lines.lines().filter(|line| !line.trim().is_empty()).map(|line| Twin(json(line))).collect()
}

pub(crate) fn query(text: &str) -> ParsedQuery {
    ParsedQuery::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// Ids of the twins for which a condition holds, separated by spaces.
pub(crate) fn matching_ids(fleet: &[Twin], condition: &str) -> String {
    let query = ParsedQuery::parse_condition(condition).unwrap_or_else(|error| panic!("{condition}: {error}"));
    let ids = fleet.iter().filter(|twin| query.holds(*twin).unwrap());
    ids.filter_map(|twin| twin.find(&TwinField::DeviceId)?.as_str()).collect::<Vec<_>>().join(" ")
}

/// Runs a query whose result is fields or groups, not whole twins.
pub(crate) fn answer(fleet: &[Twin], text: &str) -> Result<Vec<Members>, QueryResultError> {
    let query = query(text);
    let found = fleet.iter().filter(|twin| query.holds(*twin).unwrap());
    match query.wants() {
        ResultShape::Twins => panic!("{text} wants whole twins"),
        ResultShape::Fields if query.is_ordered() => {
            let mut ranking = TopRows::new(&query);
            for twin in found {
                let row = query.fields_of(twin).unwrap()?;
                let bytes = row_bytes(&row);
                ranking.add(&query, twin, || Ok::<_, !>((row, bytes))).unwrap()?;
            }
            Ok(ranking.finish())
        }
        ResultShape::Fields => {
            found.take(query.top().unwrap_or(usize::MAX)).map(|twin| query.fields_of(twin).unwrap()).collect()
        }
        ResultShape::Groups => {
            let mut groups = GroupAggregator::new(&query);
            for twin in found {
                groups.add(twin).unwrap()?;
            }
            groups.finish()
        }
    }
}

/// Runs the query over the fleet and returns the rows as compact JSON.
pub(crate) fn result_json(fleet: &[Twin], text: &str) -> String {
    let rows = answer(fleet, text).unwrap().into_iter().map(Value::Object).collect();
    twin_core::json::to_compact(&Value::Array(rows))
}
