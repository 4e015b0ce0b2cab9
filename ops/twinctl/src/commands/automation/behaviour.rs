//! `twinctl behaviour`.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use twin_api::automation::{CallReply, MessageInput};
use twin_client::{ApiPath, BehaviourLogLine, BehaviourTest, Definition, DefinitionKind, Key, Method, Request};

use super::code_file::{self, CodeFile};
use super::takeovers::{count_twins, describe_takeovers};
use super::{list, report};
use crate::cli::{BehaviourCommand, BehaviourTestArgs};
use crate::client::Client;
use crate::commands::body;
use crate::commands::twin::keyed;
use crate::failure::CommandError;
use crate::limits::CALL_RETRY_TIME;

use crate::output::ResultPrinter;
use crate::table::{TextTable, printable};

/// Carries out `twinctl behaviour ...`.
pub(in crate::commands) fn run(
    client: &Client,
    output: ResultPrinter,
    command: BehaviourCommand,
) -> Result<(), CommandError> {
    let path = |name: &str| DefinitionKind::Behaviour.path().segment(name);
    match command {
        BehaviourCommand::Test(arguments) => dry_run(client, output, arguments),
        BehaviourCommand::Put { name, file, selector, on, from_sites, from_gateways, run } => {
            let mut body = file.as_deref().map_or_else(|| Ok(json!({})), code)?;
            // Copy the stored settings: a PUT replaces the whole definition, and without `where` the behaviour would
            // take over the twins of other behaviours.
            match stored(client, path(&name)?)? {
                Some(definition) => {
                    for member in ["where", "on", "fromSites", "fromGateways", "run"] {
                        if let Some(value) = definition.get(member) {
                            body[member] = value.clone();
                        }
                    }
                }
                None if selector.is_none() => {
                    return Err(CommandError::Usage(format!(
                        "behaviour {name} is new, so it needs --where; to select all twins, use --where 'IS_DEFINED(deviceId)'"
                    )));
                }
                None => {}
            }

            let taken = selector.as_deref().map_or_default(|selector| describe_takeovers(client, &name, selector));
            if let Some(selector) = selector {
                body["where"] = selector.into();
            }
            if let Some(is_allowed) = from_gateways {
                body["fromGateways"] = is_allowed.into();
            }
            if let Some(run) = run {
                body["run"] = run.into();
            }
            for (member, values) in [("on", on), ("fromSites", from_sites)] {
                if !values.is_empty() {
                    body[member] = values.into_iter().filter(|value| !value.is_empty()).collect::<Value>();
                }
            }

            let note =
                if matches_nothing(client, &body["where"]) { "; the behaviour matches no twins yet" } else { "" };
            let response = client.ask(Request::new(Method::PUT, path(&name)?).json(body))?;
            for line in taken {
                eprintln!("{line}");
            }
            let done = if response.status == 201 { "created" } else { "replaced" };
            report(output, &response.body, &format!("behaviour {name}: {done}{note}"))
        }
        BehaviourCommand::List => {
            let heading = ["BEHAVIOUR", "SCRIPT", "SHA-256", "ON", "RUN", "WHERE"];
            list(client, output, &DefinitionKind::Behaviour.path(), &heading, add_behaviour)
        }
        BehaviourCommand::Get { twin: Some(twin), .. } => {
            let response = client.get(of_twin(&twin, "behaviour")?)?;
            // Skip this hint if the definition cannot be read, as with a site token.
            if let Some(name) = response.read::<Value>()?["behaviour"].as_str()
                && stored(client, path(name)?).ok().flatten().is_some_and(|definition| definition["run"] == "store")
            {
                eprintln!(
                    "this behaviour runs in the store: read its state from the agent on the twin's gateway, at GET /v1/twins/{twin}"
                );
            }
            output.document(&response.body)
        }
        BehaviourCommand::Get { name, .. } => output.document(&client.get(path(&name.unwrap_or_default())?)?.body),
        BehaviourCommand::Logs { name } => {
            if stored(client, path(&name)?)?.is_some_and(|definition| definition["run"] == "store") {
                eprintln!(
                    "behaviour {name} runs in the store and logs on each gateway: read those logs with `twinctl \
                     gateway logs`"
                );
            }
            let path = path(&name)?.segment("logs")?;
            list(client, output, &path, &["TIME", "TWIN", "LINE"], |table, line: BehaviourLogLine| {
                table.row([
                    line.at,
                    line.device_id,
                    if line.error { format!("error: {}", line.text) } else { line.text },
                ]);
            })
        }
        BehaviourCommand::Rollback { name } => {
            let response = client.ask(Request::new(Method::POST, path(&name)?.segment("rollback")?))?;
            report(output, &response.body, &format!("behaviour {name}: previous version restored"))
        }
        BehaviourCommand::Delete { name } => {
            client.ask(Request::new(Method::DELETE, path(&name)?))?;
            report(output, "", &format!("behaviour {name}: deleted, with its state and alarms"))
        }
        BehaviourCommand::Call { twin, name, payload, idempotency_key } => {
            let payload = parse("the payload", payload.as_deref().unwrap_or("null"))?;
            let request = Request::new(Method::POST, of_twin(&twin, "calls")?.segment(&name)?)
                .json_of(&MessageInput { payload: Some(payload) });
            let response = client
                .retrying_for(CALL_RETRY_TIME)
                .ask(request.key(&idempotency_key.map_or(Key::Generated, Key::Given)))?;
            output.document(&response.read::<CallReply>()?.reply.to_string())
        }
        BehaviourCommand::Send { twin, name, payload, idempotency_key } => {
            let payload = parse("the payload", payload.as_deref().unwrap_or("null"))?;
            let request = Request::new(Method::POST, of_twin(&twin, "messages")?.segment(&name)?);
            let response =
                client.ask(keyed(request.json_of(&MessageInput { payload: Some(payload) }), idempotency_key)?)?;
            report(output, &response.body, &format!("message {name} to {twin}: accepted"))
        }
    }
}

