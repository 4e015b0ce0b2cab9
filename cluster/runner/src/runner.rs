//! Checks code and runs turns, restarting the child when necessary.

use std::time::Duration;

use serde::de::IgnoredAny;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};

use crate::code::Code;
use crate::command::RunnerCommand;
use crate::failure::{Failure, FailureKind, Fault};
use crate::limits::{INPUT_BYTES_MAX, REPLY_TIMEOUT};
use crate::process::Process;
use crate::protocol::{ES_MODULE, malformed};

/// Runs one turn at a time. Owns a child process, which is started at first use and again after it ends, and is killed
/// on drop.
#[derive(Debug)]
pub struct Runner {
    command: RunnerCommand,
    /// The runtime that polls the child's pipes, regardless of which task starts the child. Otherwise an HTTP worker's
    /// runtime could end up relaying every later turn.
    runtime: Option<Handle>,
    /// The child process while no call is running. A call takes ownership of the child, so cancelling the call kills
    /// the child, and no reply can reach the wrong call.
    idle: Option<Box<Process>>,
}

/// The result of [`Runner::run`].
#[derive(Debug)]
pub struct Turn {
    /// The turn's output as valid JSON; `null` if the code returned nothing.
    pub output: Result<Vec<u8>, Failure>,
    /// The first lines that the code logged, even if the turn then failed.
    pub logs: Vec<String>,
    /// The child's CPU time for the turn, which is unaffected by machine load. For a failed turn, this is the wall time
    /// instead.
    pub cost: Duration,
}

impl Runner {
    /// Creates a runner without starting its child. The current Tokio runtime, if any, must outlive it.
    pub fn new(command: RunnerCommand) -> Self {
        Self { command, runtime: Handle::try_current().ok(), idle: None }
    }

    /// Compiles the code, runs its top level or start function, and checks that it has a function to call. Returns
    /// whether it is an ES module.
    pub async fn check(&mut self, code: &Code) -> Result<bool, Failure> {
        let loaded = self.call(code, None, &mut Vec::new()).await;
        loaded.map(|output| output.starts_with(ES_MODULE)).map_err(|fault| fault.in_script(code.name()))
    }

    /// Returns true if the code is an ES module that exports `turn`. Loads the code if necessary.
    pub async fn exports_turn(&mut self, code: &Code) -> Result<bool, Failure> {
        let known =
            |this: &Self| this.idle.as_ref().and_then(|process| Some(process.exports_turn[process.slot_of(code)?]));
        if known(self).is_none() {
            self.check(code).await?;
        }
        Ok(known(self) == Some(true))
    }

    /// Checks that a child starts, and has its system call filter.
    pub async fn check_confinement(&mut self) -> Result<(), String> {
        let started = timeout(REPLY_TIMEOUT, self.take_process()).await;
        let process = started.map_err(|_| "the runner process does not respond")?.map_err(|fault| fault.message)?;
        self.idle.insert(process).unconfined.clone().map_or(Ok(()), Err)
    }

    /// Runs one turn on `input`, which must be JSON. Cancel-safe: after a dropped call, the next call starts a new
    /// child.
    pub async fn run(&mut self, code: &Code, input: &[u8]) -> Turn {
        let mut logs = Vec::new();
        let begun = Instant::now();
        let output = if input.len() > INPUT_BYTES_MAX {
            let message = format!("the behaviour's input has {} bytes; the limit is {INPUT_BYTES_MAX}", input.len());
            Err(Fault::new(FailureKind::Invalid, message))
        } else {
            self.call(code, Some(input), &mut logs).await.and_then(validated)
        };
        let cost = match (&output, &mut self.idle) {
            (Ok(_), Some(process)) => std::mem::take(&mut process.cpu_time),
            _ => begun.elapsed(),
        };
        Turn { output: output.map_err(|fault| fault.in_script(code.name())), logs, cost }
    }

