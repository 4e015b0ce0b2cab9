//! `twinctl console`: prints a single-use link that signs a browser in to the console.

use serde_json::json;
use twin_api::console::ConsoleCode;
use twin_client::{ApiPath, Method, Request};

use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};

/// Carries out `twinctl console`. The sign-in code is in the URL's fragment, which browsers do not send to the server.
pub(crate) fn run(client: &Client, output: ResultPrinter) -> Result<(), CommandError> {
    let answer = client.ask(Request::new(Method::POST, ApiPath::new("console:invite")))?;
    // The response contains a secret, so it must not appear in an error message.
    let Ok(ConsoleCode { code, expires_in_seconds }) = serde_json::from_str(&answer.body) else {
        return Err(answer.not_understood("the node's response has no sign-in code".to_owned()));
    };
    let link = format!("{}/#code={code}", client.base());
    if output.json {
        return output::line(&json!({ "url": link, "expiresInSeconds": expires_in_seconds }).to_string());
    }
    eprintln!("twinctl: this link works once and expires in {expires_in_seconds} s");
    output::line(&link)
}
