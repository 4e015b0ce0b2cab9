//! `twinctl reload-certificates`.

use twin_api::cluster::Certificates;
use twin_client::{ApiPath, Method, Request};

use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::printable;

/// Carries out `twinctl reload-certificates`.
pub(crate) fn reload(client: &Client, output: ResultPrinter) -> Result<(), CommandError> {
    let answer = client.ask(Request::new(Method::POST, ApiPath::new("certificates:reload")))?;
    if output.json {
        return output.document(&answer.body);
    }
    let now: Certificates = answer.read()?;
    output::line(&format!("gateway listener  sha256 {}", printable(&now.quic_sha256)))?;
    output::line(&format!("REST listener     sha256 {}", printable(&now.rest_sha256)))?;
    if now.ca_changed {
        output::line("the CA has changed: gateways need new credentials that include the new CA")?;
    }
    Ok(())
}
