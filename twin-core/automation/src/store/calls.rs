//! Stored responses to calls of a twin's behaviour on the box, for replay on retries. They are saved in the same row as
//! the behaviour's state.

use serde::{Deserialize, Serialize};
use twin_core::behaviour_call::CallResponse;
use twin_core::limits::IDEMPOTENCY_KEPT_MIN;
use twin_core::refusal::Refusal;

use crate::behaviour::{Call, KeptCall};
use crate::limits::STORE_KEPT_CALLS_BYTES_MAX;
use crate::time::SiteTime;

const KEPT_MS: u64 = IDEMPOTENCY_KEPT_MIN.as_millis() as u64;

/// The kept calls of one twin, oldest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct KeptCalls(Vec<Timed>);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
struct Timed {
    call: KeptCall,
    /// The expiry time. Not saved, because the box's clock restarts at a reboot. After loading, the retention period
    /// starts again at the next turn.
    #[serde(skip)]
    until: Option<SiteTime>,
}

impl KeptCalls {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn expire(&mut self, now: SiteTime) {
        self.0.retain_mut(|timed| now < *timed.until.get_or_insert(now.plus(KEPT_MS)));
    }

    /// See [`StoreTwin::recall`](super::StoreTwin::recall).
    pub(super) fn recall(&mut self, call: &Call, now: SiteTime) -> Result<Option<CallResponse>, Refusal> {
        let Some(key) = &call.key else { return Ok(None) };
        self.expire(now);
        if let Some(timed) = self.0.iter().find(|timed| timed.call.key == *key) {
            return timed.call.replay(call).map(Some);
        }
        if self.0.iter().map(|timed| timed.call.bytes()).sum::<usize>() < STORE_KEPT_CALLS_BYTES_MAX {
            return Ok(None);
        }
        Err(Refusal::KeysUsedUp {
            keys: self.0.len() as u64,
            of: format!("calls of this twin ({} KiB with their replies)", STORE_KEPT_CALLS_BYTES_MAX >> 10),
            retry_after_ms: self.0.first().and_then(|timed| timed.until).map_or(0, |until| until.since(now)),
        })
    }

    /// Stores a call's response if the call has an idempotency key, and either had an effect or is a retry. Returns
    /// whether the response was stored.
    pub(super) fn keep(&mut self, call: &Call, has_effect: bool, response: &CallResponse, now: SiteTime) -> bool {
        let Some((key, fingerprint)) = call.key_to_keep(has_effect) else { return false };
        self.0.push(Timed {
            call: KeptCall { key, fingerprint, response: response.clone() },
            until: Some(now.plus(KEPT_MS)),
        });
        true
    }
}
