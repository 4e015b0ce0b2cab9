//! Removes nodes, for `twinctl node delete` and `twinctl cluster prepare`.

use twin_api::cluster::{NodeLeave, NodeLeaving};
use twin_client::{ApiPath, Method, Request};

use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::{LEAVING_FAILURES_MAX, PREPARE_INTERVAL};
use crate::table::printable;

/// Asks a node to hand over its cells, and waits until it is removed.
pub(super) fn leave(client: &Client, name: &str, leave_two: bool) -> Result<(), CommandError> {
    let path = || ApiPath::new("nodes").segment(name)?.segment("leave");
    let mut shown = String::new();
    let mut failures = 0;

    loop {
        match client.ask(Request::new(Method::POST, path()?).json_of(&NodeLeave { leave_two: Some(leave_two) })) {
            Ok(response) if response.status == 204 => return Ok(()),
            Ok(response) => {
                let NodeLeaving { waits_for } = response.read()?;
                if shown.is_empty() {
                    eprintln!(
                        "node {name}: leaving. If you interrupt this, repeat it, or cancel with `twinctl node resume {name}`"
                    );
                }
                if waits_for != shown {
                    eprintln!("waiting: {}", printable(&waits_for));
                }
                (shown, failures) = (waits_for, 0);
            }
            Err(CommandError::Refused(problem)) if problem.is("node-not-found") && !shown.is_empty() => return Ok(()),
            Err(CommandError::Refused(problem)) if problem.status < 500 => return Err(CommandError::Refused(problem)),
            // Retry: leaders change while a node leaves, and the queried node may itself be leaving.
            Err(error)
                if failures < LEAVING_FAILURES_MAX
                    && (!shown.is_empty() || matches!(error, CommandError::Refused(_))) =>
            {
                failures += 1;
            }
            Err(error) => return Err(error),
        }

        std::thread::sleep(PREPARE_INTERVAL);
    }
}

/// Cancels a node's removal, if one is in progress. A failure is only a warning, so that `twinctl node resume` can
/// still end a drain while there is no leader.
pub(super) fn cancel(client: &Client, name: &str) -> Result<(), CommandError> {
    match client.ask(Request::new(Method::DELETE, ApiPath::new("nodes").segment(name)?.segment("leave")?)) {
        Ok(_) => {}
        Err(CommandError::Refused(problem)) if problem.is("node-not-found") => {}
        Err(error) => eprintln!("twinctl: if node {name} is leaving, that was not cancelled: {error}"),
    }
    Ok(())
}
