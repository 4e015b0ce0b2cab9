//! A behaviour's invocation of a method on its own device, and the outcome, which causes a later turn.

use serde::{Deserialize, Serialize};
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_core::value::Value;

use super::cause::Reach;
use crate::limits::MAIL_PAYLOAD_BYTES_MAX;

/// A device method to invoke after the requesting turn commits.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Invocation {
    /// The method's name.
    pub name: String,
    /// The payload.
    pub payload: Value,
    /// How long the device has to respond, in milliseconds.
    pub timeout_ms: u64,
    /// The hop count and descendant budget for the turn that the invocation's outcome causes.
    pub(crate) reach: Reach,
}

record! {
    /// The outcome of an [`Invocation`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct MethodOutcome {
        pub(crate) name: String,
        pub(crate) status: Option<i32>,
        /// The response's payload as JSON text. `None` if the device did not respond, or the payload was too large.
        pub(crate) payload: Option<String>,
        /// The refusal's code, if the invocation failed.
        pub(crate) error: Option<String>,
        pub(crate) reach: Reach,
    }
}

/// A device's answer to an [`Invocation`].
#[derive(Debug)]
pub struct MethodReply {
    /// The device's status code.
    pub status: i32,
    /// The payload as JSON text.
    pub payload: String,
}

impl Invocation {
    /// Builds the outcome from the device's answer, or from the refusal that explains why the device did not answer.
    pub fn outcome(&self, answer: Result<MethodReply, Refusal>) -> MethodOutcome {
        let error = answer.as_ref().err().map(|refusal| refusal.code().to_owned());
        let (status, payload) = answer.ok().map(|reply| (reply.status, reply.payload)).unzip();
        let payload = payload.filter(|payload| payload.len() <= MAIL_PAYLOAD_BYTES_MAX);
        MethodOutcome { name: self.name.clone(), status, payload, error, reach: self.reach }
    }
}
