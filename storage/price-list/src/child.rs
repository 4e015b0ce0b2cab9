//! Parses a workbook in a child process, whose memory and CPU time the kernel limits.
//!
//! Limits on a file's size do not bound the parser's work: it copies a font for every style, and a shared string for
//! every cell.
//!
//! The parent writes a [`ChildRequest`] and the file to the child's standard input, and reads one result from its
//! standard output. Both are MessagePack, and have no version because the child is the same program.
#![allow(clippy::disallowed_methods, reason = "workbooks are parsed in a child process, and are not simulated")]

use std::io::{self, BufWriter, Read as _, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{ExitCode, Stdio};

use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;

use crate::columns::HeaderTest;
use crate::limits::{CHILD_CPU_S_MAX, CHILD_MEMORY_BYTES_MAX, CHILD_REPLY_BYTES_MAX, CHILD_TIMEOUT, FILE_BYTES_MAX};
use crate::list::PriceList;
use crate::options::ListOptions;
use crate::problem::ListProblem;
use crate::sheet::Sheet;
use crate::workbook;

/// The hidden subcommand for which a program must call [`child_main`].
pub const SUBCOMMAND: &str = "workbook-reader";

/// The request that the parent sends to the child: the `columns` and `sheet` fields of `ListOptions`.
type ChildRequest = (Vec<String>, Option<String>);

/// A list file that is safe to parse in this process: the remaining parsing cost is proportional to its size.
#[derive(Debug)]
pub struct UnpackedFile(Unpacked);

#[derive(Debug)]
enum Unpacked {
    Csv(Vec<u8>),
    /// The child's encoded result.
    Reply(Vec<u8>),
    Failed(ListProblem),
}

impl UnpackedFile {
    /// If the file is a workbook, parses it in a child process of `program`. Dropping the future kills the child.
    ///
    /// # Errors
    /// The child could not be started, or reading its output or exit status failed.
    pub async fn unpack(bytes: Vec<u8>, options: &ListOptions, program: &Path) -> io::Result<Self> {
        if !workbook::is_workbook(&bytes) {
            return Ok(Self(Unpacked::Csv(bytes)));
        }
        let reply = tokio::time::timeout(CHILD_TIMEOUT, run_child(bytes, options, program)).await;
        reply.unwrap_or_else(|_| Ok(Unpacked::Failed(too_costly()))).map(Self)
    }

    /// Reads the list. `options` must be the same as for `unpack`. Blocks the calling thread.
    pub fn read(self, options: &ListOptions) -> Result<PriceList, ListProblem> {
        match self.0 {
            Unpacked::Csv(bytes) => PriceList::read(&bytes, options),
            Unpacked::Failed(problem) => Err(problem),
            Unpacked::Reply(reply) => {
                let sheet: Result<Sheet, ListProblem> = rmp_serde::from_slice(&reply).map_err(workbook::unreadable)?;
                drop(reply);
                PriceList::of_sheet(sheet?, options)
            }
        }
    }
}

async fn run_child(bytes: Vec<u8>, options: &ListOptions, program: &Path) -> io::Result<Unpacked> {
    let request: ChildRequest = (options.columns.clone(), options.sheet.clone());
    let request = rmp_serde::to_vec(&request).map_err(io::Error::other)?;

    let mut child = Command::new(program)
        .arg(SUBCOMMAND)
        .env_clear()
        // By default, mimalloc's reservation alone would use up the child's address space limit.
        .env("MIMALLOC_ARENA_RESERVE", "32MiB")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    let mut input = child.stdin.take().expect("stdin is piped");
    let output = child.stdout.take().expect("stdout is piped");

    for part in [request, bytes] {
        // A write fails only if the child has exited, and its exit status then gives the reason.
        let _ = input.write_all(&part).await;
    }
    drop(input);

    let mut reply = Vec::new();
    output.take(CHILD_REPLY_BYTES_MAX).read_to_end(&mut reply).await?;
    let status = child.wait().await?;

    // Rust aborts when an allocation fails, and the kernel sends SIGKILL when the CPU time limit is reached.
    let is_at_limit = [Signal::ABORT, Signal::KILL].iter().any(|signal| status.signal() == Some(signal.as_raw()));
    Ok(if status.success() {
        Unpacked::Reply(reply)
    } else if is_at_limit {
        Unpacked::Failed(too_costly())
    } else {
        Unpacked::Failed(workbook::unreadable(format_args!("its reader failed with {status}")))
    })
}

fn too_costly() -> ListProblem {
    let detail = format!(
        "reading the workbook exceeds the limit of {} MiB of memory or {CHILD_CPU_S_MAX} s of CPU time: save the sheet as CSV",
        CHILD_MEMORY_BYTES_MAX >> 20
    );
    ListProblem::new("too-large", detail)
}

/// The entry point of the child process: parses the workbook on standard input. Call this when the program is run with
/// [`SUBCOMMAND`], before any runtime starts, and then exit.
pub fn child_main() -> ExitCode {
    serve().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn serve() -> io::Result<()> {
    confine()?;
    let mut input = io::stdin().lock();
    let (columns, sheet): ChildRequest = rmp_serde::from_read(&mut input).map_err(io::Error::other)?;
    let mut bytes = Vec::new();
    input.take(FILE_BYTES_MAX as u64).read_to_end(&mut bytes)?;
    let settings = ListOptions { columns, ..ListOptions::default() }.column_settings();
    let result = settings.and_then(|settings| workbook::read(&bytes, sheet.as_deref(), &HeaderTest(&settings)));
    let mut output = BufWriter::new(io::stdout().lock());
    rmp_serde::encode::write(&mut output, &result).map_err(io::Error::other)?;
    output.flush()
}

/// Lowers this process's resource limits. The child does this itself, because a `pre_exec` hook in the parent would
/// require unsafe code.
fn confine() -> io::Result<()> {
    // If memory runs out, the kernel should kill the child rather than its parent. Optional, as /proc may be read-only.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let limits = [
        #[cfg(target_os = "linux")]
        (Resource::As, CHILD_MEMORY_BYTES_MAX),
        (Resource::Cpu, CHILD_CPU_S_MAX),
        (Resource::Core, 0),
    ];
    for (resource, limit) in limits {
        let limit = Some(limit.min(getrlimit(resource).maximum.unwrap_or(u64::MAX)));
        setrlimit(resource, Rlimit { current: limit, maximum: limit })?;
    }
    Ok(())
}
