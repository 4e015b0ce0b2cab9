//! Operations on the caller's own token or session, and access to the `People` feature.

use twin_cluster::tokens::{AuthenticatedAdmin, NewToken, TokenError, TokenScope, TokenView};
use twin_core::history::Author;
use twin_core::refusal::Refusal;
use twin_people::People;

use super::ClusterAccess;
use crate::request::problem::HttpProblem;
use crate::routing::caller::{Caller, Credential};

impl ClusterAccess {
    /// Returns the feature that manages people and their roles. Refused for a site-limited caller.
    pub(crate) fn people(&self) -> Result<People, HttpProblem> {
        Ok(People::of(&self.cell()?.feature_context()))
    }

    pub(crate) fn author(&self, caller: &Caller) -> Author {
        Author { may_operate: caller.scope() >= TokenScope::Operate, ..self.cell.registry().author(caller.name()) }
    }

    /// Returns the caller's display name. For a console token this is the parent token's name, because the console
    /// token's own name is meaningless once its session has ended.
    pub(crate) fn name_of(&self, caller: &Caller) -> String {
        self.author(caller).parent.as_deref().unwrap_or(caller.name()).to_owned()
    }

    pub(crate) async fn own_token(&self, admin: &AuthenticatedAdmin) -> Result<Option<TokenView>, Refusal> {
        self.cell.registry().token(&admin.name).await
    }

    /// Revokes the caller's token, or ends their session.
    pub(crate) async fn sign_out(&self, caller: &Caller) -> Result<(), TokenError> {
        match &caller.credential {
            Credential::Token(admin) => self.cell.registry().revoke_token(&admin.name).await,
            Credential::Session(_, text) => Ok(People::of(&self.cell.feature_context()).sign_out(text).await?),
        }
    }

    /// Returns the caller's admin token, or `None` if the caller uses a console token or a person's session.
    pub(crate) fn admin_token<'a>(&self, caller: &'a Caller) -> Result<Option<&'a AuthenticatedAdmin>, Refusal> {
        let Credential::Token(admin) = &caller.credential else { return Ok(None) };
        Ok((!self.cell.registry().is_of_console(admin)?).then_some(admin))
    }

    pub(crate) async fn add_console_token(&self, admin: &AuthenticatedAdmin) -> Result<NewToken, TokenError> {
        self.cell.registry().add_console_token(admin).await
    }
}
