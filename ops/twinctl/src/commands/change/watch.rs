//! `twinctl change watch`: a progress bar on a terminal, and a line for each change of state.

use std::thread;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use twin_api::changes::Change;
use twin_client::Request;

use super::path_of;
use super::view::{describe, progress_of_waves, settled, summary};
use crate::client::Client;
use crate::commands::bulk::RetryBudget;
use crate::failure::CommandError;
use crate::limits::{CHANGE_CHECK_INTERVAL, QUERY_TIMEOUT};
use crate::output::{self, ResultPrinter};

/// Follows a change until it ends or needs an operator.
pub(in crate::commands) fn run(client: &Client, output: ResultPrinter, id: &str) -> Result<(), CommandError> {
    let bar = ProgressBar::with_draw_target(Some(0), ProgressDrawTarget::stderr());
    if let Ok(style) = ProgressStyle::with_template("{bar:30} {percent:>3}% of {len} twins {msg} {elapsed}") {
        bar.set_style(style);
    }

    let mut patience = RetryBudget::new();
    let mut told = String::new();
    loop {
        let ask = Request::get(path_of(id)?).wait_longer(QUERY_TIMEOUT);
        let answer = match client.ask(ask) {
            Ok(answer) => answer,
            Err(failure) => {
                patience.wait(failure, |line| bar.suspend(|| eprintln!("{line}")))?;
                continue;
            }
        };
        patience.refill();

        let change: Change = answer.read()?;
        let counts = change.counts.unwrap_or_default();
        bar.set_length(change.twins);
        bar.set_position(settled(&counts));
        bar.set_message(summary(&counts, &format!("{} offline", counts.away)));

        let step = format!("{}, wave {}", describe(&change), progress_of_waves(&change));
        if output.json {
            if told != answer.body {
                output::line(&answer.body)?;
                told = answer.body;
            }
        } else if told != step {
            let line = if change.waves.is_empty() { describe(&change) } else { step.clone() };
            bar.suspend(|| output::line(&line))?;
            told = step;
        }

        match change.state.as_str() {
            "completed" => {
                bar.finish_and_clear();
                if !output.json {
                    let late = change.twins.saturating_sub(settled(&counts));
                    output::line(&summary(&counts, &format!("{late} late")))?;
                }
                return Ok(());
            }
            "paused" | "cancelled" | "listing" => {
                bar.finish_and_clear();
                return Err(CommandError::ChangeStopped { change: describe(&change) });
            }
            _ => thread::sleep(CHANGE_CHECK_INTERVAL),
        }
    }
}
