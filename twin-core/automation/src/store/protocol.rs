//! The requests that a box sends to its cell. Every request may be retried, but [`BoxRequest::Deletions`] returns each
//! deletion only once.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use twin_core::alarm::Severity;
use twin_core::ids::{DefinitionName, GatewayName, TokenName, TwinId};
use twin_core::limits::NESTING_MAX;
use twin_core::numbers::Version;
use twin_core::numbers::WallTime;
use twin_core::path::Path;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_core::value::Value;

use super::{Edit, EditPolicy, Verdict};
use crate::limits::{FORMER_READINGS_MAX, REQUEST_EDITS_MAX, SYNC_TWINS_MAX};
use crate::request::encode;

/// The name of the node's feature that answers a [`BoxRequest`].
pub const FEATURE_NAME: &str = "Automation";

twin_core::requests! {
    /// A request of a box.
    #[derive(Clone, Debug, Serialize, Deserialize)]
    pub enum BoxRequest -> BoxResponse, mod box_request {
        /// Requests the site's terms and the assignments of `twins`. `known` lists the revisions of the definitions
        /// that the box already has.
        Sync { twins: Vec<TwinId>, known: Vec<u64> } -> SyncResponse { Sync(response) => response },
        /// Submits edits, at most one for each twin.
        Edits(Vec<(TwinId, Edit)>) -> Vec<Option<Verdict>> { Edits(verdicts) => verdicts },
        /// Requests the code of a twin's behaviour at `revision`, starting at `offset`.
        Code { twin: TwinId, revision: u64, offset: u64 }
            -> (Bytes, bool) { Code { part, is_last } => (part, is_last) },
        /// Asks which gateway serves a twin of the site.
        ServedBy(TwinId) -> Option<GatewayName> { ServedBy(gateway) => gateway },
        /// Drains the ids of the twins that were deleted while this session served them.
        Deletions -> (Option<Vec<TwinId>>, u64) { Deletions { deleted, creations } => (deleted, creations) },
        /// Asks whether the site has these twins.
        Presence(Vec<TwinId>) -> Vec<(TwinId, TwinPresence)> { Presence(found) => found },
        /// Asks which of these twins report values that a rule or a series reads.
        Monitored(Vec<TwinId>) -> Vec<Option<bool>> { Monitored(answers) => answers },
        /// Long-polls for up to [`WATCH_MS`](crate::limits::WATCH_MS), until the revisions of the definitions that
        /// concern boxes differ from the given ones.
        Watch(Vec<u64>) -> Vec<u64> { Watch(revisions) => revisions },
        /// Asks which values of these twins a rule or a series reads.
        MonitoredValues(Vec<TwinId>) -> (Vec<MonitoredValues>, Vec<Option<usize>>) {
            MonitoredValues { distinct, indexes } => (distinct, indexes),
        },
        /// Submits reports of a twin that has left the site, each with its time of measurement and whether that time is
        /// an estimate.
        FormerReadings { twin: TwinId, reports: Vec<(WallTime, bool, Vec<twin_core::op::Op>)> }
            -> Option<WallTime> { FormerReadings(until) => until },
    }
}

/// The response to a [`BoxRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BoxResponse {
    /// The response to [`BoxRequest::Sync`].
    Sync(SyncResponse),
    /// A verdict for each edit, in order; `None` for an edit that the box must retry.
    Edits(Vec<Option<Verdict>>),
    /// A chunk of the behaviour's code, and whether it is the last chunk.
    Code {
        /// The bytes from the requested offset on.
        part: Bytes,
        /// Whether the code ends with this part.
        is_last: bool,
    },
    /// The gateway that serves the twin, if any does.
    ServedBy(Option<GatewayName>),
    /// The twins deleted since the previous request (`None`: too many to list), and a counter that changes when a twin
    /// is added to the site.
    Deletions {
        /// The deleted twins.
        deleted: Option<Vec<TwinId>>,
        /// A counter that changes when a twin is added to the site.
        creations: u64,
    },
    /// The presence of each requested twin, omitting twins that could not be read.
    Presence(Vec<(TwinId, TwinPresence)>),
    /// For each twin, in order, whether the twin is monitored; `None` if the twin could not be read.
    Monitored(Vec<Option<bool>>),
    /// The revisions of the definitions that concern boxes.
    Watch(Vec<u64>),
    /// The monitored values of the requested twins, deduplicated: `indexes` has each twin's index into `distinct`, in
    /// order, or `None` if the site has no such twin.
    MonitoredValues {
        /// The distinct results.
        distinct: Vec<MonitoredValues>,
        /// Each twin's index in `distinct`.
        indexes: Vec<Option<usize>>,
    },
    /// The end of the twin's latest tenure in the site during which a series or rule monitored it; `None` if the site's
    /// record has no such tenure.
    FormerReadings(Option<WallTime>),
}

record! {
    /// The reported values of a twin that rules and series read.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct MonitoredValues {
        /// The properties.
        pub paths: Vec<Path>,
        /// The shortest step among the twin's kept series. The box should deliver at least one polled value per step.
        pub step_ms: Option<u64>,
        /// Whether numeric values expire.
        pub expire: bool,
        /// The properties whose value in the cluster's twin is a number. The box tracks these even if it has never seen
        /// the device report them, so that they also expire.
        pub numbers: Vec<Path> = Vec::new(),
    }
}

/// Whether a twin exists in a box's site.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum TwinPresence {
    /// The twin does not exist, or belongs to another site.
    Absent,
    /// The twin exists in the site.
    Present {
        /// The version of `desired`.
        version: Version,
        /// Whether the twin is attached through the box that asks.
        is_served: bool,
    },
}

