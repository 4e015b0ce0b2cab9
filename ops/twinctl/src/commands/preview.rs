//! Shows what a command would do to coverage, before it is carried out.

use std::io::{IsTerminal as _, stderr, stdin};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use serde_json::Value;
use twin_api::automation::ConfigTest;

use super::change::confirm;
use crate::client::Client;
use crate::failure::CommandError;
use crate::output::ResultPrinter;
use crate::table::printable;

const SPINNER_TICK: Duration = Duration::from_millis(200);

/// Asks the node to audit all twins against a draft configuration. This takes seconds for a million twins.
pub(super) fn audit(client: &Client, draft: Value) -> Result<ConfigTest, CommandError> {
    let style = ProgressStyle::with_template("{spinner} checking the effects on twins ({elapsed})");
    let progress = ProgressBar::new_spinner().with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
    progress.enable_steady_tick(SPINNER_TICK);
    let tested = super::config::test(client, draft);
    progress.finish_and_clear();
    tested
}

/// Warns of a draft's effects, and asks for confirmation of any loss. `losses` lists losses that the caller has already
/// found. Returns whether the user accepted a loss, at the prompt or with `--yes`.
pub(super) fn check(
    client: &Client,
    output: ResultPrinter,
    draft: Value,
    losses: Vec<String>,
) -> Result<bool, CommandError> {
    let (warnings, is_loss) = match audit(client, draft) {
        Ok(tested) => (tested.warnings, tested.loses_coverage || tested.loses_readings),
        Err(CommandError::Refused(problem)) if problem.is("route-not-found") => {
            return Err(CommandError::Refused(problem));
        }
        // The node will refuse the command itself anyway.
        Err(CommandError::Refused(problem)) if problem.status < 500 && problem.status != 429 => (Vec::new(), false),
        Err(error @ CommandError::Refused(_)) => {
            (vec![format!("the twins were not checked for a loss of coverage: {error}")], true)
        }
        Err(error) => return Err(error),
    };
    let is_loss = is_loss || !losses.is_empty();
    warn(&[losses, warnings].concat(), is_loss && output.may_ask())?;
    Ok(is_loss && (output.yes || (output.may_ask() && is_attended())))
}

/// Prints warnings. If `asks` is set and the session is interactive, also asks for confirmation.
pub(super) fn warn(warnings: &[String], asks: bool) -> Result<(), CommandError> {
    for warning in warnings {
        eprintln!("warning: {}", printable(warning));
    }
    if asks && is_attended() { confirm("Continue?") } else { Ok(()) }
}

/// Returns whether the session is interactive: standard input and standard error are terminals.
pub(super) fn is_attended() -> bool {
    stdin().is_terminal() && stderr().is_terminal()
}
