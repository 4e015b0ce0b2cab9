//! Warnings and questions to the user.

use std::io::{IsTerminal as _, stderr, stdin};

use crate::failure::CommandError;
use crate::table::printable;

/// Returns whether the session is interactive: standard input and standard error are terminals.
pub(crate) fn is_attended() -> bool {
    stdin().is_terminal() && stderr().is_terminal()
}

/// Prints warnings. If `asks` is set, also asks for confirmation. Without a terminal, the answer is no.
pub(crate) fn warn(warnings: &[String], asks: bool) -> Result<(), CommandError> {
    for warning in warnings {
        eprintln!("warning: {}", printable(warning));
    }
    if asks && !is_attended() {
        return Err(CommandError::NotApplied(
            "nothing was changed; to confirm without a terminal, add --yes".to_owned(),
        ));
    }
    if asks { confirm("Continue?") } else { Ok(()) }
}

/// Asks a question on standard error, and fails unless standard input answers yes.
pub(crate) fn confirm(question: &str) -> Result<(), CommandError> {
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    stdin().read_line(&mut answer)?;
    if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        return Ok(());
    }
    Err(CommandError::ChangeStopped { change: "not confirmed: nothing was changed".to_owned() })
}
