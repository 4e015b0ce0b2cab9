//! AWS IoT's shadows, jobs and custom topics. A thing is a twin, and its classic shadow is `desired` and `reported`. Named shadows and the
//! job are reserved members of these sections: see [`twin_core::aws`].
//!
//! A client is no device. It signs in with a certificate, which may stand for several things, and its client id is its own affair. So it
//! has a session of its own kind (`session.rs`), which asks at each request whether the certificate may touch the thing.
//!
//! What it is sent of changes comes from the twins as they are (`listening.rs`): each time that one has changed it is read, and compared to
//! what was sent last. So changes of gateways, REST and Azure's devices are heard as well, nothing waits in a queue, and a client that comes
//! again after a break is sent what still differs, whether it subscribes again or goes on with its session (`kept.rs`).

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