    /// Runs the first of `turns`, and as many further turns as the child completes in the same batch. Cancel-safe like
    /// [`Self::run`].
    pub async fn run_some(&mut self, turns: &[(&Code, &[u8])]) -> Vec<Turn> {
        let Some((first, input)) = turns.first() else { return Vec::new() };

        let requests = self.idle.as_ref().map(|process| process.batch_of(turns)).unwrap_or_default();
        let process = self.idle.take_if(|_| requests.len() > 1);
        let Some(mut process) = process.and_then(|mut process| process.is_running().then_some(process)) else {
            return vec![self.run(first, input).await];
        };

        let turns = &turns[..requests.len()];
        let mut done = Vec::with_capacity(turns.len());
        let mut logs = Vec::new();
        let mut begun = Instant::now();

        let batch = async {
            process.send_batch(&requests).await?;
            while let Some(result) = process.next_result(&mut logs).await? {
                let (code, _) = turns.get(done.len()).ok_or_else(malformed)?;
                let output = result.and_then(validated).map_err(|fault| fault.in_script(code.name()));
                let cost = if output.is_ok() { std::mem::take(&mut process.cpu_time) } else { begun.elapsed() };
                done.push(Turn { output, logs: std::mem::take(&mut logs), cost });
                begun = Instant::now();
            }
            if done.is_empty() { Err(malformed()) } else { Ok(()) }
        };
        let outcome = timeout(REPLY_TIMEOUT, batch).await;

        if let Ok(Ok(())) = outcome {
            self.idle = Some(process);
        } else if let Some((code, _)) = turns.get(done.len()) {
            let fault = if let Ok(Err(error)) = outcome { exited(process, error, code).await } else { stuck(code) };
            done.push(Turn { output: Err(fault.in_script(code.name())), logs, cost: begun.elapsed() });
        }

        done
    }

    async fn call(&mut self, code: &Code, input: Option<&[u8]>, logs: &mut Vec<String>) -> Result<Vec<u8>, Fault> {
        let call = async {
            let mut process = self.take_process().await?;
            match process.call(code, input, logs).await {
                Ok(outcome) => {
                    self.idle = Some(process);
                    outcome
                }
                Err(error) => Err(exited(process, error, code).await),
            }
        };
        timeout(REPLY_TIMEOUT, call).await.unwrap_or_else(|_| Err(stuck(code)))
    }

    async fn take_process(&mut self) -> Result<Box<Process>, Fault> {
        // Replace a child that was killed while idle, so that its death does not fail the next turn.
        if let Some(mut process) = self.idle.take()
            && process.is_running()
        {
            return Ok(process);
        }
        let runtime = self.runtime.clone().unwrap_or_else(Handle::current);
        Process::start(&self.command, &runtime).await.map(Box::new).map_err(|error| {
            let program = self.command.program.display();
            Fault::new(FailureKind::Unavailable, format!("cannot start the runner process {program}: {error}"))
        })
    }
}

async fn exited(process: Box<Process>, error: std::io::Error, code: &Code) -> Fault {
    let pid = process.pid();
    let fault = process.end(error).await;
    tracing::warn!(pid, script = code.name(), cause = %fault.message, "a process exited while running a user script (behaviour)");
    fault
}

fn stuck(code: &Code) -> Fault {
    let message = format!("the user script's process did not respond within {} s", REPLY_TIMEOUT.as_secs());
    tracing::warn!(script = code.name(), "{message}; killing the process");
    Fault::new(FailureKind::Unavailable, message)
}

fn validated(output: Vec<u8>) -> Result<Vec<u8>, Fault> {
    if output.is_empty() {
        return Ok(b"null".to_vec());
    }
    let not_json = |error: String| Fault::new(FailureKind::Exception, format!("the output is not JSON: {error}"));
    let text = str::from_utf8(&output).map_err(|error| not_json(error.to_string()))?;
    serde_json::from_str::<IgnoredAny>(text).map_err(|error| not_json(error.to_string()))?;
    Ok(output)
}
