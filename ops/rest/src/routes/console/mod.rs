//! The console: its files, sign-in codes and sessions.

pub(crate) mod codes;
pub(crate) mod files;
pub(crate) mod sessions;
