//! `twinctl rule`, `filter`, `series`, `sink`, `template`, `role` and `policy`.

use std::cell::LazyCell;

use serde_json::{Value, json};
use twin_client::limits::QUERY_TIMEOUT;
use twin_client::{ApiPath, Definition, DefinitionKind, Method, Request, RuleTest, Series, SinkTest};

use super::pem_files::with_pem_files;
use super::{list, report};
use crate::cli::{DefinitionCommand, PointsArgs, RuleCommand, SeriesCommand, SinkCommand};
use crate::client::{Client, SuccessResponse};
use crate::commands::{body, config, descriptions};
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::{TextTable, printable};

/// A kind of definition, and the wording that the command line uses for it.
struct Collection {
    kind: DefinitionKind,
    noun: &'static str,
    /// The side effects of a deletion, appended to the message that reports it.
    on_delete: &'static str,
}

const RULE: Collection = Collection {
    kind: DefinitionKind::Rule,
    noun: "rule",
    on_delete: "; it is deactivated on all twins, and its alarms are cleared",
};
const FILTER: Collection = Collection { kind: DefinitionKind::Filter, noun: "filter", on_delete: "" };
const SERIES: Collection =
    Collection { kind: DefinitionKind::Series, noun: "series", on_delete: ", with its data points" };
const SINK: Collection =
    Collection { kind: DefinitionKind::Sink, noun: "sink", on_delete: ", with its undelivered items" };

/// Carries out `twinctl rule ...`.
pub(in crate::commands) fn rule(
    client: &Client,
    output: ResultPrinter,
    command: RuleCommand,
) -> Result<(), CommandError> {
    let (name, body) = match command {
        RuleCommand::Definition(command) => return RULE.run(client, output, command),
        RuleCommand::Test { name, body } => (name, body),
    };

    let body = body.map_or_else(|| Ok(client.get(RULE.path(&name)?)?.body), |body| body::read(&body))?;
    let response = test_rule(client, &name, &body)?;
    response.print_warnings();
    if output.json {
        return output.document(&response.body);
    }

    let test: RuleTest = response.read()?;
    let mut table = TextTable::new(&["twins selected", &test.matches.to_string()]);
    table.row(["condition holds now".to_owned(), test.holds_now.to_string(), test.examples.join(", ")]);
    table.row(["value missing or of another type".to_owned(), test.unknown.to_string()]);
    if !test.not_editable.is_empty() {
        table.row(["not editable in the store".to_owned(), String::new(), test.not_editable.join(", ")]);
    }
    if !test.without_agent.is_empty() {
        table.row(["will not run: not served by twin-agent".to_owned(), String::new(), test.without_agent.join(", ")]);
    }
    if !test.conflicts.is_empty() {
        table.row([
            "rules that write the same properties".to_owned(),
            test.conflicts.len().to_string(),
            test.conflicts.join(", "),
        ]);
    }

    output::text(&table.render())
}

fn test_rule(client: &Client, name: &str, body: &str) -> Result<SuccessResponse, CommandError> {
    let request = Request::new(Method::POST, RULE.path(name)?.segment("test")?).json(body).only_reads();
    client.ask(request.wait_longer(QUERY_TIMEOUT))
}

/// Returns a warning if a rule currently cannot fire for any twin, which may indicate a typo.
fn rule_warning(client: &Client, name: &str, body: &str) -> Option<&'static str> {
    let response = test_rule(client, name, body).ok()?;
    response.print_warnings();
    let test: RuleTest = response.read().ok()?;
    match test.matches {
        0 => Some("; the rule matches no twins yet"),
        all if test.unknown == all => {
            Some("; no matching twin has reported the properties in the rule's `when` condition yet")
        }
        _ => None,
    }
}

/// Checks whether a policy selects no twin, by a dry run of a rule with the same `where`.
fn selects_no_twin(client: &Client, name: &str, policy: &Definition) -> bool {
    let Some(selector) = policy.body.get("where") else { return false };
    let rule = json!({"where": selector, "silentFor": "PT1H", "alarm": {}});
    test_rule(client, name, &rule.to_string())
        .and_then(|response| response.read::<RuleTest>())
        .is_ok_and(|test| test.matches == 0)
}

/// Carries out `twinctl filter ...`.
pub(in crate::commands) fn filter(
    client: &Client,
    output: ResultPrinter,
    command: DefinitionCommand,
) -> Result<(), CommandError> {
    FILTER.run(client, output, command)
}

