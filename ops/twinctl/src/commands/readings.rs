//! `twinctl messages`: shows the unknown or unreadable messages of a template or a twin.

use twin_api::automation::{MessageProblems, TwinMapping};
use twin_client::ApiPath;

use crate::cli::MessagesCommand;
use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::printable;

pub(crate) fn messages(client: &Client, output: ResultPrinter, command: &MessagesCommand) -> Result<(), CommandError> {
    let response = client.get(match command {
        MessagesCommand::Template { name } => ApiPath::new("templates").segment(name)?.segment("messages")?,
        MessagesCommand::Twin { id } => ApiPath::new("twins").segment(id)?.segment("mapping")?,
    })?;
    if output.json {
        return output.document(&response.body);
    }

    let problems = if let MessagesCommand::Twin { id } = command {
        let mapping: TwinMapping = response.read()?;
        output::line(&match mapping.template {
            Some(template) => {
                format!("template {template} reads the messages of {id}; unreadable: {}", mapping.unreadable)
            }
            None => format!("no template with `messages` selects {id}"),
        })?;
        Vec::from_iter(mapping.last_problem)
    } else {
        let MessageProblems { items, .. } = response.read()?;
        if items.is_empty() {
            output::line("no message was unknown or unreadable since the last failover or restart")?;
        }
        items
    };

    problems.iter().try_for_each(|problem| {
        let id = problem.device_id.as_deref().unwrap_or("-");
        output::line(&format!("{}  {id}  {}", problem.at, printable(&problem.reason)))
    })
}
