//! Deliberate bugs, by which the load tests' audit shows that it finds bugs. They exist with the feature `planted-bugs` only.

/// A deliberate bug. Without the feature `planted-bugs` there is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlantedBug {
    /// Answers from memory, and writes behind.
    #[cfg(feature = "planted-bugs")]
    AckBeforeCommit,
    /// Answers reads without asking the others whether this node still leads.
    #[cfg(feature = "planted-bugs")]
    ReadWithoutProof,
}

impl PlantedBug {
    /// Are changes acknowledged before they are committed?
    pub(super) const fn acks_early(self) -> bool {
        match self {
            #[cfg(feature = "planted-bugs")]
            Self::AckBeforeCommit => true,
            #[cfg(feature = "planted-bugs")]
            Self::ReadWithoutProof => false,
        }
    }

    /// Are reads answered without the proof of the lead?
    pub(super) const fn skips_proof(self) -> bool {
        match self {
            #[cfg(feature = "planted-bugs")]
            Self::AckBeforeCommit => false,
            #[cfg(feature = "planted-bugs")]
            Self::ReadWithoutProof => true,
        }
    }
}
