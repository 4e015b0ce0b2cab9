//! Every bound of the language, with its reason.

/// Longest question, in characters. Azure IoT Hub's bound.
pub const QUESTION_CHARACTERS_MAX: usize = 8192;
/// Deepest nesting of brackets and of `NOT`: it bounds the stack. Nobody writes ten.
pub const NESTING_MAX: usize = 64;
/// Most different fields in a question. Each is looked for once in each twin; the widest question of Azure's own tools has nine.
pub const FIELDS_MAX: usize = 64;
/// Largest `TOP`.
pub const TOP_MAX: usize = 10_000;
/// Most groups of an answer.
pub const GROUPS_MAX: usize = 10_000;
/// Largest answer that comes whole, and largest row of a page, in memory and as JSON: ten thousand groups or rows of a kilobyte and more. The
/// running aggregates of a grouped query have the same bound.
pub const ANSWER_BYTES_MAX: usize = 16 * 1024 * 1024;
