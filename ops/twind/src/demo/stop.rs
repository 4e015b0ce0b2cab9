//! The events that end the demo: Ctrl-C, SIGTERM, SIGHUP or its time limit.

use std::time::Duration;

use anyhow::Context as _;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Waits for the end of the demo.
pub(crate) struct DemoStopSignals {
    terminate: Signal,
    interrupt: Signal,
    /// `None` if SIGHUP is ignored, as under `nohup`. A handler would override that and end the demo.
    hang_up: Option<Signal>,
    seconds: Option<u64>,
    timer: Option<std::pin::Pin<Box<tokio::time::Sleep>>>,
}

impl DemoStopSignals {
    /// Installs the signal handlers immediately, so that the demo cleans up no matter when it is stopped.
    pub(crate) fn listen(seconds: Option<u64>) -> anyhow::Result<Self> {
        let listen = |kind| signal(kind).context("cannot listen for signals");
        Ok(Self {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            hang_up: if ignores_hang_up() { None } else { Some(listen(SignalKind::hangup())?) },
            seconds,
            timer: None,
        })
    }

    /// Starts the timer for `--seconds`.
    pub(crate) fn begin(&mut self) {
        let after = |seconds| tokio::time::Instant::now() + Duration::from_secs(seconds);
        self.timer = self.seconds.map(|seconds| Box::pin(tokio::time::sleep_until(after(seconds))));
    }

    /// Resolves when a stop signal arrives or the time limit expires.
    pub(crate) async fn wanted(&mut self) {
        let timer = async {
            match self.timer.as_mut() {
                Some(timer) => timer.as_mut().await,
                None => std::future::pending().await,
            }
        };
        let hang_up = async {
            match self.hang_up.as_mut() {
                Some(hang_up) => hang_up.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
            _ = hang_up => {}
            () = timer => {}
        }
    }
}

/// Whether the process started with SIGHUP ignored. Returns `true` if that is unknown.
fn ignores_hang_up() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    ignored.is_none_or(|ignored| ignored & 1 << (SignalKind::hangup().as_raw_value() - 1) != 0)
}
