//! `twinctl change start`

use serde_json::json;
use serde_json::value::RawValue;
use twin_api::changes::{Change, ChangeHalt, ChangeInput, ChangeMethod, ChangeNext, ChangeWave};
use twin_client::{ApiPath, Method, Request};

use super::list::ListFile;
use super::template::TemplateDifferences;
use super::view::{check_started, describe, is_held};
use super::{preview, soak};
use crate::cli::ChangeStartArgs;
use crate::client::{Client, SuccessResponse};
use crate::commands::body;
use crate::failure::CommandError;
use crate::limits::QUERY_TIMEOUT;
use crate::output::{self, ResultPrinter};
use crate::table::printable;

/// The request body. Patches are sent verbatim.
type StartChangeRequest = ChangeInput<Box<RawValue>>;

/// Carries out `twinctl change start`.
pub(super) fn run(client: &Client, output: ResultPrinter, start: &ChangeStartArgs) -> Result<(), CommandError> {
    let patch = |given: &Option<String>| given.as_deref().map(body::verbatim).transpose();
    let mut waves = start.waves.iter().map(|wave| read_wave(wave)).collect::<Result<Vec<_>, _>>()?;
    if waves.last().is_some_and(|last| last.percent != Some(100.0)) {
        waves.push(ChangeWave::of_percent(100.0));
    }
    let wave_count = waves.len();

    let payload = patch(&start.payload)?;
    let request = StartChangeRequest {
        id: start.id.clone(),
        r#where: start.condition.clone(),
        list: (start.from.is_some() || start.template.is_some()).then_some(true),
        desired: patch(&start.desired)?,
        tags: patch(&start.tags)?,
        method: start.method.clone().map(|name| ChangeMethod {
            name,
            payload,
            timeout_seconds: start.method_timeout.map(|seconds| seconds as f64),
        }),
        start_at: start.at.clone(),
        waves: (wave_count > 0).then_some(waves),
        next: start.next.map(|applied_percent| ChangeNext { applied_percent }),
        halt: start.halt.map(|rejected_percent| ChangeHalt { rejected_percent }),
        at_least: start.at_least,
        settle: start.settle.map(|seconds| format!("PT{seconds}S")),
        soak: start.soak.filter(|seconds| *seconds > 0).map(|seconds| format!("PT{seconds}S")),
        approve: start.approve.then_some(true),
        prefetch: start.prefetch.map(|seconds| format!("PT{seconds}S")),
        applied_if: start.applied_if.clone(),
        failed_if: start.failed_if.clone(),
    };

    let waves = request.waves.as_ref().map(|waves| json!(waves).to_string());
    let body = serde_json::to_string(&request).map_err(|error| CommandError::Usage(error.to_string()))?;
    let prices = start.from.as_deref().map(|file| ListFile::open(file, start)).transpose()?;

    let differences = start.template.as_deref().map(|name| TemplateDifferences::find(client, name)).transpose()?;
    if let Some(differences) = &differences {
        differences.show(output, start)?;
        if differences.is_empty() {
            return Ok(());
        }
    }
    match &prices {
        Some(prices) if start.dry_run || start.confirm => prices.preview(client, output, waves)?,
        None if differences.is_none() => check_condition(client, output, start, &body)?,
        _ => {}
    }

    let default_soak_s = if start.soak.is_none() && wave_count > 1 {
        let desired =
            request.desired.as_deref().map(RawValue::get).or(differences.as_ref().map(TemplateDifferences::desired));
        soak::default_seconds(client, start, desired, prices.as_ref())?
    } else {
        None
    };
    if let Some(seconds) = default_soak_s {
        eprintln!(
            "note: the change names content, so each wave soaks for {seconds} s before the next one; set this with --soak"
        );
    }

    if start.dry_run {
        return Ok(());
    } else if start.confirm && !output.yes {
        crate::prompt::confirm(&format!("Start change {}?", printable(&start.id)))?;
    }

    let answer = send(client, request, default_soak_s)?;
    let change: Change = answer.read()?;
    let id = printable(&change.id);
    let state = describe(&change);

    if let Some(differences) = differences {
        return differences.send(client, output, &change);
    }
    if let Some(prices) = prices {
        if change.state == "listing" || is_held(&change) {
            return prices.send(client, output);
        }
        if output.json {
            output::line(&answer.body)?;
        }
        // The node does not keep the original list, so a repeated command cannot be distinguished from a command with
        // different prices.
        let change = format!(
            "the list was not sent: the change already exists with {} twins and is not waiting for a list ({state}). If an earlier run \
             sent the same list, follow it with `twinctl change watch {id}`; for a different list, cancel the change and use a new id",
            change.twins
        );
        return Err(CommandError::ChangeStopped { change });
    }

    if output.json {
        return output::line(&answer.body).and_then(|()| check_started(&change));
    }
    check_started(&change)?;
    if answer.status == 200 && matches!(change.state.as_str(), "completed" | "cancelled") {
        return output::line(&format!("{state} already, so nothing was started; use a new id for a new change"));
    }
    output::line(&format!("{state}; follow its progress with `twinctl change watch {id}`"))
}

