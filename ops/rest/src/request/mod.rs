//! Helpers that all routes share for parsing requests and writing responses. Each parser refuses input that it does not
//! recognise.

pub(crate) mod availability;
pub(crate) mod body;
pub(crate) mod call_body;
pub(crate) mod conditional;
pub(crate) mod consent;
pub(crate) mod departure;
pub(crate) mod document;
pub(crate) mod idempotency;
pub(crate) mod ops_json;
pub(crate) mod problem;
pub(crate) mod query;
pub(crate) mod segments;
pub(crate) mod stale;
pub(crate) mod typed;
