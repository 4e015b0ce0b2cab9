//! `twinctl change`: changes of many twins.

mod list;
mod show;
mod start;
mod view;
mod watch;

use crate::cli::Change;
use crate::client::Client;
use crate::failure::Failure;
use crate::output::{self, Output};
use twin_client::{ApiPath, Method, Request};
use view::ChangeView;

/// Carries out `twinctl change ...`.
pub(crate) fn run(client: &Client, output: Output, command: Change) -> Result<(), Failure> {
    match command {
        Change::Start(start) => start::run(client, output, &start),
        Change::Ls => show::list(client, output),
        Change::Show { id, by_site } => show::one(client, output, &id, by_site),
        Change::Watch { id } => watch::run(client, output, &id),
        Change::Pause { id } => steer(client, output, &id, "pause"),
        Change::Resume { id } => steer(client, output, &id, "resume"),
        Change::Cancel { id } => steer(client, output, &id, "cancel"),
        Change::Revert { id } => steer(client, output, &id, "revert"),
    }
}

fn path_of(id: &str) -> Result<ApiPath, Failure> {
    Ok(ApiPath::new("changes").segment(id)?)
}

fn steer(client: &Client, output: Output, id: &str, what: &str) -> Result<(), Failure> {
    let answer = client.ask(Request::new(Method::POST, path_of(id)?.segment(what)?))?;
    let change: ChangeView = answer.read()?;
    if output.json { output::line(&answer.body) } else { output::line(&change.to_string()) }
}