/// Carries out `twinctl template ...`.
pub(in crate::commands) fn template(
    client: &Client,
    output: ResultPrinter,
    command: DefinitionCommand,
) -> Result<(), CommandError> {
    Collection { kind: DefinitionKind::Template, noun: "template", on_delete: "; twins keep their values" }
        .run(client, output, command)
}

/// Carries out `twinctl role ...`.
pub(in crate::commands) fn role(
    client: &Client,
    output: ResultPrinter,
    command: DefinitionCommand,
) -> Result<(), CommandError> {
    Collection { kind: DefinitionKind::Role, noun: "role", on_delete: "; its members lose its rights at once" }
        .run(client, output, command)
}

/// Carries out `twinctl policy ...`.
pub(in crate::commands) fn policy(
    client: &Client,
    output: ResultPrinter,
    command: DefinitionCommand,
) -> Result<(), CommandError> {
    Collection { kind: DefinitionKind::Policy, noun: "policy", on_delete: "" }.run(client, output, command)
}

pub(super) fn print_warnings(definition: &Definition) {
    for warning in &definition.warnings {
        eprintln!("warning: {}", printable(warning));
    }
}

/// Carries out `twinctl series ...`.
pub(in crate::commands) fn series(
    client: &Client,
    output: ResultPrinter,
    command: SeriesCommand,
) -> Result<(), CommandError> {
    let PointsArgs { twin, from, to, step, csv } = match command {
        SeriesCommand::Definition(command) => return SERIES.run(client, output, command),
        SeriesCommand::Points(args) => args,
    };
    let step = step.map(|seconds| format!("PT{seconds}S"));
    let path = ApiPath::new("twins").segment(&twin)?.segment("series")?;
    let path = path.query_if("from", from.as_deref()).query_if("to", to.as_deref()).query_if("step", step.as_deref());
    if csv {
        return series_csv(client, path);
    }

    let properties = LazyCell::new(|| descriptions::of_twin(client, &twin));
    list(client, output, &path, &["SERIES", "TIME", "MIN", "MAX", "TITLE"], |table, series: Series| {
        let description = &properties[series.path.trim_start_matches("properties.reported.")];
        let title = description["title"].as_str().unwrap_or_default();
        for point in series.points {
            let [min, max] = [point.min, point.max].map(|value| descriptions::with_unit(value, description));
            table.row([series.name.clone(), point.start, min, max, title.to_owned()]);
        }
    })
}

fn series_csv(client: &Client, path: ApiPath) -> Result<(), CommandError> {
    #[derive(serde::Deserialize)]
    struct SeriesList {
        items: Vec<Series>,
    }
    let list: SeriesList = client.get(path)?.read()?;
    output::line("series,time,min,max")?;
    for series in list.items {
        let name = twin_table_file::csv_field(&series.name);
        for point in &series.points {
            output::line(&format!("{name},{},{},{}", point.start, point.min, point.max))?;
        }
    }
    Ok(())
}

/// Carries out `twinctl sink ...`.
pub(in crate::commands) fn sink(
    client: &Client,
    output: ResultPrinter,
    command: SinkCommand,
) -> Result<(), CommandError> {
    let post = |name: &str, action| {
        client.ask(Request::new(Method::POST, SINK.path(name)?.segment(action)?).wait_longer(QUERY_TIMEOUT))
    };

    match command {
        SinkCommand::Definition(DefinitionCommand::Put { name, body }) => {
            SINK.run(client, output, DefinitionCommand::Put { name, body: with_pem_files(body::read(&body)?)? })
        }
        SinkCommand::Definition(command) => SINK.run(client, output, command),
        SinkCommand::Resume { name } => report(output, &post(&name, "resume")?.body, &format!("sink {name}: resumed")),
        SinkCommand::Test { name } => {
            let response = post(&name, "test")?;
            let test: SinkTest = response.read()?;
            if test.delivered || output.json {
                report(output, &response.body, &format!("sink {name}: the receiver accepted the test message"))?;
            }
            // Also show the sink's dropped items, since a receiver may accept the test message but reject real items.
            if !output.json
                && let Ok(sink) = client.get(SINK.path(&name)?).and_then(|response| response.read())
                && let Some(drops) = sink_drops(&sink)
            {
                output::line(&printable(&format!("sink {name}: {drops}")))?;
            }
            test.error.map_or(Ok(()), |why| Err(CommandError::Undelivered { sink: name, why: printable(&why) }))
        }
    }
}

impl Collection {
    fn path(&self, name: &str) -> Result<ApiPath, twin_client::Error> {
        self.kind.path().segment(name)
    }

    /// Sends an edit or a deletion, which the node checks for losses.
    fn edit(&self, client: &Client, request: Request) -> Result<SuccessResponse, CommandError> {
        if self.kind != DefinitionKind::Filter {
            config::require_checks(client)?;
        }
        client.ask(request.wait_longer(QUERY_TIMEOUT))
    }

