//! Idempotency keys for one run of `twinctl twin apply`, by which the node recognises retried items.

use std::fmt;
use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::num::NonZeroU64;
use std::str::FromStr;

/// Identifies one application of a file, including its resumptions. Formatted as a name, a colon and a position in the
/// file: a line number, or a byte position if items do not have their own lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ApplyRunId {
    name: u64,
    /// The position in the original file at which the current input starts.
    first: NonZeroU64,
}

impl ApplyRunId {
    /// Starts a run whose keys differ from those of any other run, even over the same file.
    pub(super) fn begin() -> Self {
        // `RandomState` is seeded from the operating system's random source.
        Self { name: RandomState::new().build_hasher().finish(), first: NonZeroU64::MIN }
    }

    /// The idempotency key of the item at this position in the current input, counted from 1.
    pub(super) fn key_of(self, place: u64) -> String {
        format!("twinctl-{}", self.from(place))
    }

    /// Returns the run id with which to resume at position `place` of the current input.
    pub(super) fn from(self, place: u64) -> Self {
        Self { first: self.first.saturating_add(place.saturating_sub(1)), ..self }
    }
}

impl fmt::Display for ApplyRunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}:{}", self.name, self.first)
    }
}

impl FromStr for ApplyRunId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        text.split_once(':')
            .filter(|(name, _)| name.len() == 16)
            .and_then(|(name, first)| {
                Some(Self { name: u64::from_str_radix(name, 16).ok()?, first: first.parse().ok()? })
            })
            .ok_or_else(|| {
                "expected a run id as printed by `twinctl twin apply`: 16 hexadecimal digits, a colon and a number"
                    .to_owned()
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resumed_run_keeps_its_keys_and_new_run_does_not() {
        let run = ApplyRunId::begin();
        let on: ApplyRunId = run.from(4).to_string().parse().unwrap();
        assert_eq!([on.key_of(1), on.key_of(9)], [run.key_of(4), run.key_of(12)]);
        assert_eq!(on.from(3), run.from(6));
        assert_ne!(ApplyRunId::begin().key_of(4), run.key_of(4));
        // The node's limit on the length of a key.
        assert!(run.from(u64::MAX).key_of(u64::MAX).len() <= 64);
        for wrong in ["", "1:1", "0123456789abcdef", "0123456789abcdef:0", "0123456789abcdeg:1", "0123456789abcdef:1:1"]
        {
            assert!(wrong.parse::<ApplyRunId>().is_err(), "{wrong}");
        }
    }
}
