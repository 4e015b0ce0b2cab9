//! The policies that a route declares: its token scope, its cell, and its handling of site tokens and idempotency keys.

use twin_cluster::tokens::TokenScope;

/// The token scope that a route requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// No token is required. A public route's path is absolute; the paths of all other routes are relative to
    /// [`API`](super::API).
    Public,
    /// Requires a token of scope `report` or `operate`, which may also be sent as the password of Basic authentication.
    /// No other scope may write `reported`.
    Report,
    Read,
    Steer,
    Operate,
}

impl Scope {
    /// The minimum scope that a token needs; `None` for a public route.
    pub(crate) fn of_token(self) -> Option<TokenScope> {
        match self {
            Self::Public => None,
            Self::Report => Some(TokenScope::Report),
            Self::Read => Some(TokenScope::Read),
            Self::Steer => Some(TokenScope::Steer),
            Self::Operate => Some(TokenScope::Operate),
        }
    }
}

/// Selects where a route's requests are served: on the leader of a cell, or on a particular node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CellOf {
    /// The node that received the request. The request is never forwarded.
    ThisNode,
    /// The node that the path names.
    NamedNode,
    /// The first cell, which holds the registry.
    First,
    /// For lists: the cell selected by the query parameter `site` or `cell`, or all cells if neither is given.
    List,
    /// For streams: the cell named by the query parameter `cell`, or all cells if it is absent.
    Stream,
    /// The cell of the site named by the query parameter `site`. Without that parameter, the first cell, which queries
    /// the other cells.
    SiteParameter,
    /// The cell of the twin in the path.
    Twin,
    /// The cell of the twin in the path. If the twin does not exist yet, the cell of the site in which a template would
    /// create it.
    Addressee,
    /// The cell of the body's `site` or, if that member is absent, the cell of the twin in the path.
    NewTwin,
    /// The cell of the twin with the lowest id in the body's `twins`.
    TwinsInBody,
    /// The cell of the site in the path.
    Site,
    /// The cell of the site in the path. For a new site, the cell in the body's `place.cell`, or else the cell that the
    /// registry chooses.
    NewSite,
    /// The cell of the body's `site`.
    SiteInBody,
}

/// How a route restricts a caller (a token or a person) who is limited to one site or a group of sites.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SiteTokens {
    /// The route refuses a caller who is limited to sites.
    Refused,
    /// The route only concerns the caller's own token, so it needs no restriction.
    OwnToken,
    /// The handler accesses twins only through a [`ClusterAccess`](crate::ClusterAccess) that is limited to the
    /// caller's sites.
    ClusterAccess,
    /// The query parameter `site` must be one of the caller's sites. If the parameter is absent, it defaults to the
    /// site of a single-site caller; for a caller with a group of sites, the handler filters the results.
    SiteParameter,
    /// The path must name one of the caller's sites.
    SiteInPath,
}

/// A route's handling of the header `Idempotency-Key`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Idempotency {
    /// The key is ignored, because the route is read-only or the request's own id makes a retry safe. Public routes and
    /// routes of scope `report` may also ignore the key.
    Ignored,
    /// The handler stores the key with its change. The text describes the key's effect in the OpenAPI description.
    Keyed(&'static str),
    /// A request with an idempotency key is refused, because ignoring the key would falsely imply that a retry is safe.
    /// The text names the operation in the error, and may say how to retry it.
    Refused(&'static str),
}

/// A route property that needs special handling in checks, forwarding, limits or the audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RouteTrait {
    /// Accepts any query parameters, because other programs add their own.
    IgnoresQuery,
    /// The write honours `If-Match` and `If-None-Match`. Any other write refuses these headers.
    Conditional,
    /// A read-only request whose cost depends on its body. It is not retried if the node that serves it is lost.
    Query,
    /// The body is a price list file. A node that forwards the request cancels it if the client disconnects.
    ListFile,
    /// The response is a backup, which must not delay Raft's messages between nodes.
    Backup,
    /// The response is an export, which must not delay Raft's messages between nodes. Site tokens may use only a share
    /// of the concurrent exports.
    Export,
    /// The response is an event stream. Site tokens may use only a share of the concurrent event streams.
    EventStream,
    /// The request is not audited, because it continues an operation that is already in the audit log.
    Unaudited,
}
