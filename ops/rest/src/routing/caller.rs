//! The caller of a request: an admin token, or a person's session.

use actix_web::http::StatusCode;
use twin_cluster::CellHandle;
use twin_cluster::tokens::{AuthenticatedAdmin, TokenRejection, TokenScope};
use twin_core::refusal::Refusal;
use twin_core::site::SiteReach;
use twin_people::{People, Rights, SESSION_PREFIX, Session, SessionError};

use crate::request::problem::HttpProblem;

/// An authenticated caller, with their rights at the time of authentication.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) credential: Credential,
    pub(crate) rights: Rights,
}

/// A caller's proof of identity.
#[derive(Clone)]
pub(crate) enum Credential {
    /// An admin token, a console token, or an Azure policy.
    Token(AuthenticatedAdmin),
    /// A person's session, and its bearer token.
    Session(Session, Box<str>),
}

/// The reason why a bearer token failed authentication.
pub(super) enum Rejection {
    Token(TokenRejection),
    Session(SessionError),
}

impl Rejection {
    /// Whether the token is unknown to this node's replica of the registry. A more recent replica might accept it.
    pub(super) const fn is_unknown(&self) -> bool {
        matches!(self, Self::Token(TokenRejection::Unknown) | Self::Session(SessionError::Unknown))
    }
}

impl Caller {
    /// Authenticates a bearer token against this node's replica of the registry.
    pub(super) fn identify(cell: &CellHandle, text: &str) -> Result<Self, Rejection> {
        if text.starts_with(SESSION_PREFIX) {
            let session = People::of(&cell.feature_context()).admit(text).map_err(Rejection::Session)?;
            return Ok(Self { rights: session.rights.clone(), credential: Credential::Session(session, text.into()) });
        }
        Self::admitted(cell, cell.registry().admit(text))
    }

    /// Like [`Self::identify`], but for the active node: confirms the node's leadership first.
    pub(super) async fn identify_proven(cell: &CellHandle, text: &str) -> Result<Self, Rejection> {
        if text.starts_with(SESSION_PREFIX) {
            cell.feature_context().confirm_registry().await.map_err(|refusal| Rejection::Session(refusal.into()))?;
            return Self::identify(cell, text);
        }
        Self::admitted(cell, cell.registry().admit_proven(text).await)
    }

    fn admitted(cell: &CellHandle, admin: Result<AuthenticatedAdmin, TokenRejection>) -> Result<Self, Rejection> {
        Self::of_token(cell, admin.map_err(Rejection::Token)?)
            .map_err(|refusal| Rejection::Token(TokenRejection::Unavailable(refusal)))
    }

    /// Creates the caller for an authenticated token.
    pub(crate) fn of_token(cell: &CellHandle, admin: AuthenticatedAdmin) -> Result<Self, Refusal> {
        let reach = match (&admin.site, &admin.group) {
            (Some(site), _) => SiteReach::Site(site.clone()),
            (None, Some(condition)) => People::of(&cell.feature_context()).directory()?.group(condition)?,
            (None, None) => SiteReach::All,
        };
        Ok(Self { rights: Rights::new(admin.scope, reach), credential: Credential::Token(admin) })
    }

    /// The name of the token or person.
    pub(crate) fn name(&self) -> &str {
        match &self.credential {
            Credential::Token(admin) => admin.name.as_str(),
            Credential::Session(session, _) => &session.name,
        }
    }

    /// The caller's highest scope in any site.
    pub(crate) const fn scope(&self) -> TokenScope {
        self.rights.scope
    }

    /// Returns the error that ends a running request if the caller has lost the scope `needed`, or access to any of
    /// their sites, since the request began.
    pub(super) fn withdrawal(&self, cell: &CellHandle, needed: TokenScope) -> Option<HttpProblem> {
        let (status, code) = match self.again(cell) {
            Ok(now) if now.rights.include(&self.rights, needed) => return None,
            // A failed read of the registry does not withdraw access.
            Err(Rejection::Token(TokenRejection::Unavailable(_)) | Rejection::Session(SessionError::Refused(_))) => {
                return None;
            }
            Ok(_) => (StatusCode::FORBIDDEN, "outside-site"),
            Err(_) => (StatusCode::UNAUTHORIZED, "unauthorized"),
        };
        Some(HttpProblem::new(
            status,
            code,
            "access was withdrawn while the request was running; a write may have taken effect",
        ))
    }

    /// Whether the credential is still valid, and gives the same rights.
    pub(super) fn is_current(&self, cell: &CellHandle) -> bool {
        self.again(cell).is_ok_and(|now| now.rights == self.rights)
    }

    fn again(&self, cell: &CellHandle) -> Result<Self, Rejection> {
        match &self.credential {
            Credential::Token(admin) if cell.registry().still_admits(admin) => Self::admitted(cell, Ok(admin.clone())),
            Credential::Token(_) => Err(Rejection::Token(TokenRejection::Unknown)),
            Credential::Session(_, text) => Self::identify(cell, text),
        }
    }
}