record! {
    /// The response to [`BoxRequest::Sync`].
    #[derive(Clone, Debug, Default)]
    pub struct SyncResponse {
        /// The site's terms.
        pub terms: SiteTerms,
        /// The assignment of each requested twin, omitting twins that could not be read.
        pub assignments: Vec<(TwinId, Assignment)>,
        /// The assigned definitions that the box lacks.
        pub definitions: Vec<StoreDefinition>,
    }
}

record! {
    /// The settings that apply to all twins of a site.
    #[derive(Clone, Debug, Default, PartialEq)]
    pub struct SiteTerms {
        /// The revision of the definition set; zero while the site has no edit policy and the cluster has no store rule
        /// or store behaviour.
        pub revision: u64,
        /// The site's policy.
        pub policy: EditPolicy,
        /// The site's tokens of scope `edit`. Empty if the policy makes no property editable.
        pub tokens: Vec<EditToken>,
        /// The cell's wall-clock time when it sent the terms.
        pub sent_at: Option<WallTime> = None,
        /// The site's offsets from UTC in seconds, each with the time until which it applies. Empty if the site has no
        /// time zone.
        pub offsets: Vec<(WallTime, i32)> = Vec::new(),
    }
}

record! {
    /// A handheld's token, as a box knows it.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct EditToken {
        /// The token's name.
        pub name: TokenName,
        /// SHA-256 of [`EDIT_TOKEN_HASH_PREFIX`](twin_core::limits::EDIT_TOKEN_HASH_PREFIX) and the token's text.
        pub hash: [u8; 32],
        /// The time until the token expires. Relative, because a box's wall clock may be wrong.
        pub remaining_ms: Option<u64>,
    }
}

record! {
    /// The definitions that select a twin, and their state in the cell. The cell evaluates the selection, because a box
    /// cannot read tags.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct Assignment {
        /// The version of the tags.
        pub tags_version: Version,
        /// The revisions of the definitions that select the twin, each with a flag: whether the rule is active, or
        /// whether the behaviour is failing.
        pub definitions: Vec<(u64, bool)>,
        /// Whether the requesting box was the last to serve the twin. The cell honours a box's firings only in that
        /// case.
        pub is_served: bool = true,
        /// The revisions of the rules that are flapping.
        pub flapping: Vec<u64> = Vec::new(),
        /// The behaviour's open alarms, each with its severity, and its alarms that an operator has cleared, each with
        /// `None`. The field is `None` if the node's release does not send this list.
        pub alarms: Option<Vec<(String, Option<Severity>)>> = None,
        /// Another box has made the twin's latest edit, so that box may have newer information about the device.
        pub has_other_editor: bool = false,
        /// The revisions of the active rules whose writes were overruled because the properties were not editable.
        pub unwritten: Vec<u64> = Vec::new(),
    }
}

record! {
    /// The part of a definition that a box needs.
    #[derive(Clone, Debug, PartialEq)]
    pub struct StoreDefinition {
        /// The name of the [`DefinitionKind`](crate::DefinitionKind). A box skips kinds that it does not know.
        pub kind: String,
        /// The definition's name.
        pub name: DefinitionName,
        /// The revision of the definition's last edit, unique among all definitions.
        pub revision: u64,
        /// The members of the definition's body, except those that refer to tags.
        pub body: Value,
        /// A rule's `during`. It is sent outside `body`.
        pub during: Option<Value> = None,
    }
}

impl BoxRequest {
    /// Encodes the request.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Decodes a request, and checks its bounds.
    pub fn decode(bytes: &[u8]) -> Result<Self, Refusal> {
        let request: Self = decode(bytes)?;
        let (count, limit) = match &request {
            Self::Sync { twins, .. }
            | Self::Presence(twins)
            | Self::Monitored(twins)
            | Self::MonitoredValues(twins) => (twins.len(), SYNC_TWINS_MAX),
            Self::FormerReadings { reports, .. } => (reports.len(), FORMER_READINGS_MAX),
            Self::Edits(edits) => (edits.len(), REQUEST_EDITS_MAX),
            Self::Code { .. } | Self::ServedBy(_) | Self::Deletions | Self::Watch(_) => return Ok(request),
        };
        if count > limit {
            return Err(Refusal::Invalid { message: format!("the request has {count} twins; the limit is {limit}") });
        }
        Ok(request)
    }
}

impl BoxResponse {
    /// Encodes the response.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Decodes a response.
    pub fn decode(bytes: &[u8]) -> Result<Self, Refusal> {
        decode(bytes)
    }
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Refusal> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    deserializer.set_max_depth(2 * NESTING_MAX);
    T::deserialize(&mut deserializer).map_err(|error| Refusal::Invalid { message: error.to_string() })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 0.4.0 sends the fields by position.
    #[test]
    fn named_fields_are_encoded_like_tuples() {
        twin_core::assert_encoded_as_tuples! {
            BoxRequest::Sync { twins: Vec::new(), known: vec![1] },
            BoxRequest::Code { twin: "a".parse().unwrap(), revision: 1, offset: 2 },
            BoxRequest::FormerReadings { twin: "a".parse().unwrap(), reports: Vec::new() },
            BoxResponse::Code { part: Bytes::new(), is_last: true },
            BoxResponse::Deletions { deleted: None, creations: 1 },
            BoxResponse::MonitoredValues { distinct: Vec::new(), indexes: vec![None] },
        }
    }
}
