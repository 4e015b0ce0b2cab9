//! The parent's end of one child process.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::runtime::Handle;

use crate::child::serve_unconfined;
use crate::code::Code;
use crate::command::{RunnerCommand, SUBCOMMAND};
use crate::failure::{FailureKind, Fault, bounded_text};
use crate::limits::{BATCH_BYTES_MAX, LOG_LINES_MAX, OUTPUT_BYTES_MAX, SLOTS, THREAD_STACK_BYTES, TURN_CPU_MAX};
use crate::protocol::{
    self, BATCH, DEADLINE_SIGNAL, DONE, END, ES_MODULE_WITH_TURN, FAILED, Header, LOAD, LOG, READY, RUN, VERSION,
};

/// A running child, which is killed on drop. After an I/O error or a cancelled call it must not be used again.
#[derive(Debug)]
pub(crate) struct Process {
    /// The child process, or `None` if the runner is a thread ([`RunnerCommand::on_thread`]).
    child: Option<Child>,
    requests: ChildStdin,
    replies: BufReader<ChildStdout>,
    /// The hash of the code in each of the child's slots.
    slots: [Option<[u8; 32]>; SLOTS],
    /// For each slot, whether its code is an ES module that exports `turn`.
    pub(crate) exports_turn: [bool; SLOTS],
    /// The slot into which the next code is loaded. Slots are reused round-robin.
    next_slot: usize,
    /// The CPU time that the child has reported, and that has not been charged to a turn yet.
    pub(crate) cpu_time: Duration,
    /// The reason why the child has no seccomp filter, or `None` if it has one.
    pub(crate) unconfined: Option<String>,
}

impl Process {
    /// Starts the child and waits until it has confined itself.
    pub(crate) async fn start(command: &RunnerCommand, runtime: &Handle) -> io::Result<Self> {
        let (child, requests, replies) = {
            let _entered = runtime.enter();
            if command.is_thread { spawn_thread()? } else { spawn_child(command)? }
        };

        let replies = BufReader::new(replies);
        let mut process = Self {
            child,
            requests,
            replies,
            slots: [None; SLOTS],
            exports_turn: [false; SLOTS],
            next_slot: 0,
            cpu_time: Duration::ZERO,
            unconfined: None,
        };

        match process.receive().await {
            Ok((READY, greeting)) if greeting.starts_with(VERSION) => {
                process.unconfined = Some(bounded_text(&greeting[VERSION.len()..])).filter(|reason| !reason.is_empty());
                if let Some(reason) = &process.unconfined {
                    tracing::warn!(reason, "the process that runs behaviours has no system call filter");
                }
                Ok(process)
            }
            Ok((FAILED, fault)) => Err(io::Error::other(protocol::decode_fault(&fault)?.message)),
            _ => Err(io::Error::other("handshake failed: the program is not a behaviour runner of this version")),
        }
    }

    pub(crate) fn is_running(&mut self) -> bool {
        let pid = self.pid();
        let cause = match self.child.as_mut().map_or(Ok(None), Child::try_wait) {
            Ok(None) => return true,
            Ok(Some(status)) => status.to_string(),
            Err(error) => error.to_string(),
        };
        tracing::warn!(pid, %cause, "an idle process for running user scripts exited; starting another");
        false
    }

