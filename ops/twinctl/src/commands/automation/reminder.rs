//! `twinctl reminder`.

use std::time::Duration;

use twin_client::{ApiPath, Method, NewReminder, Reminder, Request};

use super::{list, report};
use crate::cli::ReminderCommand;
use crate::client::Client;
use crate::commands::body;
use crate::failure::CommandError;
use crate::output::ResultPrinter;

/// Carries out `twinctl reminder ...`.
pub(in crate::commands) fn run(
    client: &Client,
    output: ResultPrinter,
    command: ReminderCommand,
) -> Result<(), CommandError> {
    let path = |twin: &str| ApiPath::new("twins").segment(twin)?.segment("reminders");
    match command {
        ReminderCommand::List { twin } => list(
            client,
            output,
            &path(&twin)?,
            &["REMINDER", "DUE", "EVERY", "PAYLOAD"],
            |table, reminder: Reminder| {
                let every = reminder.every.unwrap_or_else(|| "-".to_owned());
                table.row([reminder.name, reminder.due_at, every, reminder.payload.to_string()]);
            },
        ),
        ReminderCommand::Get { twin, name } => output.document(&client.get(path(&twin)?.segment(&name)?)?.body),
        ReminderCommand::Put { twin, name, first, every, payload } => {
            let payload = serde_json::from_str(&body::read(payload.as_deref().unwrap_or("null"))?);
            let payload = payload.map_err(|error| CommandError::Usage(format!("--payload: {error}")))?;
            let mut reminder = NewReminder::default();
            reminder.first = first.map(Duration::from_secs);
            reminder.every = every.map(Duration::from_secs);
            reminder.payload = payload;
            let response = client.ask(reminder.request(&twin, &name)?)?;
            report(
                output,
                &response.body,
                &format!("reminder {name} of {twin}: due {}", response.read::<Reminder>()?.due_at),
            )
        }
        ReminderCommand::Delete { twin, name } => {
            client.ask(Request::new(Method::DELETE, path(&twin)?.segment(&name)?))?;
            report(output, "", &format!("reminder {name} of {twin}: deleted"))
        }
    }
}
