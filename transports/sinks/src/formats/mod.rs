//! The bodies that receivers get. Each format escapes the text of users and devices in its own way.

mod alerts;
mod chat;
mod json;
mod lines;

pub(crate) use alerts::alerts;
pub(crate) use chat::chat;
pub(crate) use json::{json, topic};
pub(crate) use lines::lines;

#[cfg(test)]
mod tests;
