//! Checks source compatibility with the released `twin-gateway` and `twin-client` (commit d45e8361). Contains code that
//! a user's program may contain: a full literal of each exhaustive struct; for each enum, an exhaustive match and a
//! literal of each variant; and implementations of the traits. The test passes if it compiles.
//!
//! If it stops compiling, users' programs do too. Do not edit the existing entries: add a new type or method instead,
//! and mark new types `#[non_exhaustive]`. Tuple fields are written by index.
#![allow(missing_docs, clippy::init_numbered_fields, reason = "tests")]

/// Builds a struct from exactly these fields.
macro_rules! literal {
    ($name:ident { $($field:tt : $type:ty),* $(,)? }) => {
        const _: fn() -> $name = || $name { $($field: crate::any::<$type>()),* };
    };
}

/// Matches an enum with exactly these variants, and builds each from exactly its fields.
macro_rules! variants {
    ($name:ident { $($variant:ident $({ $($field:tt : $type:ty),* })?),* $(,)? }) => {
        const _: fn($name) -> $name = |value| match value {
            $($name::$variant { .. } => $name::$variant $({ $($field: crate::any::<$type>()),* })?,)*
        };
    };
}

mod client;
mod gateway;

/// A value of any type, for code that never runs.
fn any<T>() -> T {
    unreachable!("this code is only compiled")
}
