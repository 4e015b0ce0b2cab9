//! Reads a list's items as raw JSON, so that `--json` preserves members that this release does not know.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::client::SuccessResponse;
use crate::failure::CommandError;
use crate::output;

/// Reads the items of the array in the response's field `member`.
pub(super) fn read<'a>(response: &'a SuccessResponse, member: &str) -> Result<Vec<&'a RawValue>, CommandError> {
    let invalid = |error: serde_json::Error| response.not_understood(error.to_string());
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(&response.body).map_err(invalid)?;
    let items = members.get(member).ok_or_else(|| response.not_understood(format!("missing field `{member}`")))?;
    serde_json::from_str(items.get()).map_err(invalid)
}

/// Prints one line per item of the array in the response's field `member`.
pub(super) fn print(response: &SuccessResponse, member: &str) -> Result<(), CommandError> {
    read(response, member)?.iter().try_for_each(|item| output::line(item.get()))
}
