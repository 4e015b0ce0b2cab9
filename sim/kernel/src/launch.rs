//! Re-executes the current program as the OS process of one simulation.
//!
//! A separate process starts with fresh globals, and can run without address randomisation. That matters because
//! addresses seed some hash maps.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::num::NonZero;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::{Condvar, LazyLock, Mutex};
use std::time::{Duration, Instant};

use tempfile::TempDir;

/// The environment variable that marks a simulation's process, and holds its seed and CPU.
pub(crate) const CHILD_VARIABLE: &str = "TWINMESH_SIMULATION";
/// The environment variable that names a file to which trace events are written.
pub(crate) const TRACE_VARIABLE: &str = "TWINMESH_TRACE";
/// The path of the simulation's temporary folder. The folder's descriptor is passed as standard input, so that paths
/// are the same in every run.
pub(crate) const FOLDER: &str = "/proc/self/fd/0";
pub(crate) const RESULT_FILE: &str = ".result";
const OUTPUT_FILE: &str = ".output";
/// Allocator tunables that retain freed memory, which saves page faults. Do not limit the number of arenas: with a
/// single arena, seeds do not replay.
const ALLOCATOR_SETTINGS: &str =
    "glibc.malloc.tcache_count=200:glibc.malloc.mmap_threshold=0x2000000:glibc.malloc.trim_threshold=0x10000000";

/// The CPUs that are not currently running a simulation.
static FREE_CPUS: LazyLock<Mutex<Vec<usize>>> = LazyLock::new(|| Mutex::new(usable_cpus()));
static CPU_FREED: Condvar = Condvar::new();

/// Launches simulations by re-executing the current program with arguments that make it call [`enter`](crate::enter).
#[derive(Clone, Debug)]
pub struct Launch {
    /// The program's arguments.
    pub arguments: Vec<String>,
}

/// The results of a finished simulation.
#[derive(Debug)]
pub struct Outcome {
    /// Whether the main function returned without panicking.
    pub has_passed: bool,
    /// Standard output and standard error.
    pub output: String,
    /// The hash over all scheduling steps and sent bytes; 0 after a crash.
    pub trace: u64,
    /// The simulated time that elapsed.
    pub duration: Duration,
    /// The real time that elapsed, excluding the wait for a free CPU.
    pub real_duration: Duration,
    /// The simulation's `std::env::temp_dir()`.
    pub folder: TempDir,
}

impl Launch {
    /// Runs one simulation to its end. If every CPU already runs a simulation, first waits for a free CPU.
    #[allow(clippy::disallowed_methods, reason = "measures the simulation from outside")]
    pub fn run(&self, seed: u64) -> io::Result<Outcome> {
        let folder = tempfile::Builder::new().prefix("twinmesh-simulation-").tempdir()?;
        let output = File::options().create(true).append(true).open(folder.path().join(OUTPUT_FILE))?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(&self.arguments).env("TMPDIR", FOLDER).env("GLIBC_TUNABLES", ALLOCATOR_SETTINGS);
        // Uses a separate process group, so that Ctrl-C reaches only the parent. The simulation is killed when the
        // parent exits.
        command.process_group(0);
        command.stdin(File::open(folder.path())?).stdout(output.try_clone()?).stderr(output);

        let cpu = CPU_FREED.wait_while(FREE_CPUS.lock().unwrap(), |cpus| cpus.is_empty()).unwrap().remove(0);
        // Pads the numbers to fixed widths, so that the child's memory allocations do not depend on the seed's or the
        // CPU's number of digits.
        command.env(CHILD_VARIABLE, format!("{seed:020} {cpu:04}"));
        let started = Instant::now();
        let status = without_address_randomisation(|_| command.status());
        let real_duration = started.elapsed();
        FREE_CPUS.lock().unwrap().push(cpu);
        CPU_FREED.notify_one();

        let status = status?;
        let mut output = String::from_utf8_lossy(&fs::read(folder.path().join(OUTPUT_FILE))?).into_owned();
        let result = fs::read_to_string(folder.path().join(RESULT_FILE)).unwrap_or_default();
        let numbers: Vec<u64> = result.split(' ').filter_map(|number| number.parse().ok()).collect();
        let [trace, nanos] = numbers.try_into().unwrap_or_default();
        if result.is_empty() {
            output += &format!("the simulation's process ended without a result ({status})\n");
        }
        let has_passed = status.success() && !result.is_empty();
        Ok(Outcome { has_passed, output, trace, duration: Duration::from_nanos(nanos), real_duration, folder })
    }
}

impl Outcome {
    /// Returns the first of "trace", "output" and "files" in which two runs differ.
    pub fn difference(&self, other: &Self) -> io::Result<Option<&'static str>> {
        let comparisons = [
            ("trace", self.trace == other.trace),
            ("output", self.output == other.output),
            ("files", hash_files(self.folder.path())? == hash_files(other.folder.path())?),
        ];
        Ok(comparisons.into_iter().find(|(_, is_equal)| !is_equal).map(|(part, _)| part))
    }
}

fn hash_files(path: &Path) -> io::Result<u64> {
    let mut hasher = DefaultHasher::new();
    if path.is_dir() {
        let mut entries = fs::read_dir(path)?.collect::<io::Result<Vec<_>>>()?;
        entries.sort_by_key(fs::DirEntry::file_name);
        for entry in entries {
            (entry.file_name(), hash_files(&entry.path())?).hash(&mut hasher);
        }
    } else if path.is_file() {
        fs::read(path)?.hash(&mut hasher);
    }
    Ok(hasher.finish())
}

/// Returns whether a seed replays exactly on this machine. Some containers forbid switching address randomisation off.
pub fn can_replay() -> bool {
    crate::IS_SUPPORTED && without_address_randomisation(|is_off| is_off)
}

/// Runs `spawn` with address randomisation disabled for this thread's child processes. The argument tells `spawn`
/// whether disabling succeeded.
fn without_address_randomisation<T>(spawn: impl FnOnce(bool) -> T) -> T {
    const QUERY: libc::c_ulong = 0xffff_ffff;
    // SAFETY: the call takes and returns plain numbers.
    let personality = |persona| unsafe { libc::personality(persona) };
    let before = personality(QUERY);
    let is_off = before >= 0 && personality((before | libc::ADDR_NO_RANDOMIZE) as libc::c_ulong) >= 0;
    let result = spawn(is_off);
    if is_off {
        personality(before as libc::c_ulong);
    }
    result
}

/// Returns the ids of as many CPUs as this process may keep busy. The list starts at an offset derived from the process
/// id, to spread concurrent programs.
fn usable_cpus() -> Vec<usize> {
    // SAFETY: a zeroed `cpu_set_t` is a valid empty set. The set outlives the calls, and the indexes are within its
    // bounds.
    let allowed: Vec<usize> = unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        libc::sched_getaffinity(0, size_of_val(&set), &mut set);
        (0..libc::CPU_SETSIZE as usize).filter(|cpu| libc::CPU_ISSET(*cpu, &set)).collect()
    };
    let count = std::thread::available_parallelism().map_or(1, NonZero::get);
    let first = std::process::id() as usize;
    (first..first + count).map(|index| allowed.get(index % allowed.len().max(1)).copied().unwrap_or(0)).collect()
}
