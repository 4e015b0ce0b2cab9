//! The limits of the query language, each with its reason.

/// Longest query, in characters. This is Azure IoT Hub's limit.
pub const QUERY_CHARACTERS_MAX: usize = 8192;
/// Maximum nesting depth of parentheses and `NOT`. Bounds the parser's recursion. Real queries nest fewer than ten
/// levels.
pub const NESTING_MAX: usize = 64;
/// Maximum number of distinct fields in a query. Each is looked up once per twin. Azure's own tools use at most nine
/// fields in a query.
pub const FIELDS_MAX: usize = 64;
/// Maximum number of rows that a `TOP` clause may request.
pub const TOP_MAX: usize = 10_000;
/// Maximum number of groups in a result.
pub const GROUPS_MAX: usize = 10_000;
/// Maximum size of an unpaged result, and of one row of a page, both in memory and as JSON. Enough for ten thousand
/// groups or rows of over a kilobyte each. The running aggregates of a grouped query have the same limit.
pub const ANSWER_BYTES_MAX: usize = 16 * 1024 * 1024;