/// Reads a behaviour's definition; `None` if it does not exist.
fn stored(client: &Client, path: ApiPath) -> Result<Option<Value>, CommandError> {
    match client.get(path) {
        Ok(response) => response.read().map(Some),
        Err(CommandError::Refused(problem)) if problem.status == 404 => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns true if the condition is known to select no twin, for example because of a typo.
fn matches_nothing(client: &Client, condition: &Value) -> bool {
    condition.as_str().is_some_and(|condition| count_twins(client, condition).is_ok_and(|count| count == 0))
}

fn dry_run(client: &Client, output: ResultPrinter, arguments: BehaviourTestArgs) -> Result<(), CommandError> {
    let BehaviourTestArgs { file, twin, reported, message, event, reminder, call, state, steps: _ } = arguments;
    let mut body = code(&file)?;
    let given = [
        ("reported", reported),
        ("message", message),
        ("event", event),
        ("reminder", reminder),
        ("call", call),
        ("state", state),
    ];
    for (member, text) in given {
        if let Some(text) = text {
            body[member] = parse(&format!("--{member}"), &text)?;
        }
    }

    let path = of_twin(&twin.unwrap_or_default(), "behaviour")?.segment("test")?;
    let response = client.ask(Request::new(Method::POST, path).json(body).only_reads())?;
    let test: BehaviourTest = response.read()?;

    if output.json {
        output.document(&response.body)?;
    } else {
        for line in &test.logs {
            eprintln!("log: {}", printable(line));
        }
        if test.error.is_none() || !test.output.is_null() {
            output.document(&test.output.to_string())?;
        }
    }
    test.error.map_or(Ok(()), |error| Err(CommandError::TurnFailed(printable(&error))))
}

fn add_behaviour(table: &mut TextTable, Definition { name, body, .. }: Definition) {
    let text = |member: &str| body.get(member).and_then(Value::as_str).unwrap_or("-").to_owned();
    let on = body.get("on").and_then(Value::as_array).map(|on| on.iter().filter_map(Value::as_str).collect::<Vec<_>>());
    let (run, default) =
        if text("run") == "store" { ("store", "reported") } else { ("cluster", "reported,message,reminder") };
    let on = on.map_or_else(|| default.to_owned(), |on| on.join(","));
    table.row([name, text("script"), text("sha256").chars().take(12).collect(), on, run.to_owned(), text("where")]);
}

fn of_twin(twin: &str, resource: &str) -> Result<ApiPath, twin_client::Error> {
    ApiPath::new("twins").segment(twin)?.segment(resource)
}

fn parse(what: &str, argument: &str) -> Result<Value, CommandError> {
    serde_json::from_str(&body::read(argument)?).map_err(|error| CommandError::Usage(format!("{what}: {error}")))
}

/// Reads a JavaScript file or a WebAssembly module, and returns a JSON request body that contains the code.
pub(in crate::commands) fn code(file: &Path) -> Result<Value, CommandError> {
    let script = file.file_name().unwrap_or_default().to_string_lossy();
    Ok(match code_file::read(file)? {
        CodeFile::Wasm(bytes) => json!({ "script": script, "module": STANDARD.encode(bytes) }),
        CodeFile::JavaScript(text) => json!({ "script": script, "code": text }),
    })
}
