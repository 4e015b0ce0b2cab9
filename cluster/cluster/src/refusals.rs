//! Helpers for refusals, shared by many modules.

use twin_consensus::WriteGuard;
use twin_core::refusal::Refusal;

/// The refusal for an unreadable row. Also logs an error, since only an operator can fix it.
pub fn unreadable(what: impl std::fmt::Display, error: impl std::fmt::Display) -> Refusal {
    tracing::error!(%what, %error, "failed to read stored row");
    Refusal::Unavailable { message: format!("stored state of {what} cannot be read: {error}"), retry_after_ms: 10_000 }
}

/// The refusal for a failure of the random number generator.
pub(crate) fn no_entropy<E>(_: E) -> Refusal {
    Refusal::Unavailable { message: "the system random number generator failed".to_owned(), retry_after_ms: 1000 }
}

/// Returns `found`, a result computed from rows that the caller is about to write. If `found` is an error, first
/// confirms that this node is still the leader.
///
/// **Invariant:** an error is returned only after the leadership is confirmed. A partitioned leader would otherwise
/// refuse a request because of rows that another leader has changed since.
pub(crate) async fn newest<T, E: From<Refusal>>(writing: &WriteGuard<'_>, found: Result<T, E>) -> Result<T, E> {
    if found.is_err() {
        writing.confirm().await?;
    }
    found
}
