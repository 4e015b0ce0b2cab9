//! The scratch directory of a run.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};

/// Added to a signal's number to form the exit code after that signal, as shells report it.
const ENDED_BY_SIGNAL: i32 = 128;
/// Maximum number of attempts to remove a directory whose processes are still exiting.
const REMOVALS: u32 = 20;

/// The directory counts as removed once this many consecutive attempts have left it absent and found no running child
/// process.
const ABSENT_TIMES: u32 = 3;
/// Set when a signal has arrived and the signal-handling thread is terminating the program.
static IS_ENDING: AtomicBool = AtomicBool::new(false);

/// Blocks forever if a signal is terminating the run. The signal handler deletes the run's files, and the resulting
/// failures must not be reported as the run's outcome.
pub(crate) fn leave_the_end_to_signals() {
    while IS_ENDING.load(Ordering::SeqCst) {
        std::thread::park();
    }
}

/// The directory of one run. Unless it is kept, it is removed when the run ends, including on SIGINT or SIGTERM.
pub(crate) struct ScratchDirectory {
    temporary: Option<TempDir>,
    path: PathBuf,
}

impl ScratchDirectory {
    /// Creates a directory in `below`, or by default in the system's temporary directory.
    pub(crate) fn new(below: Option<&Path>) -> anyhow::Result<Self> {
        let mut builder = tempfile::Builder::new();
        builder.prefix("twinmesh-load-");
        let temporary = match below {
            Some(below) => {
                std::fs::create_dir_all(below).with_context(|| format!("cannot make {}", below.display()))?;
                builder.tempdir_in(below)
            }
            None => builder.tempdir(),
        };
        let temporary = temporary.context("cannot make a directory for this run")?;
        remove_on_signal(temporary.path().to_owned())?;
        Ok(Self { path: temporary.path().to_owned(), temporary: Some(temporary) })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Keeps the files after the run, for debugging.
    pub(crate) fn keep(&mut self) -> &Path {
        leave_the_end_to_signals();
        if let Some(temporary) = self.temporary.take() {
            let _ = temporary.keep();
        }
        &self.path
    }
}

/// Removes the directory on SIGINT or SIGTERM, since millions of twins take gigabytes.
fn remove_on_signal(path: PathBuf) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut interrupt, mut terminate) = {
        let _runtime = runtime.enter();
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?)
    };

    std::thread::spawn(move || {
        let kind = runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => SignalKind::interrupt(),
                _ = terminate.recv() => SignalKind::terminate(),
            }
        });
        eprintln!("interrupted: removing {}", path.display());
        IS_ENDING.store(true, Ordering::SeqCst);

        let mut absent = 0;
        for _ in 0..REMOVALS {
            // Kill the children first, since a child that is still starting would create its data directory again.
            let had_children = kill_children();
            absent = match std::fs::remove_dir_all(&path) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => 0,
                _ if had_children => 0,
                _ => absent + 1,
            };
            if absent == ABSENT_TIMES {
                break;
            }
            std::thread::sleep(Duration::from_millis(50));
        }

        std::process::exit(ENDED_BY_SIGNAL + kind.as_raw_value());
    });
    Ok(())
}

/// Kills this process's children, and returns whether any was still running.
fn kill_children() -> bool {
    let own = std::process::id().to_string();
    let running_child = |entry: std::fs::DirEntry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let stat = std::fs::read_to_string(entry.path().join("stat")).ok()?;
        // The state and the parent's id follow the command name, which may contain spaces and parentheses.
        let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
        (fields.next()? != "Z" && fields.next()? == own).then_some(pid)
    };
    let children = std::fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(running_child);
    children.filter(|pid| kill_process(*pid, Signal::KILL).is_ok()).count() > 0
}
