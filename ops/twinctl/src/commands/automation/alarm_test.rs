//! `twinctl alarm test`.

use twin_api::automation::{AlarmTest, RouteStep};
use twin_automation::{OFFLINE_ALARM, SENSOR_ALARM};
use twin_client::limits::QUERY_TIMEOUT;
use twin_client::{ApiPath, Method, Request};

use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::{TextTable, printable};

/// Shows who would be notified of a twin's alarms. With `sends`, also sends a test message to the first notification
/// steps, and fails unless every delivery succeeds.
pub(super) fn run(client: &Client, output: ResultPrinter, twin: &str, sends: bool) -> Result<(), CommandError> {
    let path = ApiPath::new("twins").segment(twin)?.segment("alarm-test")?.query_if("send", sends.then_some("true"));
    let response = client.ask(Request::new(Method::POST, path).wait_longer(QUERY_TIMEOUT))?;
    let test: AlarmTest = response.read()?;

    if output.json {
        output.document(&response.body)?;
    } else {
        show(&test)?;
    }

    let failure = test.sent.iter().find_map(|sent| Some(format!("{}: {}", sent.to, sent.error.as_ref()?)));
    let failure =
        failure.or_else(|| (sends && test.sent.is_empty()).then(|| "no first step has a recipient".to_owned()));
    failure.map_or(Ok(()), |why| {
        Err(CommandError::NotApplied(printable(&format!("the test message was not delivered: {why}"))))
    })
}

fn show(test: &AlarmTest) -> Result<(), CommandError> {
    let mut table = TextTable::new(&["ALARM", "SEVERITY", "WHEN", "POLICY", "TOLD"]);
    for alarm in &test.alarms {
        let nobody = alarm.steps.is_empty().then(|| ["-", "-", "nobody"].map(str::to_owned));
        let mut heading = [alarm.name.clone(), alarm.severity.clone()];
        for cells in alarm.steps.iter().map(cells).chain(nobody) {
            table.row(std::mem::take(&mut heading).into_iter().chain(cells));
        }
    }
    output::text(&table.render())?;

    if test.alarms.iter().all(|alarm| [SENSOR_ALARM, OFFLINE_ALARM].contains(&alarm.name.as_str())) {
        output::line("no watch or alarm rule selects this twin, so none of its values would open an alarm")?;
    }
    if let Some(mute) = &test.mute {
        let reason = if mute.reason.is_empty() { "the site is closed" } else { &mute.reason };
        output::line(&printable(&format!("muted until {}, so nobody is told before then: {reason}", mute.until)))?;
    }
    let mut accepted = test.sent.iter().filter(|sent| sent.error.is_none());
    accepted.try_for_each(|sent| output::line(&printable(&format!("test message sent to {}", sent.to))))
}

fn cells(step: &RouteStep) -> [String; 3] {
    let when = match step.after_seconds {
        _ if !step.in_force => "not at this time".to_owned(),
        None => "as fallback".to_owned(),
        Some(0) => "at once".to_owned(),
        Some(seconds) if seconds % 60 == 0 => format!("after {} min", seconds / 60),
        Some(seconds) => format!("after {seconds} s"),
    };
    let addresses = step.addresses.join(", ");
    let told = match step.to.split_once(' ') {
        Some(("role", _)) if addresses.is_empty() => format!("nobody: {} has no address in the site", step.to),
        Some(("role", _)) => format!("{addresses} ({})", step.to),
        Some(_) => step.to.clone(),
        None => addresses,
    };
    [when, step.policy.clone().unwrap_or_else(|| "-".to_owned()), told]
}
