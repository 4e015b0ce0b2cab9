//! The interface through which a query reads a twin.

use twin_core::value::Value;
use twin_core::view::Scalar;

use crate::field::TwinField;

/// A twin whose fields can be read one at a time. All fields must come from the same snapshot of the twin.
pub trait FieldSource {
    /// Why a field cannot be read.
    type Error;

    /// A field's value as a scalar, for comparisons; `None` if it is missing.
    fn scalar(&self, field: &TwinField) -> Result<Option<Scalar<'_>>, Self::Error>;

    /// A field's full value, including objects and arrays; `None` if it is missing.
    fn value(&self, field: &TwinField) -> Result<Option<Value>, Self::Error>;
}
