//! Gives a new twin the values of its templates, in the turn that creates it.

use twin_core::command::{Precondition, TwinCommand};
use twin_core::history::Author;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::twin::{HookedTurn, Twin};
use twin_core::value::{Members, Value};

use crate::definitions::{Definitions, InitialValues, draft};
use crate::limits::TEMPLATES_NAMED_MAX;

/// The name of the alarm for a twin that its device created, but whose template values were refused.
pub(super) const FAILED_ALARM: &str = "template-failed";

/// Adds the templates' values to a user's command for a twin that does not exist. If any values are added, returns a
/// draft of the twin that has only the tags that the user gave.
pub(super) fn complete_command(definitions: &Definitions, id: &TwinId, command: &mut TwinCommand) -> Option<Twin> {
    let (site, tags, desired) = match command.bare_mut() {
        TwinCommand::Once(once) => return complete_command(definitions, id, &mut once.change),
        TwinCommand::Put { site, tags, desired, .. } => {
            (site, tags.get_or_insert_with(Value::empty_object), Some(desired.get_or_insert_with(Value::empty_object)))
        }
        TwinCommand::PutBriefly { site, tags, desired, precondition, credentials } => {
            // Imports, moves and replacements use this command too, and must not get default `desired` values such as a
            // price.
            let is_registration = credentials.is_some() && *precondition == Precondition::Absent;
            (
                site,
                tags.get_or_insert_with(Value::empty_object),
                is_registration.then(|| desired.get_or_insert_with(Value::empty_object)),
            )
        }
        _ => return None,
    };

    let site = site.clone().unwrap_or_else(SiteId::default_site);
    let Value::Object(tags) = tags else { return None };
    let values = definitions.initial_values(id, &site, tags);
    let own = (!values.templates.is_empty()).then(|| draft(id, &site, tags))?;

    InitialValues::fill(tags, &values.tags);
    if let Some(Value::Object(desired)) = desired {
        InitialValues::fill(desired, &values.desired);
    }
    Some(own)
}

/// Is this a command by which a device may create its twin?
pub(super) fn is_of_device(command: &TwinCommand) -> bool {
    matches!(command.bare(), TwinCommand::Attach { .. } | TwinCommand::ChangeBoth { .. })
}

/// Adds the templates' values to a twin that its device has just created. On error, the twin is kept without these
/// values, so that its reports are still accepted.
pub(super) fn complete_twin(definitions: &Definitions, hooked: &mut HookedTurn<'_>) -> Result<(), Refusal> {
    let twin = hooked.twin();
    let (Some(site), Some(Value::Object(own))) =
        (twin.site(), twin.desired().map(twin_core::section::Section::to_value))
    else {
        return Ok(());
    };
    let values = definitions.initial_values(twin.id(), site, &Members::new());
    if values.templates.is_empty() {
        return Ok(());
    }

    let mut desired = own.clone();
    InitialValues::fill(&mut desired, &values.desired);
    let names: Vec<&str> = values.templates.iter().map(DefinitionName::as_str).take(TEMPLATES_NAMED_MAX).collect();
    let author = Author { template: Some(names.join(", ").into()), ..Author::default() };

    // The twin is new, so filters check all of its values, as a change from an absent twin.
    let absent = Twin::absent(twin.id().clone());
    let check = |_: &Twin, after: &Twin| definitions.check_filters(&absent, after);
    hooked.patch_new_twin(
        Value::Object(values.tags),
        Value::Object(InitialValues::beyond(&desired, &own)),
        author,
        &check,
    )
}
