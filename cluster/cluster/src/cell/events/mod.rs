//! Delivers committed events to three kinds of subscriber: observers, which receive the events of the whole cell, and
//! followers and watchers, which are only notified that one twin has changed. These followers are unrelated to Raft's.
//!
//! A reconnecting observer resumes from an in-memory ring, or from the stored rows of device events. Security events go
//! to a callback of the node.

pub mod arrival;
pub mod event_ring;
pub mod event_stream;
pub mod followers;
pub mod observers;
pub mod replay;
pub mod security;
mod wanted_reports;
mod watchers;

pub(crate) use event_ring::{EventId, StreamResetReason};
pub(crate) use followers::TwinFollower;
pub(crate) use observers::{ConnectedGateways, EventBroadcaster, EventSubscription};
pub(crate) use security::{OnSecurityEvent, SecurityEvent};
pub use wanted_reports::ReportSelection;
