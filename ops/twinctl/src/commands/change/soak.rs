//! The default soak time of `twinctl change start`.

use twin_core::content::names_in_value;

use super::list::ListFile;
use crate::cli::ChangeStartArgs;
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::CHANGE_SOAK_DEFAULT_S;

/// Returns the soak time, in seconds, for a change with several waves and no `--soak`. Returns `None` if the change
/// references no content, or its settle time is zero.
pub(super) fn default_seconds(
    client: &Client,
    start: &ChangeStartArgs,
    desired: Option<&str>,
    list: Option<&ListFile<'_>>,
) -> Result<Option<u64>, CommandError> {
    let seconds = start.settle.unwrap_or(u64::MAX).min(CHANGE_SOAK_DEFAULT_S);
    let desired = desired.and_then(|desired| twin_core::json::parse(desired.as_bytes(), "--desired").ok());
    let names_content = match list {
        Some(list) => list.names_content(client)?,
        None => desired.is_some_and(|desired| !names_in_value(&desired).is_empty()),
    };
    Ok((names_content && seconds > 0).then_some(seconds))
}
