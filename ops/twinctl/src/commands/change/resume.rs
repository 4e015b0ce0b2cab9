//! `twinctl change resume` and `approve`

use twin_api::changes::Change;
use twin_client::{Method, Request};

use super::view::{check_started, describe};
use super::{counted, path_of};
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::QUERY_TIMEOUT;
use crate::output::{self, ResultPrinter};

/// The two commands that let a paused change continue.
#[derive(Clone, Copy)]
pub(super) enum Release {
    Resume,
    Approve,
}

/// Describes the next wave, then resumes or approves the change.
pub(super) fn run(
    client: &Client,
    output: ResultPrinter,
    id: &str,
    release: Release,
    asks: bool,
) -> Result<(), CommandError> {
    let before =
        client.ask(Request::get(path_of(id)?).wait_longer(QUERY_TIMEOUT)).and_then(|answer| answer.read::<Change>());
    let shown_wave = before.as_ref().ok().map(|change| change.wave.to_string());
    match before {
        Ok(change) => {
            if let Some(next) = &change.next_wave {
                eprintln!(
                    "{}\nnext: {} in {} (wave {})",
                    describe(&change),
                    counted(next.twins, "twin"),
                    counted(next.sites, "site"),
                    next.wave
                );
            } else if change.state == "listing" && change.twins > 0 {
                eprintln!(
                    "next: {} to change; the price list's invalid lines are skipped",
                    counted(change.twins, "twin")
                );
            }
        }
        Err(error) if asks => return Err(error),
        // Reading the counts fails while a cell has no leader, but resuming still works.
        Err(_) => {}
    }

    let (question, path) = match release {
        Release::Resume => ("Resume the change?", path_of(id)?.segment("resume")?),
        Release::Approve => {
            // Name the wave explicitly. Another user may approve it meanwhile, and this approval must then not apply to
            // a later wave.
            let path = path_of(id)?.segment("approve")?;
            ("Approve the next wave?", path.query_if("wave", shown_wave.as_deref()))
        }
    };
    if asks && !output.yes {
        crate::prompt::confirm(question)?;
    }

    let answer = client.ask(Request::new(Method::POST, path))?;
    let change: Change = answer.read()?;
    if output.json {
        output::line(&answer.body)?;
    }
    check_started(&change)?;
    if change.state == "listing" {
        return Err(CommandError::ChangeStopped { change: describe(&change) });
    }
    if output.json { Ok(()) } else { output::line(&describe(&change)) }
}
