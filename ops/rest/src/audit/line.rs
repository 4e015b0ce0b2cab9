//! A line of the audit log.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::limits::AUDIT_TEXT_BYTES_MAX;

/// The category of an audit log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = AuditKind)]
pub enum Kind {
    /// Administrative changes, which require scope `operate`.
    Changes,
    /// Writes to twins.
    Steering,
    /// Security events, such as refused credentials.
    Security,
}

impl Kind {
    pub(crate) const ALL: [Self; 3] = [Self::Changes, Self::Steering, Self::Security];

    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Changes => "changes",
            Self::Steering => "steering",
            Self::Security => "security",
        }
    }

    pub(crate) fn from_text(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == text)
    }
}

/// The content of an audit log entry, without its number and time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    #[expect(missing_docs, reason = "a comment would change the OpenAPI description")]
    pub kind: Kind,
    /// The request's HTTP method and route, such as `DELETE /sites/{id}/gateways/{name}`, or the name of the event.
    pub what: String,
    /// Who acted, such as the name of a token or a person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub who: Option<String>,
    /// The client's network address, or the proxy's address if the client connected through a proxy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The resource that the request or event affected, such as a request path, a twin or a gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// Human-readable details.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// HTTP status of the response. If absent from an entry of kind `changes`, the request was started but its outcome
    /// was not recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// The error code, if the request was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// Sequence number (`n`) of the entry that recorded the start of this request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub begun: Option<u64>,
    /// Number of occurrences, if this entry aggregates several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The value of the request's `Twinmesh-Via` header, which names the calling tool, such as `config-apply`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub via: Option<String>,
    /// The previous state of the resource that the request changed or deleted: a definition, without its secrets, or a
    /// site's title, tags and time zone. An empty object if the node's state is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub former: Option<serde_json::Value>,
}

impl Record {
    /// Creates a record with all optional fields unset.
    pub fn new(kind: Kind, what: impl Into<String>) -> Self {
        let (who, from, target, detail, status, code, begun, count, via, former) = Default::default();
        Self { kind, what: what.into(), who, from, target, detail, status, code, begun, count, via, former }
    }

    /// Truncates the record's text fields.
    ///
    /// **Invariant:** no text is longer than `AUDIT_TEXT_BYTES_MAX`, whatever a client sent, so a file always holds
    /// many lines. `former` is not truncated: it is bounded by the size limit for definitions, and only requests with
    /// scope `operate` produce it.
    pub(super) fn clip(&mut self) {
        let texts = [&mut self.who, &mut self.from, &mut self.target, &mut self.detail, &mut self.code, &mut self.via];
        for text in texts.into_iter().flatten().chain([&mut self.what]) {
            let end = (0..=AUDIT_TEXT_BYTES_MAX).rev().find(|&end| text.is_char_boundary(end));
            if text.len() > AUDIT_TEXT_BYTES_MAX {
                text.truncate(end.unwrap_or(0));
            }
        }
    }
}

/// An entry of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = AuditEntry)]
pub(crate) struct Line {
    /// Sequence number, shared by entries of all kinds.
    pub(crate) n: u64,
    /// Time of the entry, by the node's clock.
    #[schema(format = DateTime)]
    pub(crate) at: String,
    /// The node that wrote the entry. Present only when the logs of several nodes are merged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<String>,
    #[serde(flatten)]
    pub(crate) record: Record,
}
