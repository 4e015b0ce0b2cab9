//! `twinctl behaviour test --steps`: runs code on a synthetic twin in a local runner, and checks its outputs.

use std::path::Path;

use twin_automation::{BehaviourOutput, Body, CauseKind, LocalTime, TwinSnapshot};
use twin_core::json::{self, to_compact};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_core::time_text::parse_time;
use twin_core::value::Value;
use twin_runner::{Code, Runner, RunnerCommand};

use super::code_file::{self, CodeFile};
use crate::commands::body::read_given;
use crate::failure::CommandError;
use crate::output::{ResultPrinter, line};
use crate::table::printable;

/// The initial simulated time, 2027-01-01T00:00:00Z. It applies until a step sets `now`.
const START: WallTime = WallTime::new(1_798_761_600_000);

/// The state of the simulated twin, carried from one step to the next.
struct Trial {
    snapshot: TwinSnapshot,
    now: WallTime,
    runner: Runner,
    code: Code,
}

pub(in crate::commands) fn run(output: ResultPrinter, code: &Path, steps: &Path) -> Result<(), CommandError> {
    let invalid = |why: String| CommandError::Usage(format!("{}: {why}", steps.display()));
    let file = json::parse(read_given(&steps.to_string_lossy())?.as_bytes(), "the file")
        .map_err(|error| invalid(error.to_string()))?;
    let (snapshot, steps) = parse(&file).map_err(|refusal| invalid(refusal.to_string()))?;

    let bytes = match code_file::read(code)? {
        CodeFile::JavaScript(text) => text.into_bytes(),
        CodeFile::Wasm(bytes) => bytes,
    };
    let name = code.file_name().unwrap_or_default().to_string_lossy();
    let unusable = |failure: twin_runner::Failure| CommandError::TurnFailed(printable(&failure.to_string()));
    let code = Code::new(&name, bytes.into()).map_err(unusable)?;

    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut trial = Trial { snapshot, now: START, runner: Runner::new(RunnerCommand::this_program()), code };
        trial.runner.check(&trial.code).await.map_err(unusable)?;

        let mut failed = 0;
        for (number, step) in (1..).zip(steps) {
            let difference = trial.step(step).await.map_err(|refusal| invalid(format!("step {number}: {refusal}")))?;
            failed += usize::from(difference.is_some());
            line(&match difference {
                _ if output.json => {
                    serde_json::json!({"step": number, "ok": difference.is_none(), "difference": difference})
                        .to_string()
                }
                Some(difference) => format!("step {number}: FAILED: {}", printable(&difference)),
                None => format!("step {number}: ok"),
            })?;
        }

        if failed == 0 {
            Ok(())
        } else {
            Err(CommandError::TurnFailed(format!("{failed} of {} steps failed", steps.len())))
        }
    })
}

fn parse(file: &Value) -> Result<(TwinSnapshot, &[Value]), Refusal> {
    let file = Body::new(file, twin_core::path::Path::root(), "a file of steps", &["twin", "steps"])?;
    let steps = file.read("steps", "a list of at least one step", |steps| match steps {
        Value::Array(steps) if !steps.is_empty() => Some(&steps[..]),
        _ => None,
    })?;

    let empty = Value::empty_object();
    let twin = Body::new(
        file.get("twin").unwrap_or(&empty),
        file.path("twin"),
        "a twin",
        &["id", "site", "tags", "desired", "reported", "state"],
    )?;
    let section = |name| {
        Ok::<_, Refusal>(
            twin.read(name, "an object", |value| value.as_object().map(|_| value))?.unwrap_or(&empty).clone(),
        )
    };

    let snapshot = TwinSnapshot {
        id: twin
            .text("id")?
            .unwrap_or("test")
            .parse()
            .map_err(|_| twin.invalid("id", "this is not a valid twin id"))?,
        site: twin
            .text("site")?
            .unwrap_or("default")
            .parse()
            .map_err(|_| twin.invalid("site", "this is not a valid site id"))?,
        tags: section("tags")?,
        desired: section("desired")?,
        reported: section("reported")?,
        state: twin.get("state").map(to_compact),
        local_time: None,
    };
    Ok((snapshot, steps.ok_or_else(|| file.missing("steps"))?))
}

