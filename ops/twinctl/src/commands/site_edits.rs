//! `twinctl site edits`, and the edit policy of `twinctl site put`.

use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use twin_client::{ApiPath, Method, Request};

use crate::cli::EditPolicyArgs;
use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::{TextTable, printable};

/// The edits, each as it was sent.
#[derive(Deserialize)]
struct EditsResponse {
    items: Vec<Box<RawValue>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct EditView {
    at: String,
    device_id: String,
    gateway: String,
    by: String,
    state: String,
    reason: Option<String>,
    changes: Vec<PropertyEditView>,
}

#[derive(Deserialize)]
struct PropertyEditView {
    path: String,
    from: Value,
    to: Value,
    cluster: Value,
}

#[derive(Deserialize)]
struct EditPolicyView {
    editable: Vec<String>,
    guards: Vec<String>,
}

/// Shows a site's latest edits, a line for each property.
pub(super) fn list(client: &Client, output: ResultPrinter, id: &str, overruled: bool) -> Result<(), CommandError> {
    let path = ApiPath::new("sites").segment(id)?.segment("edits")?;
    let answer = client.get(if overruled { path.query("overruled", "true") } else { path })?;
    let EditsResponse { items } = answer.read()?;
    if output.json {
        return items.iter().try_for_each(|edit| output::line(edit.get()));
    }
    let shown = |value: &Value| if value.is_null() { "-".to_owned() } else { value.to_string() };
    let mut table = TextTable::new(&["TIME", "TWIN", "BY", "PROPERTY", "FROM", "TO", "CLUSTER HAD", "OUTCOME"]);
    for edit in &items {
        let edit: EditView =
            serde_json::from_str(edit.get()).map_err(|error| answer.not_understood(error.to_string()))?;
        let outcome = edit.reason.map_or_else(|| edit.state.clone(), |reason| format!("{}: {reason}", edit.state));
        for PropertyEditView { path, from, to, cluster } in edit.changes {
            let (at, twin, by) = (edit.at.clone(), edit.device_id.clone(), format!("{} via {}", edit.by, edit.gateway));
            table.row([at, twin, by, path, shown(&from), shown(&to), shown(&cluster), outcome.clone()]);
        }
    }
    output::text(&table.render())
}

/// Sets the members of a site's policy that are given. Returns the policy in words; empty if none is given.
pub(super) fn set_policy(client: &Client, id: &str, args: EditPolicyArgs) -> Result<String, CommandError> {
    let mut body = Map::new();
    for (member, pointers) in [("editable", args.editable), ("guards", args.edit_guards)] {
        if let Some(pointers) = pointers {
            let pointers: Vec<&str> =
                pointers.split(',').map(str::trim).filter(|pointer| !pointer.is_empty()).collect();
            body.insert(member.to_owned(), pointers.into());
        }
    }
    if let Some(seconds) = args.offline_for {
        body.insert("offlineFor".to_owned(), format!("PT{seconds}S").into());
    }
    if body.is_empty() {
        return Ok(String::new());
    }
    let request = Request::new(Method::PATCH, ApiPath::new("sites").segment(id)?.segment("edit-policy")?);
    let policy: EditPolicyView = client.ask(request.json(Value::from(body).to_string()))?.read()?;
    let listed =
        |pointers: &[String]| if pointers.is_empty() { "none".to_owned() } else { printable(&pointers.join(",")) };
    Ok(format!("  editable {}  guards {}", listed(&policy.editable), listed(&policy.guards)))
}
