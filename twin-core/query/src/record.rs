//! Records, of which questions are asked.

use twin_core::time_text::rfc3339;
use twin_core::value::{Number, Value};
use twin_core::view::Scalar;

use crate::field::TwinField;

/// A twin that gives single fields. What it gives is of one moment.
pub trait FieldSource {
    /// Why a field cannot be read.
    type Error;

    /// A field's value, as far as it can be compared; `None`: it is missing.
    fn scalar(&self, field: &TwinField) -> Result<Option<Scalar<'_>>, Self::Error>;

    /// A field's whole value; `None`: it is missing.
    fn value(&self, field: &TwinField) -> Result<Option<Value>, Self::Error>;
}

/// A scalar as a value; `None`: it is more than one.
pub(crate) fn to_value(scalar: Scalar<'_>) -> Option<Value> {
    Some(match scalar {
        Scalar::Bool(value) => value.into(),
        Scalar::Integer(value) => Value::Number(Number::Integer(value)),
        Scalar::Float(value) => Value::Number(Number::Float(value)),
        Scalar::Text(text) => text.into(),
        Scalar::Time(at) => Value::String(rfc3339(at).into()),
        Scalar::Other => return None,
    })
}

/// A value as a scalar.
pub(crate) fn of_value(value: &Value) -> Scalar<'_> {
    match value {
        Value::Bool(value) => Scalar::Bool(*value),
        Value::Number(Number::Integer(value)) => Scalar::Integer(*value),
        Value::Number(Number::Float(value)) => Scalar::Float(*value),
        Value::String(text) => Scalar::Text(text),
        Value::Null | Value::Array(_) | Value::Object(_) => Scalar::Other,
    }
}