/// Sends the request, which is safe to repeat. If the change already exists without the default soak time, repeats the
/// request without it. An explicit `--soak` is never dropped.
fn send(
    client: &Client,
    mut request: StartChangeRequest,
    default_soak_s: Option<u64>,
) -> Result<SuccessResponse, CommandError> {
    let post = |body: &StartChangeRequest| {
        Request::new(Method::POST, ApiPath::new("changes")).json_of(body).wait_longer(QUERY_TIMEOUT)
    };
    let as_typed = post(&request);
    let Some(seconds) = default_soak_s else { return client.ask(as_typed) };
    request.soak = Some(format!("PT{seconds}S"));
    match client.ask(post(&request)) {
        Err(CommandError::Refused(problem)) if problem.is("change-exists") => client.ask(as_typed).inspect(|_| {
            eprintln!("warning: the change has no soak time, because it already existed without one");
        }),
        answer => answer,
    }
}

/// Previews a change that has `--where`. Fails if the condition selects no twin, unless the change is scheduled with
/// `--at`, or already exists and this is not a dry run.
fn check_condition(
    client: &Client,
    output: ResultPrinter,
    start: &ChangeStartArgs,
    body: &str,
) -> Result<(), CommandError> {
    let preview = if start.dry_run || start.confirm {
        preview::run(client, output, start, body)?
    } else {
        // Ignore a failed preview: the node may be temporarily unable to count the twins. The start request itself
        // reports an invalid plan.
        let Ok(preview) = preview::count(client, body) else { return Ok(()) };
        preview
    };
    preview.check_prices(start)?;
    match preview.check() {
        Some(message) if start.at.is_some() => eprintln!("warning: at present, {message}"),
        // If the change already exists, it may have modified the values that its condition tests. An empty selection is
        // then not an error.
        Some(message) if start.dry_run || client.get(super::path_of(&start.id)?).is_err() => {
            return Err(CommandError::ChangeStopped { change: message });
        }
        _ => {}
    }
    Ok(())
}

/// Parses a `--wave` value: a list of sites such as `store-1,store-2`, or a percentage such as `10%`.
pub(in crate::commands) fn read_wave(text: &str) -> Result<ChangeWave, CommandError> {
    if let Some(percent) = text.strip_suffix('%') {
        let wrong = |_| CommandError::Usage(format!("--wave {text}: expected a percentage such as 10%"));
        return Ok(ChangeWave::of_percent(percent.trim().parse().map_err(wrong)?));
    }
    let sites = text.split(',').map(str::trim).filter(|site| !site.is_empty());
    Ok(ChangeWave::of_sites(sites.map(String::from).collect()))
}
