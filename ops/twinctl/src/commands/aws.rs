//! `twinctl aws`: clients that use AWS IoT's device shadow protocol.

use twin_api::sites::{AwsThing, AwsThingPost};
use twin_client::{ApiPath, Method, Request};

use super::certificate_file;
use crate::cli::AwsCommand;
use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::printable;

/// Carries out `twinctl aws ...`.
pub(crate) fn run(client: &Client, output: ResultPrinter, command: AwsCommand) -> Result<(), CommandError> {
    match command {
        AwsCommand::Thing { id, certificate, site, all_things } => {
            let path = ApiPath::new("sites").segment(&site)?.segment("aws-things")?;
            let certificate = certificate_file::read(&certificate)?;
            let body = AwsThingPost { id: id.clone(), certificate, all_things: Some(all_things) };
            let answer = client.ask(Request::new(Method::POST, path).json_of(&body))?;
            if output.json {
                return output::line(answer.body.trim_end());
            }
            let AwsThing { certificate_sha256, .. } = answer.read()?;
            output::line(&printable(&certificate_sha256))
        }
        AwsCommand::Revoke { sha256, site } => {
            let path = ApiPath::new("sites").segment(&site)?.segment("aws-certificates")?.segment(&sha256)?;
            client.ask(Request::new(Method::DELETE, path))?;
            if output.json { Ok(()) } else { output::line(&format!("{}: revoked", printable(&sha256))) }
        }
    }
}
