//! A member of a request in which null differs from absence.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A change of one setting. Its field needs `#[serde(default, skip_serializing_if = "Patch::is_keep")]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Patch<T> {
    /// The member is absent.
    #[default]
    Keep,
    /// The member has a value, or is null.
    Set(Option<T>),
}

impl<T> Patch<T> {
    pub const fn is_keep(&self) -> bool {
        matches!(self, Self::Keep)
    }

    /// The member's value; `None` if it is absent or null.
    pub const fn value(&self) -> Option<&T> {
        if let Self::Set(value) = self { value.as_ref() } else { None }
    }

    /// Converts a member that is present. `convert` gets `None` for null.
    pub fn map<U>(&self, convert: impl FnOnce(Option<&T>) -> U) -> Option<U> {
        (!self.is_keep()).then(|| convert(self.value()))
    }
}

impl<T> From<Option<T>> for Patch<T> {
    fn from(value: Option<T>) -> Self {
        value.map_or_default(|value| Self::Set(Some(value)))
    }
}

impl<T: Serialize> Serialize for Patch<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.value().serialize(serializer)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Patch<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Option::deserialize(deserializer).map(Self::Set)
    }
}
