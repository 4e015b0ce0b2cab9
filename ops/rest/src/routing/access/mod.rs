//! The only way from a handler to the cluster, limited to the site of the request's token if that has one.
//!
//! **Invariant:** whatever a handler asks for, a site's token reaches that site only. The handles that reach all sites are private to routing.
//! `cluster_access` applies the limit to commands and reads, `automation` to alarms, reminders and series, `event_stream` to events,
//! and `summaries` to the summary of sites.

mod automation;
mod cluster_access;
mod content_transfers;
mod event_stream;
mod summaries;

pub(crate) use cluster_access::ClusterAccess;
pub(crate) use event_stream::reset_event;
pub(crate) use summaries::{SiteSummaries, summarize};
