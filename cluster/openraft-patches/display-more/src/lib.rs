//! A lightweight replacement for the crate with which openraft formats options, results and lists in its log messages.
//!
//! The published crate also formats timestamps, for which it depends on a time zone database and its code generator.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};

/// Items of a list that are written where no other number is given.
const ITEMS_MAX: usize = 5;

/// Writes an option as its value, or as `None`.
pub trait DisplayOptionExt {
    /// Returns a value that formats the option.
    fn display(&self) -> impl Display;
}

impl<T: Display> DisplayOptionExt for Option<T> {
    fn display(&self) -> impl Display {
        fmt::from_fn(move |f| match self {
            Some(value) => value.fmt(f),
            None => f.write_str("None"),
        })
    }
}

/// Writes a result as `Ok(value)` or `Err(error)`.
pub trait DisplayResultExt {
    /// Returns a value that formats the result.
    fn display(&self) -> impl Display;
}

impl<T: Display, E: Display> DisplayResultExt for Result<T, E> {
    fn display(&self) -> impl Display {
        fmt::from_fn(move |f| match self {
            Ok(value) => write!(f, "Ok({value})"),
            Err(error) => write!(f, "Err({error})"),
        })
    }
}

/// Writes a slice as `[1,2,3,4,..,9]`.
pub trait DisplaySliceExt {
    /// Returns a value that formats up to five items of the slice.
    fn display(&self) -> impl Display {
        self.display_n(ITEMS_MAX)
    }

    /// Returns a value that formats up to `items_max` items of the slice.
    fn display_n(&self, items_max: usize) -> impl Display;
}

impl<T: Display> DisplaySliceExt for [T] {
    fn display_n(&self, items_max: usize) -> impl Display {
        fmt::from_fn(move |f| write_list(f, self.iter(), items_max))
    }
}

/// Writes a set as `[1,2,3,4,..,9]`.
pub trait DisplayBTreeSetExt {
    /// Returns a value that formats up to five items of the set.
    fn display(&self) -> impl Display;
}

impl<T: Display> DisplayBTreeSetExt for BTreeSet<T> {
    fn display(&self) -> impl Display {
        fmt::from_fn(|f| write_list(f, self.iter(), ITEMS_MAX))
    }
}

/// The first items and the last, with `..` for what is left out.
fn write_list<T: Display>(
    f: &mut Formatter<'_>,
    items: impl ExactSizeIterator<Item = T>,
    items_max: usize,
) -> fmt::Result {
    let count = items.len();
    let first = if count > items_max { items_max.saturating_sub(1) } else { count };
    f.write_str("[")?;
    let mut comma = "";
    for (at, item) in items.enumerate() {
        if at < first || at + 1 == count {
            write!(f, "{comma}{item}")?;
        } else if at == first {
            write!(f, "{comma}..")?;
        }
        comma = ",";
    }
    f.write_str("]")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_and_results_are_written_by_what_they_hold() {
        assert_eq!(DisplayOptionExt::display(&Some(3)).to_string(), "3");
        assert_eq!(DisplayOptionExt::display(&None::<u8>).to_string(), "None");
        assert_eq!(DisplayResultExt::display(&Ok::<_, &str>(3)).to_string(), "Ok(3)");
        assert_eq!(DisplayResultExt::display(&Err::<u8, _>("late")).to_string(), "Err(late)");
    }

    #[test]
    fn long_lists_are_written_by_their_ends() {
        let written = |items: &[u8]| DisplaySliceExt::display(items).to_string();
        assert_eq!(written(&[]), "[]");
        assert_eq!(written(&[1, 2, 3, 4, 5]), "[1,2,3,4,5]");
        assert_eq!(written(&[1, 2, 3, 4, 5, 6]), "[1,2,3,4,..,6]");
        let items = [1, 2, 3, 4];
        assert_eq!([0, 1, 2].map(|n| items.display_n(n).to_string()), ["[..,4]", "[..,4]", "[1,..,4]"]);
        assert_eq!(items.iter().collect::<BTreeSet<_>>().display().to_string(), "[1,2,3,4]");
    }
}
