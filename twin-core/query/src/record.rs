//! Records, of which questions are asked.

use twin_core::value::Value;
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
