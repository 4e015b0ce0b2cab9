//! The two sides of a comparison.

use smallvec::SmallVec;
use twin_core::numbers::WallTime;
use twin_core::value::Value;
use twin_core::view::Scalar;

use crate::arithmetic::ArithmeticOperator;
use crate::field::TwinField;
use crate::record::FieldSource;

/// Index of a field in its query's list of fields.
pub(crate) type FieldIndex = usize;

/// A side of a comparison.
#[derive(Clone, Debug)]
pub(crate) enum Operand {
    Field(FieldIndex),
    Literal(Value),
    Time(WallTime),
    /// A first operand followed by operations of equal precedence, which are applied from left to right.
    Arithmetic(Box<Operand>, Vec<(ArithmeticOperator, Operand)>),
}

/// A twin with a cache of its fields, so that each field is read once however often the query names it.
pub(crate) struct FieldCache<'a, R> {
    record: &'a R,
    fields: &'a [TwinField],
    read: SmallVec<CachedField<'a>, 8>,
}

/// A field's entry in the cache.
#[derive(Clone, Copy)]
enum CachedField<'a> {
    Unread,
    /// The field was read; `None` if it is missing.
    Read(Option<Scalar<'a>>),
}

impl<'a, R: FieldSource> FieldCache<'a, R> {
    pub(crate) fn new(record: &'a R, fields: &'a [TwinField]) -> Self {
        Self { record, fields, read: std::iter::repeat_n(CachedField::Unread, fields.len()).collect() }
    }

    /// A field's value as a scalar; `None` if it is missing.
    pub(crate) fn field(&mut self, slot: FieldIndex) -> Result<Option<Scalar<'a>>, R::Error> {
        if let CachedField::Read(read) = self.read[slot] {
            return Ok(read);
        }
        let scalar = self.record.scalar(&self.fields[slot])?;
        self.read[slot] = CachedField::Read(scalar);
        Ok(scalar)
    }

    pub(crate) fn operand(&mut self, operand: &'a Operand) -> Result<Option<Scalar<'a>>, R::Error> {
        match operand {
            Operand::Field(slot) => self.field(*slot),
            Operand::Literal(value) => Ok(Some(Scalar::from(value))),
            Operand::Time(at) => Ok(Some(Scalar::Time(*at))),
            Operand::Arithmetic(first, steps) => {
                let mut result = self.operand(first)?;
                for (operator, next) in steps {
                    result = result.zip(self.operand(next)?).and_then(|(left, right)| operator.apply(left, right));
                }
                Ok(result)
            }
        }
    }

    /// A field's full value, including objects and arrays.
    pub(crate) fn value(&mut self, slot: FieldIndex) -> Result<Option<Value>, R::Error> {
        match self.field(slot)? {
            None => Ok(None),
            Some(scalar) => match scalar.to_value() {
                Some(value) => Ok(Some(value)),
                None => self.record.value(&self.fields[slot]),
            },
        }
    }
}
