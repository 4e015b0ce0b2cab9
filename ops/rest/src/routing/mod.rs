//! Routes a request to its handler: finds its route, authorises the caller, and selects the cell and node that serve
//! it.

pub(crate) mod access;
pub(crate) mod auth;
pub(crate) mod authentication;
pub(crate) mod caller;
pub(crate) mod console_session;
pub(crate) mod dispatch;
pub(crate) mod forward;
pub(crate) mod guard;
pub(crate) mod of_cell;
pub(crate) mod request_log;
pub(crate) mod site_streams;
pub(crate) mod site_tokens;
pub(crate) mod table;
