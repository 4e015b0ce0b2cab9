//! Control frames about devices.

use serde::{Deserialize, Serialize};
use twin_core::ids::{GatewayName, TwinId};
use twin_core::numbers::{AttachmentNo, CallNo, OwnerOrder, Stay, Version};
use twin_core::op::Op;
use twin_core::payload::Payload;
use twin_core::record;
use twin_core::refusal::Refusal;

record! {
    /// Gateway to node: attach these devices. Answered by [`AttachResults`] with the same request number.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Attach {
        /// Request number, chosen by the gateway.
        pub request: u64,
        /// The items, at most [`crate::limits::ATTACH_ITEMS_MAX`].
        pub items: Vec<AttachItem>,
        /// Whether alarms are waiting for this attach. If so, the request may use the share of the node's budgets that
        /// is reserved for alarms.
        pub urgent: bool = false,
        /// Whether the request uses an [`AttachQuota`], which is meant for idle devices: devices that were attached in
        /// an earlier session and have nothing to report.
        pub background: bool = false,
    }
}

record! {
    /// Gateway to node: asks for permission to attach a number of idle devices. The node grants the permission by
    /// echoing the frame.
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
        /// The `Stay` (the gateway's period of serving the device) to begin or resume.
        pub stay: Stay,
        /// The device's latest attachment number known to the gateway; 0 if the gateway knows none.
        pub saw: AttachmentNo,
        /// The `desired.$version` that the gateway has; 0 if none. The node sends any newer changes.
        pub knows: Version,
    }
}

record! {
    /// The results of an attach request, from node to gateway.
    #[derive(Clone, Debug, PartialEq)]
    pub struct AttachResults {
        /// The number of the request that this frame answers.
        pub request: u64,
        /// The results, in the order of the items.
        pub results: Vec<Result<AttachmentNo, Refusal>>,
        /// For each device that was taken from another gateway: the item's index, and the age of the twin's latest
        /// reading in milliseconds.
        pub reading_ages: Vec<(u32, u64)> = Vec::new(),
    }
}

record! {
    /// Node to gateway: these devices are now served by other gateways. Sent immediately when another gateway takes
    /// over a device, and after the response to an attach that failed because another gateway serves the device.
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
        /// The device's latest attachment number.
        pub last: AttachmentNo,
        /// The gateway that now holds the device.
        pub gateway: GatewayName,
    }
}

record! {
    /// Gateway to node: detach these devices. Answered by [`DetachResults`].
    #[derive(Clone, Debug, PartialEq)]
    pub struct Detach {
        /// Request number, chosen by the gateway.
        pub request: u64,
        /// The devices, each with the `Stay` to end. At most [`crate::limits::ATTACH_ITEMS_MAX`].
        pub items: Vec<(TwinId, Stay)>,
    }
}

record! {
    /// The results of a detach request, from node to gateway.
    #[derive(Clone, Debug, PartialEq)]
    pub struct DetachResults {
        /// The number of the request that this frame answers.
        pub request: u64,
        /// The results, in the order of the items.
        pub results: Vec<Result<(), Refusal>>,
    }
}

record! {
    /// An item of [`DesiredMany`]: a change of a device's `desired`. The gateway applies the change only if it has
    /// version `from`, or `snapshot` is set. It refuses the change if it has already seen a higher `owner`. Confirmed
    /// by [`DesiredReceived`].
    #[derive(Clone, Debug, PartialEq)]
    pub struct Desired {
        /// The device.
        pub twin: TwinId,
        /// The site epoch, lineage and term of the leader that sent this change, by which the gateway detects a stale
        /// leader.
        pub owner: OwnerOrder,
        /// The version that the gateway must already have.
        pub from: Version,
        /// The version that the gateway has afterwards.
        pub to: Version,
        /// Whether `ops` replace the gateway's whole copy of `desired`.
        pub snapshot: bool,
        /// The changes.
        pub ops: Vec<Op>,
    }
}

record! {
    /// Node to gateway: changes of `desired`, to be handled in order.
    #[derive(Clone, Debug, PartialEq)]
    pub struct DesiredMany {
        /// The items, at most [`crate::limits::DESIRED_ITEMS_MAX`].
        pub items: Vec<Desired>,
    }
}

record! {
    /// Gateway to node: the application has received these versions of `desired`, so they count as delivered.
    #[derive(Clone, Debug, PartialEq)]
    pub struct DesiredReceived {
        /// The items, at most [`crate::limits::ATTACH_ITEMS_MAX`].
        pub items: Vec<(TwinId, Version)>,
    }
}

record! {
    /// Node to gateway: call a method of a device. Sent at most once, and not always in the order of the call numbers.
    /// The gateway ignores a call whose number it has already seen.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Call {
        /// The device.
        pub twin: TwinId,
        /// The site epoch, lineage and term of the leader that sent this frame, by which the gateway detects a stale
        /// leader.
        pub owner: OwnerOrder,
        /// The call's number, which the node has committed.
        pub call: CallNo,
        /// Method name.
        pub method: String,
        /// Payload.
        pub payload: Payload,
        /// How long the caller waits for the result, in milliseconds.
        pub timeout_ms: u64,
    }
}

record! {
    /// Gateway to node: the result of a method call.
    #[derive(Clone, Debug, PartialEq)]
    pub struct CallResult {
        /// The device.
        pub twin: TwinId,
        /// The number of the call that this frame answers.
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
        /// Application status, usually like HTTP's, where 200 is success. Azure's SDKs allow any signed 32-bit number.
        status: i32,
        /// Payload.
        payload: Payload,
    },
    /// The device has no handler for this method.
    NoSuchMethod,
    /// The device is not, or no longer, attached to this gateway.
    NotHere,
}
