//! Three-valued logic: a comparison with something that is missing, or of another type, is neither true nor false, and neither is its
//! opposite. Only what is true counts.

use std::cmp::Ordering;

use twin_core::view::Scalar;

/// True, false, or unknown (`None`).
pub type ThreeValuedBool = Option<bool>;

/// True if all are; false if any is.
pub fn all<E>(truths: impl IntoIterator<Item = Result<ThreeValuedBool, E>>) -> Result<ThreeValuedBool, E> {
    Ok(any(truths.into_iter().map(|truth| truth.map(not)))?.map(|any| !any))
}

/// True if any is; false if all are.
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

/// The opposite; that of unknown is unknown.
pub fn not(truth: ThreeValuedBool) -> ThreeValuedBool {
    truth.map(|truth| !truth)
}

/// How two values compare; `None`: they are of different types, or of one that has no order. Numbers compare by value, texts by code points.
pub fn compare(left: Scalar<'_>, right: Scalar<'_>) -> Option<Ordering> {
    match (left, right) {
        (Scalar::Bool(left), Scalar::Bool(right)) => Some(left.cmp(&right)),
        (Scalar::Text(left), Scalar::Text(right)) => Some(left.cmp(right)),
        (Scalar::Time(left), Scalar::Time(right)) => Some(left.cmp(&right)),
        (Scalar::Integer(left), Scalar::Integer(right)) => Some(left.cmp(&right)),
        // What documents hold is exact in both.
        (Scalar::Integer(left), Scalar::Float(right)) => (left as f64).partial_cmp(&right),
        (Scalar::Float(left), Scalar::Integer(right)) => left.partial_cmp(&(right as f64)),
        (Scalar::Float(left), Scalar::Float(right)) => left.partial_cmp(&right),
        _ => None,
    }
}
