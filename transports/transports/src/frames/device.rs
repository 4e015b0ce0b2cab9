//! Control frames about devices.

use serde::{Deserialize, Serialize};
use twin_core::ids::{GatewayName, TwinId};
use twin_core::numbers::{AttachmentNo, CallNo, OwnerOrder, Stay, Version};
use twin_core::op::Op;
use twin_core::payload::Payload;
use twin_core::record;
use twin_core::refusal::Refusal;

record! {
    /// Gateway to node: I serve these devices. Answered by [`AttachResults`] with the same request number.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Attach {
        /// Chosen by the gateway.
        pub request: u64,
        /// The items, at most [`crate::limits::ATTACH_ITEMS_MAX`].
        pub items: Vec<AttachItem>,
        /// Whether alarms wait for this attach: a share of the node's budgets is kept for them.
        pub urgent: bool = false,
        /// The frame uses an [`AttachQuota`]: its devices were attached in an earlier session, and have nothing to report.
        pub background: bool = false,
    }
}

record! {
    /// Gateway to node: asks for a turn to attach idle devices. The node grants the turn by returning the frame.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct AttachQuota {
        /// The number of devices, at most [`crate::limits::ATTACH_ITEMS_MAX`].
        pub devices: u32,
    }
}

record! {
    /// Node to gateway: `desired` of these devices has changed, so their attach must not wait for an [`AttachQuota`].
    #[derive(Clone, Debug, PartialEq)]
    pub struct AttachWanted {
        /// The devices, at most [`crate::limits::ATTACH_ITEMS_MAX`].
        pub twins: Vec<TwinId>,
    }
}

record! {
    /// A request to attach one device.
    #[derive(Clone, Debug, PartialEq)]
    pub struct AttachItem {
        /// The device.
        pub twin: TwinId,
        /// The stay to begin or to take up again.
        pub stay: Stay,
        /// The last attachment number the gateway saw for it; 0: none.
        pub saw: AttachmentNo,
        /// The `desired.$version` that the gateway knows; 0: nothing. The node sends what is newer.
        pub knows: Version,
    }
}

record! {
    /// The results of an attach request, from node to gateway.
    #[derive(Clone, Debug, PartialEq)]
    pub struct AttachResults {
        /// The request answered.
        pub request: u64,
        /// The results, in the order of the items.
        pub results: Vec<Result<AttachmentNo, Refusal>>,
        /// For each device that was taken from another gateway: the item's index, and the age of the twin's latest reading in milliseconds.
        pub reading_ages: Vec<(u32, u64)> = Vec::new(),
    }
}

record! {
    /// Node to gateway: these devices are other gateways'. Sent to the gateway that loses one, at once, and after the answer to an attach
    /// that does not get one. Earlier releases skip it, and learn of a loss from the refusal of their next message.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Roamed {
        /// The items, at most [`crate::limits::ATTACH_ITEMS_MAX`].
        pub items: Vec<RoamedTwin>,
    }
}

record! {
    /// A device that another gateway of the site serves.
    #[derive(Clone, Debug, PartialEq)]
    pub struct RoamedTwin {
        /// The device.
        pub twin: TwinId,
        /// The latest attachment.
        pub last: AttachmentNo,
        /// The gateway that now holds the device.
        pub gateway: GatewayName,
    }
}

record! {
    /// Gateway to node: I no longer serve these. Answered by [`DetachResults`].
    #[derive(Clone, Debug, PartialEq)]
    pub struct Detach {
        /// Chosen by the gateway.
        pub request: u64,
        /// Device and the stay to end. At most [`crate::limits::ATTACH_ITEMS_MAX`].
        pub items: Vec<(TwinId, Stay)>,
    }
}

record! {
    /// The results of a detach request, from node to gateway.
    #[derive(Clone, Debug, PartialEq)]
    pub struct DetachResults {
        /// The request answered.
        pub request: u64,
        /// The results, in the order of the items.
        pub results: Vec<Result<(), Refusal>>,
    }
}

record! {
    /// Node to gateway: `desired` of a device changed. Applied only if `from` is what the gateway knows or `snapshot` is set;
    /// refused if `owner` is lower than one seen before. Confirmed by [`DesiredReceived`].
    #[derive(Clone, Debug, PartialEq)]
    pub struct Desired {
        /// The device.
        pub twin: TwinId,
        /// The rank of the twin's owner that sent this frame.
        pub owner: OwnerOrder,
        /// The version that the gateway must already have.
        pub from: Version,
        /// The version that the gateway has afterwards.
        pub to: Version,
        /// `ops` replace everything known.
        pub snapshot: bool,
        /// The changes.
        pub ops: Vec<Op>,
    }
}

record! {
    /// Node to gateway: as many [`Desired`] at once, each as if it had come by itself, in this order. Sent only to a gateway whose
    /// hello says that it takes them.
    #[derive(Clone, Debug, PartialEq)]
    pub struct DesiredMany {
        /// The items, at most [`crate::limits::DESIRED_ITEMS_MAX`].
        pub items: Vec<Desired>,
    }
}

record! {
    /// Gateway to node: these are in the application's hands ("delivered").
    #[derive(Clone, Debug, PartialEq)]
    pub struct DesiredReceived {
        /// The items, at most [`crate::limits::ATTACH_ITEMS_MAX`].
        pub items: Vec<(TwinId, Version)>,
    }
}

record! {
    /// Node to gateway: call a method of a device. Sent at most once, and not always in the order of the numbers. The gateway
    /// ignores a number that it has seen; an older gateway ignores all below the highest.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Call {
        /// The device.
        pub twin: TwinId,
        /// The rank of the twin's owner that sent this frame.
        pub owner: OwnerOrder,
        /// Committed number of the call.
        pub call: CallNo,
        /// Method name.
        pub method: String,
        /// Payload.
        pub payload: Payload,
        /// How long the caller waits.
        pub timeout_ms: u64,
    }
}

record! {
    /// Gateway to node: what came of a call.
    #[derive(Clone, Debug, PartialEq)]
    pub struct CallResult {
        /// The device.
        pub twin: TwinId,
        /// The call answered.
        pub call: CallNo,
        /// The outcome of the call.
        pub outcome: CallOutcome,
    }
}

/// The outcome of a method call on the gateway.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum CallOutcome {
    /// The handler answered.
    Answered {
        /// Application status, mostly HTTP-like: 200 is good. Azure's SDKs have any signed number of 32 bits.
        status: i32,
        /// Payload.
        payload: Payload,
    },
    /// No handler of that name.
    NoSuchMethod,
    /// The device is not attached here (any more).
    NotHere,
}
