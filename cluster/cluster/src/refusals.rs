//! Refusals that many parts give.

use twin_consensus::WriteGuard;
use twin_core::refusal::Refusal;

/// A row that can't be read: said loudly, as only an operator can help.
pub fn unreadable(what: impl std::fmt::Display, error: impl std::fmt::Display) -> Refusal {
    tracing::error!(%what, %error, "failed to read stored row");
    Refusal::Unavailable { message: format!("stored state of {what} cannot be read: {error}"), retry_after_ms: 10_000 }
}

/// Passes on `found`, a result based on rows that are about to be written. **Invariant:** a refusal leaves only once it is proven that they
/// were the newest: a leader that is cut off would refuse by what others have changed since.
pub(crate) async fn newest<T, E: From<Refusal>>(writing: &WriteGuard<'_>, found: Result<T, E>) -> Result<T, E> {
    if found.is_err() {
        writing.confirm().await?;
    }
    found
}
