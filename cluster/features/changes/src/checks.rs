//! Checks a plan, or a line of a list, before it is stored.

use twin_content::Contents;
use twin_core::aws;
use twin_core::command::{ChangeKind, SectionChange};
use twin_core::content::{NAME_PREFIX, names_in_value};
use twin_core::limits::CALL_BYTES_MAX;
use twin_core::numbers::{Version, WallTime};
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::section::{NoMetadata, PropertyMetadata, Section, Versioned};
use twin_core::time_text::rfc3339;
use twin_core::value::Value;

use crate::confirmation::ConfirmationRules;
use crate::feature::Changes;
use crate::find::query;
use crate::limits::{CHANGE_PREFETCH_CONTENTS_MAX, START_AGE_MS_MAX};
use crate::model::{ChangePlan, ChangeTargets};

/// The paths under which a patch of `desired` is nested in other request formats: Twinmesh's, Azure's and AWS's.
const DESIRED_WRAPPERS: [&str; 3] = ["desired", "properties.desired", "state.desired"];

/// Refuses a plan whose patches, payload or conditions are invalid.
pub(crate) fn check_plan(plan: &ChangePlan) -> Result<(), Refusal> {
    // An Azure job accepts any property name, as Azure IoT Hub does.
    let check = if plan.job.is_some() { check_document_rules } else { check_patches };
    check(plan.tags.as_ref(), plan.desired.as_ref())?;
    plan.call_payload().check_within("method call", CALL_BYTES_MAX)?;
    if let ChangeTargets::Where(condition) = &plan.targets {
        query(condition)?;
    }
    ConfirmationRules::parse(&plan.options)?;
    Ok(())
}

/// Refuses a new change whose start time is long past, as with last year's date for next month's offer.
pub(crate) fn check_start(plan: &ChangePlan, now: WallTime) -> Result<(), Refusal> {
    let Some(start) = plan.start_at.filter(|start| now.get().saturating_sub(start.get()) > START_AGE_MS_MAX) else {
        return Ok(());
    };
    let message =
        format!("the start time {} is over a day ago: check the date, or omit it to start now", rfc3339(start));
    Err(Refusal::Invalid { message })
}

/// Checks one line of a change's list of twins. A line must not set an AWS job, because a restore looks only at a
/// change's plan to find out whether the change sets jobs.
pub(crate) fn check_line(tags: Option<&Value>, desired: Option<&Value>) -> Result<(), Refusal> {
    if desired.is_some_and(aws::sets_job) {
        return Err(aws::refuse_job());
    }
    check_patches(tags, desired)
}

/// Refuses patches that no twin could accept, that are wrapped in their section's name, or that have a truncated
/// content name.
fn check_patches(tags: Option<&Value>, desired: Option<&Value>) -> Result<(), Refusal> {
    check_unwrapped("tags", tags, &["tags"])?;
    check_unwrapped("desired", desired, &DESIRED_WRAPPERS)?;
    if let Some(name) = desired.and_then(truncated_content_name) {
        let message = format!(
            "{name:?} names no content, because its hash has fewer than 64 digits: copy it from `twinctl content list`"
        );
        return Err(Refusal::Invalid { message });
    }
    check_document_rules(tags, desired)
}

/// Finds a content name whose hash is truncated. Hashes of up to 40 digits are accepted, since they may be another
/// system's MD5 or SHA-1.
fn truncated_content_name(value: &Value) -> Option<&str> {
    match value {
        Value::Object(members) => members.values().find_map(truncated_content_name),
        Value::Array(items) => items.iter().find_map(truncated_content_name),
        value => {
            let text = value.as_str()?;
            let digits = text.strip_prefix(NAME_PREFIX)?.bytes().take_while(u8::is_ascii_hexdigit).count();
            (41..64).contains(&digits).then_some(text)
        }
    }
}