    fn run(&self, client: &Client, output: ResultPrinter, command: DefinitionCommand) -> Result<(), CommandError> {
        let noun = self.noun;
        match command {
            DefinitionCommand::List if self.kind == DefinitionKind::Sink => {
                list(client, output, &self.kind.path(), &["SINK", "FORMAT", "ENDPOINT", "QUEUED", "STATE"], add_sink)
            }
            DefinitionCommand::List => list(
                client,
                output,
                &self.kind.path(),
                &[&noun.to_uppercase(), "DEFINITION"],
                |table, definition: Definition| {
                    table.row([definition.name, Value::Object(definition.body).to_string()]);
                },
            ),
            DefinitionCommand::Get { name } => output.document(&client.get(self.path(&name)?)?.body),
            DefinitionCommand::Put { name, body } => {
                let request = Request::new(Method::PUT, self.path(&name)?).json(body::read(&body)?);
                let response = self.edit(client, request)?;

                let definition: Definition = response.read()?;
                print_warnings(&definition);
                let mut message =
                    format!("{noun} {name}: {}", if response.status == 201 { "created" } else { "replaced" });
                if self.kind == DefinitionKind::Rule && !output.json {
                    message.extend(rule_warning(client, &name, &response.body));
                }
                if self.kind == DefinitionKind::Policy && !output.json && selects_no_twin(client, &name, &definition) {
                    message.push_str("; its `where` matches no twins yet");
                }
                if self.kind == DefinitionKind::Template {
                    message = format!(
                        "{message}; existing twins get its `tags` and `desired` only by `twinctl change start ID --template {name}`"
                    );
                }
                if self.kind == DefinitionKind::Sink && omits_alarms(&definition) {
                    message
                        .push_str(r#"; it sends no alarms, because it has `readings`: add "send": ["alarm"] for both"#);
                }
                message.extend(definition.paused.map(|why| format!("; paused, because {why}")));
                message.extend(definition.secret.map(|secret| format!("; signing secret (shown only once): {secret}")));
                report(output, &response.body, &message)
            }
            DefinitionCommand::Delete { name } => {
                self.edit(client, Request::new(Method::DELETE, self.path(&name)?))?;
                report(output, "", &format!("{noun} {name}: deleted{}", self.on_delete))
            }
        }
    }
}

/// Returns true if the sink omits alarms only because it has `readings` but no `send`.
fn omits_alarms(Definition { body, .. }: &Definition) -> bool {
    body.get("readings").and_then(Value::as_array).is_some_and(|readings| !readings.is_empty())
        && body.get("send").is_none_or(Value::is_null)
        && body.get("format").is_some_and(|format| format != "influx")
}

/// Describes a sink's dropped items, if any were dropped recently.
pub(in crate::commands) fn sink_drops(sink: &Definition) -> Option<String> {
    let cells = || sink.cells.values().filter_map(|cell| cell.as_ref()?.queue.as_ref()?.drops.as_ref());
    let latest = cells().max_by_key(|drops| &drops.last_at)?;
    let total: u64 = cells().map(|drops| drops.total).sum();
    let reason = latest.reason.as_deref().unwrap_or("the reason is in the log of the node that led then");
    Some(format!("dropped {total} item{}, last at {}: {reason}", if total == 1 { "" } else { "s" }, latest.last_at))
}

fn add_sink(table: &mut TextTable, sink: Definition) {
    let queues = || sink.cells.values().filter_map(|cell| cell.as_ref()?.queue.as_ref());
    let silent_cell = sink.cells.iter().find(|(_, cell)| cell.is_none());
    let state = match (&sink.paused, queues().find_map(|queue| queue.error.as_ref()), silent_cell) {
        (Some(why), ..) => format!("paused: {why}"),
        (_, Some(error), _) => format!("failing: {error}"),
        (.., Some((cell, _))) => format!("unknown: cell {cell} (Raft group) is not responding"),
        _ => String::new(),
    };
    let state = match sink_drops(&sink) {
        Some(drops) if state.is_empty() => drops,
        Some(drops) => format!("{state}; {drops}"),
        None if state.is_empty() => "ok".to_owned(),
        None => state,
    };
    let format = sink.body.get("format").and_then(Value::as_str).unwrap_or_default().to_owned();
    let queued = queues().map(|queue| queue.items).sum::<u64>().to_string();
    table.row([sink.name, format, sink.endpoint.unwrap_or_else(|| "-".to_owned()), queued, state]);
}
