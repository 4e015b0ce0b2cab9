//! `twinctl change`: manages changes, which write to many twins.

mod list;
mod preview;
mod resume;
mod show;
mod soak;
mod start;
mod template;
mod view;
mod watch;

use crate::cli::ChangeCommand;
use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use resume::Release;
use twin_api::changes::Change;
use twin_client::{ApiPath, Method, Request};
use view::describe;
pub(super) use {start::read_wave, template::send_list, watch::run as watch};

/// Carries out `twinctl change ...`.
pub(crate) fn run(client: &Client, output: ResultPrinter, command: ChangeCommand) -> Result<(), CommandError> {
    match command {
        ChangeCommand::Start(start) => start::run(client, output, &start),
        ChangeCommand::List => show::list(client, output),
        ChangeCommand::Get { id, by_site } => show::one(client, output, &id, by_site),
        ChangeCommand::Watch { id } => watch::run(client, output, &id),
        ChangeCommand::Pause { id } => steer(client, output, &id, "pause"),
        ChangeCommand::Resume { id, confirm } => resume::run(client, output, &id, Release::Resume, confirm),
        ChangeCommand::Approve { id, confirm } => resume::run(client, output, &id, Release::Approve, confirm),
        ChangeCommand::Cancel { id } => steer(client, output, &id, "cancel"),
        ChangeCommand::Revert { id } => steer(client, output, &id, "revert"),
    }
}

fn path_of(id: &str) -> Result<ApiPath, CommandError> {
    Ok(ApiPath::new("changes").segment(id)?)
}

fn steer(client: &Client, output: ResultPrinter, id: &str, what: &str) -> Result<(), CommandError> {
    let answer = client.ask(Request::new(Method::POST, path_of(id)?.segment(what)?))?;
    let change: Change = answer.read()?;
    if let Some(twins) = change.without_previous {
        eprintln!(
            "warning: {} had no earlier content file to revert to; the property is removed, and the devices keep \
             their current file",
            counted(twins, "twin")
        );
    }
    if output.json { output::line(&answer.body) } else { output::line(&describe(&change)) }
}

/// Formats a count with its noun, such as `1 twin` or `2 twins`.
pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
