//! The results of uploading a change's list.

use serde::{Deserialize, Serialize};

use super::{Change, ChangeWaveSize};

/// The result of uploading a twin list.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChangeListed {
    pub change: Change,
    /// Number of refused lines.
    pub refused: u64,
    /// The first 100 refused lines.
    pub faults: Vec<ListFault>,
}

/// A refused line, which changes no twin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = ChangeListFault))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct ListFault {
    /// The line number, starting at 1.
    pub line: u64,
    /// The twin that the line names; null if it names none.
    pub device_id: Option<String>,
    /// `twin-not-found`, `listed-twice`, `text-for-number`, or another error code.
    pub code: String,
    /// Human-readable explanation.
    pub detail: String,
}

/// The result of parsing a list file.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ListReport {
    /// Errors and ambiguities in the file or its columns. If there are any, the whole list is refused.
    pub problems: Vec<ListProblem>,
    /// Number of refused lines, which change no twin.
    pub refused: u64,
    /// The first 100 refused lines.
    pub faults: Vec<ListProblem>,
    /// How each column was interpreted; empty if there are problems.
    #[cfg_attr(feature = "openapi", schema(inline))]
    pub columns: Vec<ListColumn>,
    /// True if a line refers to content, such as a firmware image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub names_content: Option<bool>,
}

/// The reason why a list or a line is refused.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ListProblem {
    /// An error code, such as `type-conflict`, `decimal-mark`, `unclosed-quote` or `twin-not-found`.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub code: String,
    /// The line of a CSV file or the row of a sheet, starting at 1.
    pub line: Option<u64>,
    /// The column's header.
    pub column: Option<String>,
    pub device_id: Option<String>,
    pub detail: String,
    /// Query parameters, any one of which would resolve the problem.
    #[cfg_attr(feature = "openapi", schema(inline))]
    pub options: Vec<ListOption>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListOption {
    pub name: String,
    pub value: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ListColumn {
    pub header: String,
    /// The column's role: `id`, `site`, `key`, `value` or `ignored`.
    pub role: String,
    /// The property that the column refers to, such as `desired.price`.
    pub property: Option<String>,
    /// How the column's cells are parsed: `text`, `number`, `decimal-point`, `decimal-comma`, `boolean`, `day-first` or
    /// `month-first`.
    pub r#type: Option<String>,
    /// How the column's type was determined: by an `option`, from the `twins`' current values, or from the file's
    /// `cells`. `none` if no line that has a value finds a twin.
    pub type_from: Option<String>,
}

/// The result of uploading a list file.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChangeListFileOutcome {
    pub change: Change,
    /// The size of each wave, based on the twins that the list selects now.
    pub waves: Vec<ChangeWaveSize>,
    #[serde(flatten)]
    pub report: ListReport,
}
