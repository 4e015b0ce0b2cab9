//! `twinctl alarm`.

use std::cell::Cell;

use serde_json::Value;
use twin_client::{Alarm, AlarmFilter, ApiPath, Method, Request};

use super::{list_partially, report};
use crate::cli::{AlarmArgs, AlarmCommand};
use crate::client::Client;
use crate::commands::descriptions;
use crate::commands::partial::PartialList;
use crate::failure::CommandError;
use crate::limits::ALARMS_DESCRIBED_MAX;
use crate::output::ResultPrinter;
use crate::table::TextTable;

/// Carries out `twinctl alarm ...`.
pub(in crate::commands) fn run(
    client: &Client,
    output: ResultPrinter,
    command: AlarmCommand,
) -> Result<(), CommandError> {
    let (AlarmArgs { name, twin, site, source, note }, action, done) = match command {
        AlarmCommand::List { cleared, site, twin, severity, unacknowledged, partial } => {
            let mut filter = AlarmFilter::default();
            filter.cleared = cleared;
            filter.site = site;
            filter.twin = twin;
            filter.severity = severity;
            filter.acknowledged = unacknowledged.then_some(false);
            let heading = ["SITE", "TWIN", "ALARM", "SEVERITY", "OPENED", "STATE", "DETAILS"];
            let requests_left = Cell::new(ALARMS_DESCRIBED_MAX);
            let add = |table: &mut TextTable, alarm| add_row(table, describe(client, &alarm, &requests_left), alarm);
            return list_partially(client, output, &filter.path(), PartialList::new(partial), &heading, add);
        }
        AlarmCommand::Test { twin, send } => return super::alarm_test::run(client, output, &twin, send),
        AlarmCommand::Acknowledge(alarm) => (alarm, "acknowledge", "acknowledged"),
        AlarmCommand::Clear(alarm) => (alarm, "clear", "cleared"),
    };

    let (collection, owner) = twin.map_or_else(|| ("sites", site.unwrap_or_default()), |twin| ("twins", twin));
    let path = ApiPath::new(collection).segment(&owner)?.segment("alarms")?.segment(&name)?.segment(action)?;
    let request = Request::new(Method::POST, path.query_if("source", source.as_deref()));
    let response = client.ask(match note {
        Some(note) => request.json_of(&twin_api::automation::NoteInput { note: Some(note.clone()) }),
        None => request,
    })?;

    let has_ended = action == "acknowledge" && response.read::<Alarm>().is_ok_and(|alarm| alarm.cleared.is_some());
    let done = if has_ended { "it has ended; the note was added" } else { done };
    report(output, &response.body, &format!("alarm {name} of {owner}: {done}"))
}

/// Describes an alarm by its title and details. Once `requests_left` is used up or a request has failed, returns only
/// the details, as JSON.
fn describe(client: &Client, alarm: &Alarm, requests_left: &Cell<usize>) -> String {
    let described = if requests_left.get() > 0 { descriptions::of_alarm(client, alarm) } else { None };
    requests_left.set(if described.is_some() { requests_left.get() - 1 } else { 0 });
    described.or_else(|| descriptions::details(&alarm.details, &Value::Null)).unwrap_or_default()
}

fn add_row(table: &mut TextTable, details: String, alarm: Alarm) {
    let state = match (alarm.cleared, alarm.acknowledged) {
        (Some(cleared), _) => {
            format!("cleared {} ({})", cleared.at, alarm.ending.as_deref().unwrap_or("reason unknown"))
        }
        (None, Some(acknowledged)) => format!("acknowledged by {}", acknowledged.by.unwrap_or_default()),
        (None, None) => "open".to_owned(),
    };
    let state = alarm.notes.last().into_iter().fold(state, |state, note| format!("{state}: {}", note.text));
    let twin = alarm.device_id.unwrap_or_else(|| "-".to_owned());
    table.row([alarm.site, twin, alarm.name, alarm.severity, alarm.opened_at, state, details]);
}
