//! `twinctl change start --template NAME`: builds a change's list from the differences between a template and the
//! existing twins that it selects.

use std::collections::{BTreeMap, HashMap};

use serde::Deserialize;
use serde_json::{Map, Value};
use twin_api::changes::{Change, ChangeListed};
use twin_client::{Definition, DefinitionKind, Method, Request};
use twin_core::id_pattern::{IdPattern, selects};
use twin_core::ids::{SiteId, TwinId};

use super::view::{check_started, describe};
use super::{counted, path_of, preview};
use crate::cli::ChangeStartArgs;
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::{BULK_FAILURES_SHOWN_MAX, LIST_TIMEOUT, TEMPLATE_TWINS_MAX};
use crate::output::{self, ResultPrinter};
use crate::table::{TextTable, printable};

const SECTIONS: [&str; 2] = ["tags", "desired"];

/// The differences between a template's values and those of the twins that it selects.
#[derive(Default)]
pub(super) struct TemplateDifferences {
    /// The NDJSON lines to upload as the change's list: one patch for each twin that differs.
    lines: Vec<String>,
    /// Maps each property, old value and new value to the number of affected twins and an example twin's id.
    counts: BTreeMap<[String; 3], (u64, String)>,
    /// The template's `desired`, as JSON.
    desired: String,
}

#[derive(Deserialize)]
struct Page<T> {
    items: Vec<T>,
}

/// Calls `visit` for each twin that the template selects. `columns` names the values to query.
fn each_twin(
    client: &Client,
    template: &Definition,
    columns: &str,
    mut visit: impl FnMut(&str, &Value),
) -> Result<(), CommandError> {
    let text = |member| template.body.get(member).and_then(Value::as_str);
    let pattern = text("id").map(IdPattern::parse).transpose().map_err(CommandError::Usage)?;
    let by_id = pattern.as_ref().map_or_else(|| "IS_DEFINED(deviceId)".to_owned(), IdPattern::wide_condition);
    let query = format!("SELECT {columns} FROM devices WHERE {by_id} AND ({})", text("where").unwrap_or(&by_id));

    let mut count = 0;
    crate::commands::query::each_item(client, &query, |twin: Value| {
        let id = twin["deviceId"].as_str().and_then(|id| TwinId::new(id).ok());
        let site = twin["site"].as_str().and_then(|site| SiteId::new(site).ok());
        if let Some((id, _)) = id.zip(site).filter(|(id, site)| selects(pattern.as_ref(), id, site)) {
            count += 1;
            visit(id.as_str(), &twin);
        }
        if count > TEMPLATE_TWINS_MAX {
            return Err(CommandError::Usage(format!(
                "template {} selects more than {TEMPLATE_TWINS_MAX} twins: use --where",
                template.name
            )));
        }
        Ok(())
    })
}

/// Returns a patch with the values of `wanted` that differ from `present` and that no `earlier` template sets. Calls
/// `note` with the path, old value and new value of each difference.
fn patch(
    at: &str,
    wanted: &Value,
    present: &Value,
    earlier: &[&Value],
    note: &mut dyn FnMut([String; 3]),
) -> Option<Value> {
    let Value::Object(members) = wanted else {
        let is_same = wanted == present || wanted.as_f64().is_some_and(|number| present.as_f64() == Some(number));
        let differs = !is_same && earlier.iter().all(|value| value.is_null());
        return differs.then(|| {
            note([
                at.to_owned(),
                if present.is_null() { "none".to_owned() } else { present.to_string() },
                wanted.to_string(),
            ]);
            wanted.clone()
        });
    };

    let mut patched = Map::new();
    for (name, value) in members.iter().filter(|_| earlier.iter().all(|value| value.is_null() || value.is_object())) {
        let earlier: Vec<&Value> = earlier.iter().map(|value| &value[name]).collect();
        patched.extend(
            patch(&format!("{at}.{name}"), value, &present[name], &earlier, note).map(|value| (name.clone(), value)),
        );
    }
    (!patched.is_empty()).then_some(Value::Object(patched))
}

