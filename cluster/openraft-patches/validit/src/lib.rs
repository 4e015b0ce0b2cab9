//! A faster replacement for the crate with which openraft checks the invariants of its state in debug builds.
//!
//! The published crate repeats the check at every access, which takes a large part of an idle cluster's CPU time. A
//! value that nobody has borrowed mutably would only pass again, so this crate checks each state once.

use std::error::Error;
use std::fmt::{self, Debug, Display, Formatter};
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// A type with invariants, which must not depend on interior mutability.
pub trait Validate {
    /// Returns the first invariant that does not hold.
    fn validate(&self) -> Result<(), Box<dyn Error>>;
}

/// Returns an error from the enclosing [`Validate::validate`] unless the first value is less than the second.
#[macro_export]
macro_rules! less {
    ($left:expr, $right:expr) => {
        $crate::compare!($left, <, $right)
    };
}

/// Returns an error from the enclosing [`Validate::validate`] unless the first value is at most the second.
#[macro_export]
macro_rules! less_equal {
    ($left:expr, $right:expr) => {
        $crate::compare!($left, <=, $right)
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! compare {
    ($left:expr, $operator:tt, $right:expr) => {{
        let (left, right) = ($left, $right);
        let holds = left $operator right;
        if !holds {
            let condition = concat!(file!(), ":", line!(), ": ", stringify!($left $operator $right));
            return Err(format!("{condition} is false for {left:?} and {right:?}").into());
        }
    }};
}

/// A value whose invariants hold at every access. A debug build panics otherwise.
#[derive(Default)]
pub struct Valid<T> {
    value: T,
    /// Whether the value has passed since it was last borrowed mutably.
    is_checked: AtomicBool,
}

impl<T> Valid<T> {
    /// Wraps a value, which is checked at its first access.
    pub fn new(value: T) -> Self {
        Self { value, is_checked: AtomicBool::new(false) }
    }

    /// Unwraps the value, without a check.
    pub fn into_inner(self) -> T {
        self.value
    }
}

impl<T: Validate> Valid<T> {
    fn check(&self) {
        if cfg!(debug_assertions) && !self.is_checked.load(Relaxed) {
            self.value.validate().unwrap_or_else(|error| panic!("openraft's state is invalid: {error}"));
            self.is_checked.store(true, Relaxed);
        }
    }
}

impl<T: Validate> Deref for Valid<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.check();
        &self.value
    }
}

impl<T: Validate> DerefMut for Valid<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.check();
        *self.is_checked.get_mut() = false;
        &mut self.value
    }
}

impl<T: Clone> Clone for Valid<T> {
    fn clone(&self) -> Self {
        Self::new(self.value.clone())
    }
}

impl<T: Validate + PartialEq> PartialEq for Valid<T> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T: Validate + Eq> Eq for Valid<T> {}

impl<T: Debug> Debug for Valid<T> {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        self.value.fmt(formatter)
    }
}

impl<T: Display> Display for Valid<T> {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        self.value.fmt(formatter)
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[derive(Default)]
    struct Span {
        start: u32,
        end: u32,
        checks: Cell<u32>,
    }

    impl Validate for Span {
        fn validate(&self) -> Result<(), Box<dyn Error>> {
            self.checks.set(self.checks.get() + 1);
            less_equal!(self.start, self.end);
            Ok(())
        }
    }

    #[test]
    fn each_state_is_checked_once() {
        let mut span = Valid::new(Span::default());
        assert_eq!([span.checks.get(), span.checks.get()], [1, 1]);

        span.end = 5;
        assert_eq!([span.checks.get(), span.checks.get()], [2, 2]);
    }

    #[test]
    #[should_panic(expected = "self.start <= self.end is false for 5 and 0")]
    fn a_read_after_an_invalid_change_panics() {
        let mut span = Valid::new(Span::default());
        span.start = 5;
        std::hint::black_box(span.end);
    }

    #[test]
    #[should_panic(expected = "self.start <= self.end is false for 5 and 0")]
    fn a_change_that_would_hide_an_invalid_state_panics() {
        let mut span = Valid::new(Span::default());
        span.start = 5;
        span.end = 6;
    }
}
