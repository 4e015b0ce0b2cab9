//! A call of a twin's behaviour as a gateway sends it, and the response to any such call.

use serde::{Deserialize, Serialize};

use crate::ids::{DefinitionName, IdempotencyKey, TwinId};
use crate::record;

/// The name of the node's feature that answers a [`GatewayCall`] with a [`CallResponse`], both in MessagePack.
pub const FEATURE_NAME: &str = "Calls";

record! {
    /// A gateway's call.
    #[derive(Clone, Debug)]
    pub struct GatewayCall {
        /// The twin.
        pub twin: TwinId,
        /// The call's name.
        pub name: DefinitionName,
        /// The payload as JSON text.
        pub payload: String,
        /// The same in each attempt.
        pub key: IdempotencyKey,
        /// An earlier attempt may still be on its way.
        pub is_retry: bool,
    }
}

/// The end of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallResponse {
    /// The code's reply as JSON text. Its turn is committed.
    Reply(String),
    /// The code has refused the call. Nothing has changed.
    Refused {
        /// The code's own name for the error.
        code: String,
        /// The code's explanation.
        message: String,
    },
    /// The turn has failed with this error, and has had no effect but the alarm.
    Failed(String),
    /// The twin has no behaviour that takes the call, for this reason.
    NotCallable(String),
    /// The call has not ended in time, and may still take effect.
    TimedOut,
}