impl TemplateDifferences {
    pub(super) fn find(client: &Client, name: &str) -> Result<Self, CommandError> {
        let templates = client.get(DefinitionKind::Template.path())?.read::<Page<Definition>>()?.items;
        let at = templates.iter().position(|template| template.name == name);
        let at = at.ok_or_else(|| CommandError::NotFound { noun: "template", name: name.to_owned() })?;
        let values: Vec<Value> = templates.iter().map(|template| Value::Object(template.body.clone())).collect();
        if values[at].to_string().contains(twin_automation::SITE_TAG_PREFIX) {
            return Err(CommandError::Usage(format!(
                "template {name} reads site tags: roll it out with [converge] and `twinctl config apply`"
            )));
        }

        let overlaps = |other: &Value| {
            SECTIONS.iter().any(|section| {
                other[section].as_object().into_iter().flatten().any(|(key, _)| !values[at][section][key].is_null())
            })
        };
        let mut earlier: HashMap<String, Vec<&Value>> = HashMap::new();
        for (template, values) in templates[..at].iter().zip(&values).filter(|(_, values)| overlaps(values)) {
            each_twin(client, template, "deviceId, site", |id, _| {
                earlier.entry(id.to_owned()).or_default().push(values);
            })?;
        }

        let mut found = Self { desired: values[at]["desired"].to_string(), ..Self::default() };
        each_twin(client, &templates[at], "*", |id, twin| {
            let mut line = Map::new();
            for (section, present) in SECTIONS.into_iter().zip([&twin["tags"], &twin["properties"]["desired"]]) {
                let earlier: Vec<&Value> =
                    earlier.get(id).into_iter().flatten().map(|values| &values[section]).collect();
                let mut note = |difference| found.counts.entry(difference).or_insert_with(|| (0, id.to_owned())).0 += 1;
                let wanted = values[at].get(section);
                line.extend(
                    wanted
                        .and_then(|wanted| patch(section, wanted, present, &earlier, &mut note))
                        .map(|patch| (section.to_owned(), patch)),
                );
            }
            if !line.is_empty() {
                line.insert("id".to_owned(), id.into());
                found.lines.push(Value::Object(line).to_string());
            }
        })?;
        Ok(found)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    pub(super) fn desired(&self) -> &str {
        &self.desired
    }

    pub(super) fn show(&self, output: ResultPrinter, start: &ChangeStartArgs) -> Result<(), CommandError> {
        if output.json && start.dry_run {
            return self.lines.iter().try_for_each(|line| output::line(line));
        } else if self.is_empty() {
            return preview::show(start, "no twin differs from the template\n");
        }
        let mut table = TextTable::new(&["PROPERTY", "OLD", "NEW", "TWINS", "EXAMPLE"]);
        for (difference, (twins, example)) in &self.counts {
            table.row(difference.iter().cloned().chain([twins.to_string(), example.clone()]));
        }
        preview::show(start, &format!("{} to change\n{}", counted(self.lines.len() as u64, "twin"), table.render()))
    }

    /// Uploads the differences to a change that is waiting for its list.
    pub(super) fn send(&self, client: &Client, output: ResultPrinter, change: &Change) -> Result<(), CommandError> {
        let id = printable(&change.id);
        let (change, response) = send_list(client, change, &self.lines)?;
        output::line(&if output.json {
            response
        } else {
            format!("{}; follow its progress with `twinctl change watch {id}`", describe(&change))
        })
    }
}

/// Uploads NDJSON lines to a change that is waiting for a list. Returns the change and the raw response.
pub(in crate::commands) fn send_list(
    client: &Client,
    change: &Change,
    lines: &[String],
) -> Result<(Change, String), CommandError> {
    let id = printable(&change.id);
    if change.state != "listing" {
        return Err(CommandError::ChangeStopped {
            change: format!("{} already, so nothing was started; use a new id", describe(change)),
        });
    }

    let request = Request::new(Method::PUT, path_of(&change.id)?.segment("twins")?).wait_longer(LIST_TIMEOUT);
    let response = client.ask(request.body("application/x-ndjson", lines.join("\n").into_bytes()))?;
    let ChangeListed { change, refused, faults, .. } = response.read()?;

    for fault in faults.iter().take(BULK_FAILURES_SHOWN_MAX as usize) {
        eprintln!("{}", printable(&format!("{}: {}", fault.device_id.as_deref().unwrap_or("-"), fault.detail)));
    }
    if refused > 0 {
        let change = format!(
            "change {id} is held: {} cannot be changed; skip them with `twinctl change resume {id}`",
            counted(refused, "twin")
        );
        return Err(CommandError::ChangeStopped { change });
    }
    check_started(&change)?;
    Ok((change, response.body))
}
