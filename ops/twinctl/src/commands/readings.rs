//! `twinctl messages` and `twinctl coverage`.

use twin_api::automation::{Coverage, MessageProblems, TwinMapping};
use twin_client::{ApiPath, Method, Request};

use crate::cli::{CoverageCommand, MessagesCommand};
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

pub(crate) fn coverage(
    client: &Client,
    output: ResultPrinter,
    command: Option<&CoverageCommand>,
) -> Result<(), CommandError> {
    let response = match command {
        Some(CoverageCommand::Enable) => {
            client.ask(Request::new(Method::POST, ApiPath::new("coverage").segment("enable")?))?
        }
        None => client.get(ApiPath::new("coverage"))?,
    };
    if output.json {
        return output.document(&response.body);
    }
    output::line(if response.read::<Coverage>()?.enabled {
        "coverage is on: values expire, and late readings and directly connected devices raise alarms"
    } else {
        "coverage is off: values do not expire, and late readings and directly connected devices raise no alarms; run `twinctl coverage enable`"
    })
}
