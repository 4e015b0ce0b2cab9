//! `twinctl site edits`, and the edit policy options of `twinctl site put`.

use serde_json::{Map, Value};
use twin_api::automation::{EditPolicy, PropertyEdit, SiteEdits};
use twin_client::{ApiPath, Method, Request};

use super::raw_items;
use crate::cli::EditPolicyArgs;
use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::{TextTable, printable};

/// Shows a site's latest edits, a line for each property.
pub(super) fn list(client: &Client, output: ResultPrinter, id: &str, overruled: bool) -> Result<(), CommandError> {
    let path = ApiPath::new("sites").segment(id)?.segment("edits")?;
    let answer = client.get(if overruled { path.query("overruled", "true") } else { path })?;
    if output.json {
        return raw_items::print(&answer, "items");
    }
    let shown = |value: &Value| if value.is_null() { "-".to_owned() } else { value.to_string() };
    let mut table = TextTable::new(&["TIME", "TWIN", "BY", "PROPERTY", "FROM", "TO", "CLUSTER HAD", "OUTCOME"]);
    for edit in answer.read::<SiteEdits>()?.items {
        let outcome = edit.reason.map_or_else(|| edit.state.clone(), |reason| format!("{}: {reason}", edit.state));
        for PropertyEdit { path, from, to, cluster } in edit.changes {
            let at = edit.at.clone();
            let twin = edit.device_id.clone();
            let by = format!("{} via {}", edit.by, edit.gateway);
            table.row([at, twin, by, path, shown(&from), shown(&to), shown(&cluster), outcome.clone()]);
        }
    }
    output::text(&table.render())
}

/// Updates the given members of a site's edit policy. Returns the policy formatted for display, or an empty string if
/// no member is given.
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
    let policy: EditPolicy = client.ask(request.json(Value::from(body).to_string()))?.read()?;
    let listed =
        |pointers: &[String]| if pointers.is_empty() { "none".to_owned() } else { printable(&pointers.join(",")) };
    Ok(format!("  editable {}  guards {}", listed(&policy.editable), listed(&policy.guards)))
}
