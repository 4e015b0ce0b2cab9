//! Three-valued logic, as in SQL. A comparison with a missing value, or with a value of another type, is unknown, and
//! so is its negation. A twin matches only if the condition is true.

use std::cmp::Ordering;

use twin_core::view::Scalar;

/// True, false, or unknown (`None`).
pub type ThreeValuedBool = Option<bool>;

/// Three-valued `AND`: false if any value is false, true if all are true, and otherwise unknown.
pub fn all<E>(truths: impl IntoIterator<Item = Result<ThreeValuedBool, E>>) -> Result<ThreeValuedBool, E> {
    Ok(any(truths.into_iter().map(|truth| truth.map(not)))?.map(|any| !any))
}

/// Three-valued `OR`: true if any value is true, false if all are false, and otherwise unknown.
pub fn any<E>(truths: impl IntoIterator<Item = Result<ThreeValuedBool, E>>) -> Result<ThreeValuedBool, E> {
    let mut found = Some(false);
    for truth in truths {
        match truth? {
            Some(true) => return Ok(Some(true)),
            Some(false) => {}
            None => found = None,
        }
    }
    Ok(found)
}

/// Three-valued `NOT`: unknown stays unknown.
pub fn not(truth: ThreeValuedBool) -> ThreeValuedBool {
    truth.map(|truth| !truth)
}

/// Compares two values: numbers by value, and texts by code points. Returns `None` if their types differ or have no
/// order.
pub fn compare(left: Scalar<'_>, right: Scalar<'_>) -> Option<Ordering> {
    match (left, right) {
        (Scalar::Bool(left), Scalar::Bool(right)) => Some(left.cmp(&right)),
        (Scalar::Text(left), Scalar::Text(right)) => Some(left.cmp(right)),
        (Scalar::Time(left), Scalar::Time(right)) => Some(left.cmp(&right)),
        (Scalar::Integer(left), Scalar::Integer(right)) => Some(left.cmp(&right)),
        // Integers in documents lie within ±2^52, so they convert to `f64` exactly.
        (Scalar::Integer(left), Scalar::Float(right)) => (left as f64).partial_cmp(&right),
        (Scalar::Float(left), Scalar::Integer(right)) => left.partial_cmp(&(right as f64)),
        (Scalar::Float(left), Scalar::Float(right)) => left.partial_cmp(&right),
        _ => None,
    }
}
