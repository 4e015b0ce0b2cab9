//! AWS IoT's shadows, jobs and custom topics. A thing is a twin, and its classic shadow is `desired` and `reported`.
//! Named shadows and the job are reserved members of these sections: see [`twin_core::aws`].
//!
//! An AWS client is not tied to one twin. It authenticates with a certificate, which may cover several things, and
//! chooses its own client id. So it has its own kind of session (`session.rs`), which checks for each request that the
//! certificate may access the thing.
//!
//! Notifications are derived from the twins' current state (`listening.rs`): whenever a twin changes, it is read and
//! compared with the state that was last sent. So clients also see changes by gateways, the REST API and Azure devices,
//! and no messages are queued. After reconnecting, a client is sent the outstanding deltas, whether it subscribes again
//! or resumes its session (`persistent_session.rs`).

mod attachment;
mod body;
mod client;
mod custom_topics;
mod difference;
mod job_requests;
mod jobs;
mod listening;
mod notifications;
mod own_topics;
mod persistent_session;
mod problem;
mod publish;
mod request;
mod session;
mod shadow_requests;
mod thing;
mod topic;

pub(crate) use client::{AwsClient, is_client, sign_in};
pub(crate) use persistent_session::sweep;