impl Trial {
    /// Runs a step. Returns a description of the mismatch if the result is not the expected one.
    async fn step(&mut self, step: &Value) -> Result<Option<String>, Refusal> {
        let malformed = |message: &str| Refusal::Invalid { message: message.to_owned() };
        let causes = CauseKind::ALL.map(CauseKind::name);
        let known = [&causes[..], &["state", "now", "expect", "expectFailure"]].concat();
        let body = Body::new(step, twin_core::path::Path::root(), "a step", &known)?;
        if causes.iter().all(|cause| body.get(cause).is_none()) {
            return Err(malformed(&format!("a step needs one of {}", causes.join(", "))));
        }

        let mut cause = step.as_object().cloned().unwrap_or_default();
        let expected = cause.remove("expect").unwrap_or_else(Value::empty_object);
        Body::new(&expected, body.path("expect"), "an output", BehaviourOutput::MEMBERS)?;
        let expected = expected.as_object().cloned().unwrap_or_default();
        let expected_failure = cause.remove("expectFailure");
        if let Some(now) = cause.remove("now") {
            self.set_time(&now).ok_or_else(|| malformed("`now` must be a time such as 2027-07-01T12:00:00+02:00"))?;
        }

        let cause = self.snapshot.prepare_trial(&Value::Object(cause))?;
        let turn = self.runner.run(&self.code, self.snapshot.input(&cause, self.now).as_bytes()).await;
        for text in &turn.logs {
            eprintln!("log: {}", printable(text));
        }

        let outcome = turn.output.map_err(|failure| failure.to_string()).and_then(|text| {
            self.snapshot.follow(&BehaviourOutput::parse(&text, &cause).map_err(|refusal| refusal.to_string())?);
            json::parse(&text, "the output").map_err(|error| error.to_string())
        });
        Ok(match (outcome, expected_failure) {
            (Err(error), Some(part)) if part.as_str().is_some_and(|part| error.contains(part)) => None,
            (Err(error), _) => Some(error),
            (Ok(_), Some(part)) => {
                Some(format!("expected a failure with {}, but the turn succeeded", to_compact(&part)))
            }
            // An `error` in the output fails the step unless it is expected.
            (Ok(actual), None) => expected.keys().map(|name| &**name).chain(["error"]).find_map(|name| {
                let of = |member: Option<&Value>| as_javascript(serde_json::json!(member));
                let wanted = of(expected.get(name));
                let got = of(actual.as_object().and_then(|members| members.get(name)));
                (wanted != got).then(|| format!("{name}: expected {wanted}, got {got}"))
            }),
        })
    }

    /// Sets the simulated time to `now`, and the site's UTC offset to the offset in `now`.
    fn set_time(&mut self, now: &Value) -> Option<()> {
        let offset_s = jiff::fmt::temporal::Pieces::parse(now.as_str()?).ok()?.to_numeric_offset()?.seconds();
        self.now = parse_time(now.as_str()?)?;
        self.snapshot.local_time = Some(LocalTime { at: self.now, offset_s });
        Some(())
    }
}

/// Turns whole numbers such as `5.0` into integers, as JavaScript writes them.
fn as_javascript(value: serde_json::Value) -> serde_json::Value {
    use serde_json::Value::{Array, Object};
    match value {
        Array(all) => all.into_iter().map(as_javascript).collect(),
        Object(members) => members.into_iter().map(|(name, member)| (name, as_javascript(member))).collect(),
        other => other.to_string().strip_suffix(".0").and_then(|whole| whole.parse().ok()).unwrap_or(other),
    }
}
