//! Every bound of the query engine, with its reason. The language has its own in `twin_query::limits`.

/// A page of an answer ends when its rows have so many bytes: JSON is several times as long.
pub const ANSWER_PAGE_BYTES: usize = 2 * 1024 * 1024;
/// Sites that a page of an export looks at where only ids with a prefix are wanted: two reads each.
pub const EXPORT_PAGE_SITES_MAX: usize = 64;
