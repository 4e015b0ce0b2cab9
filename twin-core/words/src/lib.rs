//! Localized user-facing texts. The console loads the same catalogues.
//!
//! A catalogue is a JSON object. Its keys are English sentences with `{placeholders}`, and its values are translated
//! sentences, or objects keyed by CLDR plural category. Keys that begin with `alarm.` or `format.` are ids instead of
//! sentences. The English catalogue has only these ids and the sentences with plural forms. English keys keep the code
//! readable, and a test detects missing and unused keys.
//!
//! The catalogues for languages other than English are machine-translated, and have not been reviewed.

mod language;
#[cfg(test)]
mod tests;

pub use language::Language;