/// Refuses a patch that is wrapped in one of `wrappers`. Only an object counts as a wrapper, so `null` can remove a
/// wrapper that an earlier change has written.
fn check_unwrapped(section: &str, patch: Option<&Value>, wrappers: &[&str]) -> Result<(), Refusal> {
    let is_object = |path: &str| {
        let found = patch.and_then(|patch| path.split('.').try_fold(patch, |value, key| value.as_object()?.get(key)));
        matches!(found, Some(Value::Object(_)))
    };
    let Some(wrapper) = wrappers.iter().find(|wrapper| is_object(wrapper)) else { return Ok(()) };
    let message = format!(
        "the patch of `{section}` is wrapped in `{wrapper}`, so it would write to `{section}.{wrapper}`: give only the members inside"
    );
    Err(Refusal::Invalid { message })
}

fn check_document_rules(tags: Option<&Value>, desired: Option<&Value>) -> Result<(), Refusal> {
    check_section::<NoMetadata>(tags).and_then(|()| check_section::<Versioned>(desired))
}

fn check_section<S: PropertyMetadata>(patch: Option<&Value>) -> Result<(), Refusal> {
    let now = WallTime::default();
    let Some(patch) = patch else { return Ok(()) };
    let mut section = Section::<S>::new(Version::new(1), now);
    let ops = section.ops_of(SectionChange { at: Path::root(), kind: ChangeKind::Merge(patch.clone()) })?;
    section.apply(ops, now).map(drop)
}

impl Changes {
    /// Refuses a plan that names missing or empty content, or that sets `prefetch` but names no content or too
    /// many contents.
    pub(crate) async fn check_contents(&self, plan: &ChangePlan) -> Result<(), Refusal> {
        let count = plan.contents().len();
        if plan.options.prefetch_ms.is_some() && !(1..=CHANGE_PREFETCH_CONTENTS_MAX).contains(&count) {
            let message = format!(
                "`prefetch` needs 1 to {CHANGE_PREFETCH_CONTENTS_MAX} content references (content/SHA256) in `desired`, but it has {count}"
            );
            return Err(Refusal::Invalid { message });
        }
        let sent = plan.desired.as_ref().or_else(|| plan.method.as_ref()?.payload.as_ref());
        if sent.is_some_and(|sent| !names_in_value(sent).is_empty()) {
            self.cell.feature::<Contents>().catch_up().await?;
        }
        self.content_fault(sent)?.map_or(Ok(()), Err)
    }

    /// Returns the refusal of a patch that names an empty content, or one that this node's copy of the registry lacks.
    /// Must be called on the first cell's leader.
    pub(crate) fn content_fault(&self, desired: Option<&Value>) -> Result<Option<Refusal>, Refusal> {
        for content in desired.map_or_default(names_in_value) {
            let fault = match self.cell.feature::<Contents>().info(content)? {
                None => "does not exist: upload it first, with `twinctl content put`",
                Some(info) if info.size_bytes == 0 => "is an empty file: check the file, and upload it again",
                Some(_) => continue,
            };
            return Ok(Some(Refusal::Invalid { message: format!("content/{content} {fault}") }));
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{AzureJobFields, ChangeRow, ChangeStage};

    fn plan() -> ChangePlan {
        ChangeRow::for_tests(ChangeStage::Changing).plan
    }

    #[test]
    fn a_wrapped_patch_is_refused_unless_it_removes_the_wrapper_or_is_a_job() {
        let json = |text: &str| twin_core::json::parse(text.as_bytes(), "test").ok();
        for (tags, desired, is_wrapped) in [
            ("", r#"{"desired": {"price": 1}}"#, true),
            ("", r#"{"tags": {"a": 1}, "properties": {"desired": {"price": 1}}}"#, true),
            ("", r#"{"state": {"desired": {"price": 1}}}"#, true),
            (r#"{"tags": {"a": 1}}"#, "", true),
            (r#"{"tags": null}"#, r#"{"desired": null}"#, false),
            ("", r#"{"desired": 4, "fan": {"desired": {"rpm": 1}}, "tags": {"a": 1}}"#, false),
        ] {
            let plan = ChangePlan { tags: json(tags), desired: json(desired), ..plan() };
            assert_eq!(check_plan(&plan).is_err(), is_wrapped, "{tags} {desired}");
            assert_eq!(check_plan(&ChangePlan { job: Some(AzureJobFields::default()), ..plan }), Ok(()));
        }
    }
}
