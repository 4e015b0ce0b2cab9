//! Follows an event stream across reconnects, and prints its events.

use serde_json::json;
use serde_json::value::RawValue;
use twin_client::{ApiPath, Event, Gap, Notice};

use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::printable;

/// Prints a line per event, until `count` events are printed or, without a count, forever. Stops if the node refuses
/// the request or the first connection attempt fails. Reconnects if an established connection is lost.
pub(crate) fn run(
    client: &Client,
    output: ResultPrinter,
    path: &ApiPath,
    count: Option<u64>,
) -> Result<(), CommandError> {
    let mut left = count.unwrap_or(u64::MAX);
    let mut events = client.events(path.clone());

    while left > 0
        && let Some(notice) = events.next()
    {
        match notice? {
            Notice::Event(event) | Notice::Gap(Gap { event: Some(event), .. }) => {
                output::line(&render(output, &event))?;
                left -= 1;
            }
            // Skip a gap that the client itself detected: only events sent by the node are printed.
            Notice::Gap(_) => {}
            Notice::Reconnecting { problem: Some(problem), .. } if !problem.is_transient() => {
                return Err(CommandError::Refused(problem));
            }
            Notice::Reconnecting { reason, after, .. } => eprintln!(
                "twinctl: {reason}; reconnecting in {:.1} s; missed events and alarms will follow, and a `reset` event if other changes \
                 were missed",
                after.as_secs_f64()
            ),
        }
    }
    Ok(())
}

/// Formats an event. With `--json`, the result is `{"event", "id"?, "data"}` with the data verbatim; otherwise it is
/// the name and the data.
fn render(output: ResultPrinter, event: &Event) -> String {
    let name = if event.name.is_empty() { "message" } else { &event.name };
    if !output.json {
        return format!("{:<10} {}", printable(name), printable(&event.data));
    }
    let id = event.id.as_ref().map_or_default(|id| format!(r#""id":{},"#, json!(id)));
    // Data that is not JSON is printed as a string. Line ends in JSON become spaces, to keep one event per line.
    let data = match serde_json::from_str::<&RawValue>(&event.data) {
        Ok(data) => data.get().replace('\n', " "),
        Err(_) => json!(event.data).to_string(),
    };
    format!(r#"{{"event":{},{id}"data":{data}}}"#, json!(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_line() {
        let event = Event { name: "reported".to_owned(), id: Some("7".to_owned()), data: "{\"v\":\n1.0}".to_owned() };
        assert_eq!(
            render(ResultPrinter { json: true, yes: false }, &event),
            r#"{"event":"reported","id":"7","data":{"v": 1.0}}"#
        );
        let text = Event { data: "no\nJSON".to_owned(), ..Event::default() };
        assert_eq!(render(ResultPrinter { json: true, yes: false }, &text), r#"{"event":"message","data":"no\nJSON"}"#);
        assert_eq!(render(ResultPrinter { json: false, yes: false }, &text), "message    no\u{fffd}JSON");
    }
}