    /// The child's process id; `None` once the child has been reaped, or if the runner is a thread.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.as_ref()?.id()
    }

    /// Runs a turn, first loading the code if the child lacks it. Without an input, only loads the code, and returns
    /// the output of the `LOAD` request.
    pub(crate) async fn call(
        &mut self,
        code: &Code,
        input: Option<&[u8]>,
        logs: &mut Vec<String>,
    ) -> io::Result<Result<Vec<u8>, Fault>> {
        let loaded = self.slot_of(code);
        let slot = loaded.unwrap_or(self.next_slot);
        if loaded.is_none() || input.is_none() {
            let result = self.request(LOAD, slot, code.bytes(), logs).await?;
            if let (Ok(kind), None) = (&result, loaded) {
                self.slots[slot] = Some(code.sha256());
                self.exports_turn[slot] = kind == ES_MODULE_WITH_TURN;
                self.next_slot = (slot + 1) % SLOTS;
            }
            if result.is_err() || input.is_none() {
                return Ok(result);
            }
            // Discard the lines logged during loading. They belong to no turn, and a script logs them again in each
            // turn.
            logs.clear();
        }
        self.request(RUN, slot, input.unwrap_or_default(), logs).await
    }

    pub(crate) fn slot_of(&self, code: &Code) -> Option<usize> {
        self.slots.iter().position(|slot| *slot == Some(code.sha256()))
    }

    /// Builds the requests for the longest prefix of `turns` whose code is loaded and whose inputs fit into one batch.
    pub(crate) fn batch_of(&self, turns: &[(&Code, &[u8])]) -> Vec<Vec<u8>> {
        let mut bytes = 0;
        let request = |(code, input): &(&Code, &[u8])| {
            bytes += size_of::<Header>() + 1 + input.len();
            let slot = self.slot_of(code).filter(|_| bytes <= BATCH_BYTES_MAX)?;
            Some(protocol::frame(RUN, &[&[slot as u8], input]))
        };
        turns.iter().map_while(request).collect()
    }

    /// Sends a batch, whose results come from [`Self::next_result`].
    pub(crate) async fn send_batch(&mut self, requests: &[Vec<u8>]) -> io::Result<()> {
        self.requests.write_all(&protocol::frame(BATCH, &[&requests.concat()])).await
    }

    /// Kills the child after a call failed with `error`, and returns the cause as a fault.
    pub(crate) async fn end(mut self, error: io::Error) -> Fault {
        let Some(child) = &mut self.child else { return Fault::new(FailureKind::Crashed, error.to_string()) };
        // If the child has already exited, this kill does not change its exit status.
        let _ = child.start_kill();
        let cause = match child.wait().await {
            Ok(status) if status.signal() == Some(DEADLINE_SIGNAL.as_raw()) => return Fault::deadline(TURN_CPU_MAX),
            Ok(status) if error.kind() != io::ErrorKind::InvalidData => status.to_string(),
            _ => error.to_string(),
        };
        Fault::new(FailureKind::Crashed, format!("the runner process crashed: {cause}"))
    }

    async fn request(
        &mut self,
        tag: u8,
        slot: usize,
        body: &[u8],
        logs: &mut Vec<String>,
    ) -> io::Result<Result<Vec<u8>, Fault>> {
        self.requests.write_all(&protocol::frame(tag, &[&[slot as u8], body])).await?;
        self.next_result(logs).await?.ok_or_else(protocol::malformed)
    }

    /// Reads the next result, collecting log lines in `logs`. Returns `None` at the end of a batch.
    pub(crate) async fn next_result(&mut self, logs: &mut Vec<String>) -> io::Result<Option<Result<Vec<u8>, Fault>>> {
        loop {
            match self.receive().await? {
                (LOG, line) if logs.len() < LOG_LINES_MAX => logs.push(bounded_text(&line)),
                (DONE, payload) => {
                    let (micros, output) = payload.split_first_chunk().ok_or_else(protocol::malformed)?;
                    self.cpu_time += Duration::from_micros(u32::from_le_bytes(*micros).into());
                    return Ok(Some(Ok(output.to_vec())));
                }
                (FAILED, fault) => return Ok(Some(Err(protocol::decode_fault(&fault)?))),
                (END, _) => return Ok(None),
                _ => return Err(protocol::malformed()),
            }
        }
    }

    async fn receive(&mut self) -> io::Result<(u8, Vec<u8>)> {
        let mut header = Header::default();
        self.replies.read_exact(&mut header).await?;
        let (tag, mut payload) = protocol::open(header, size_of::<u32>() + OUTPUT_BYTES_MAX)?;
        self.replies.read_exact(&mut payload).await?;
        Ok((tag, payload))
    }
}

type Spawned = (Option<Child>, ChildStdin, ChildStdout);

#[allow(clippy::disallowed_methods, reason = "the simulation uses `spawn_thread`")]
fn spawn_child(command: &RunnerCommand) -> io::Result<Spawned> {
    let mut child = Command::new(&command.program)
        .arg(SUBCOMMAND)
        .env_clear()
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        // Use a separate process group, so that Ctrl-C in a terminal signals only the parent. Otherwise a turn in
        // progress would count as crashed.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()?;
    let requests = child.stdin.take().expect("stdin is piped");
    let replies = child.stdout.take().expect("stdout is piped");
    Ok((Some(child), requests, replies))
}

/// Starts a runner on a thread, which ends when both returned handles are dropped.
fn spawn_thread() -> io::Result<Spawned> {
    let (ours, theirs) = UnixStream::pair()?;
    let thread = std::thread::Builder::new().name("runner".into()).stack_size(THREAD_STACK_BYTES);
    thread.spawn(move || serve_unconfined(OwnedFd::from(theirs).into()))?;
    let requests = ChildStdin::from_std(OwnedFd::from(ours.try_clone()?).into())?;
    Ok((None, requests, ChildStdout::from_std(OwnedFd::from(ours).into())?))
}
