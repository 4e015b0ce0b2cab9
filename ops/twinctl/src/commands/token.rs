//! `twinctl token`: manages access tokens.

use serde_json::json;
use twin_api::access::{NewToken, Scope, TokenPost, Tokens};
use twin_client::{ApiPath, Method, Request};

use super::credentials_file::CredentialsFile;
use super::{list_item, raw_items};
use crate::cli::{TokenCommand, TokenScope};
use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::{TextTable, printable};

/// Carries out `twinctl token ...`.
pub(crate) fn run(client: &Client, output: ResultPrinter, command: TokenCommand) -> Result<(), CommandError> {
    match command {
        TokenCommand::Add { name, scope, site, sites, expires_in, out } => {
            let file = CredentialsFile::create(&out)?;
            let scope = Scope::from(scope.unwrap_or(TokenScope::Steer));
            let mut shown = json!({ "name": name, "scope": scope, "file": out.display().to_string() });
            for (member, value) in [("site", &site), ("sites", &sites)] {
                if let Some(value) = value {
                    shown[member] = value.as_str().into();
                }
            }

            let body = TokenPost {
                name: name.clone(),
                scope,
                expires_in_seconds: expires_in,
                azure_site: None,
                site: site.clone(),
                sites: sites.clone(),
            };
            let answer = client.ask(Request::new(Method::POST, ApiPath::new("tokens")).json_of(&body))?;
            // The response contains a secret, so it must not appear in any message.
            let Some(made) = serde_json::from_str::<NewToken>(&answer.body).ok().filter(|made| !made.token.is_empty())
            else {
                return Err(answer
                    .not_understood(format!("the node's response has no token; revoke token {name} and try again")));
            };

            file.keep(&format!("{}\n", made.token)).map_err(|error| {
                CommandError::Usage(format!(
                    "can't write {}: {error}; the token is lost: revoke {name} and add it again",
                    out.display()
                ))
            })?;

            if made.about.read_sites.is_some_and(|sites| sites.is_empty()) {
                eprintln!("warning: --sites matches no site, so the token reaches nothing yet");
            }
            if output.json {
                output::line(&shown.to_string())
            } else {
                output::line(&format!(
                    "token {name}: scope {}, written to {}",
                    of_site(&made.about.scope, site.as_deref(), sites.as_deref()),
                    out.display()
                ))
            }
        }
        TokenCommand::List => {
            let answer = client.get(ApiPath::new("tokens"))?;
            if output.json {
                return raw_items::print(&answer, "tokens");
            }

            let mut table = TextTable::new(&["TOKEN", "SCOPE", "MADE", "ENDS"]);
            for token in answer.read::<Tokens>()?.tokens {
                let ends = token.expires_at.unwrap_or_else(|| "never".to_owned());
                let scope = of_site(&token.scope, token.site.as_deref(), token.sites.as_deref());
                table.row([
                    token.name,
                    match (token.azure_site, token.console_of) {
                        (Some(_), _) => format!("{scope} (Azure policy)"),
                        (None, Some(asked)) => format!("{scope} (console, by {asked})"),
                        (None, None) => scope,
                    },
                    token.created_at.unwrap_or_else(|| "-".to_owned()),
                    if token.expired { format!("{ends} (expired)") } else { ends },
                ]);
            }
            output::text(&table.render())
        }
        TokenCommand::Get { name } => list_item::print(output, &client.get(ApiPath::new("tokens"))?, "token", &name),
        TokenCommand::Delete { name } => {
            client.ask(Request::new(Method::DELETE, ApiPath::new("tokens").segment(&name)?))?;
            if output.json { Ok(()) } else { output::line(&format!("token {name}: revoked")) }
        }
    }
}

/// Formats a token's scope, with the sites that the token is limited to.
fn of_site(scope: &str, site: Option<&str>, sites: Option<&str>) -> String {
    match (site, sites) {
        (Some(site), _) => format!("{scope} at site {}", printable(site)),
        (None, Some(condition)) => format!("{scope} where {}", printable(condition)),
        (None, None) => scope.to_owned(),
    }
}
