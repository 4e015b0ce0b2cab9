//! Losses that a write does not name, and a caller's consent to them.
//!
//! **Invariant:** a write that loses something which it does not name changes nothing, unless its caller consents.

use std::fmt::Display;

use crate::refusal::{Refusal, RuleViolation};

/// What a write can lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossKind {
    /// A limit, an alarm, or an alarm's route to a person.
    Coverage,
    /// Recorded readings.
    Readings,
    /// A sink's undelivered items.
    Queues,
    /// The twins and gateways of a site.
    Devices,
}

impl LossKind {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::Coverage, Self::Readings, Self::Queues, Self::Devices];

    /// The code of the refusal.
    pub const fn code(self) -> &'static str {
        match self {
            Self::Coverage => "loses-coverage",
            Self::Readings => "loses-readings",
            Self::Queues => "loses-queues",
            Self::Devices => "loses-devices",
        }
    }

    /// The kind that a refusal's code names.
    pub fn of_code(code: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.code() == code)
    }

    /// The kind's name as a value of `discard`.
    pub fn name(self) -> &'static str {
        self.code().trim_start_matches("loses-")
    }

    /// The refusal of a write that would have this `effect`.
    pub fn refusal(self, effect: impl Display) -> Refusal {
        let message = format!("{effect}; to allow that, add the parameter discard={}", self.name());
        RuleViolation { code: self.code().to_owned(), pointer: String::new(), message, limit: None }.into()
    }
}

/// The losses that a caller accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Consent {
    kinds: [bool; LossKind::ALL.len()],
    /// Set if the write is a step of a plan that the node has checked as a whole, at this revision of the definitions.
    /// While that revision is current, the step is not checked alone.
    pub checked_at: Option<u64>,
}

impl Consent {
    /// Also accepts losses of this kind.
    #[must_use]
    pub const fn with(mut self, kind: LossKind) -> Self {
        self.kinds[kind as usize] = true;
        self
    }

    /// Whether losses of this kind are accepted.
    pub const fn allows(self, kind: LossKind) -> bool {
        self.kinds[kind as usize]
    }

    /// The value of the parameter `discard`; `None` if no loss is accepted.
    pub fn discard(self) -> Option<String> {
        let names: Vec<_> = LossKind::ALL.into_iter().filter(|kind| self.allows(*kind)).map(LossKind::name).collect();
        (!names.is_empty()).then(|| names.join(","))
    }
}
