//! Deliberate bugs, which prove that the load tests' audit can find bugs. An optimised build includes them only with
//! the Cargo feature `planted-bugs`. Unoptimised builds always include them, so that the demo and the tests share one
//! build.

/// A deliberate bug. In a plain release build, this enum has no variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlantedBug {
    /// Acknowledges a change before it is written.
    #[cfg(any(debug_assertions, feature = "planted-bugs"))]
    AckBeforeCommit,
    /// Answers reads without a ReadIndex round.
    #[cfg(any(debug_assertions, feature = "planted-bugs"))]
    ReadWithoutProof,
}

impl PlantedBug {
    /// Whether changes are acknowledged before they are committed.
    pub(super) const fn acks_early(self) -> bool {
        match self {
            #[cfg(any(debug_assertions, feature = "planted-bugs"))]
            Self::AckBeforeCommit => true,
            #[cfg(any(debug_assertions, feature = "planted-bugs"))]
            Self::ReadWithoutProof => false,
        }
    }

    /// Whether reads are answered without confirming leadership.
    pub(super) const fn skips_proof(self) -> bool {
        match self {
            #[cfg(any(debug_assertions, feature = "planted-bugs"))]
            Self::AckBeforeCommit => false,
            #[cfg(any(debug_assertions, feature = "planted-bugs"))]
            Self::ReadWithoutProof => true,
        }
    }
}
