//! The command that starts the child process.

use std::path::{Path, PathBuf};

/// The name of the hidden subcommand. A program that is started with it must call [`child_main`](crate::child_main).
pub const SUBCOMMAND: &str = "behaviour-runner";

/// The program that a [`Runner`](crate::Runner) starts, with [`SUBCOMMAND`] as its only argument.
#[derive(Clone, Debug)]
pub struct RunnerCommand {
    pub(crate) program: PathBuf,
    pub(crate) is_thread: bool,
}

impl RunnerCommand {
    /// Uses the current executable. On Linux this is `/proc/self/exe`, which stays valid after an upgrade has replaced
    /// the file.
    pub fn this_program() -> Self {
        if cfg!(target_os = "linux") {
            Self::new("/proc/self/exe")
        } else {
            Self::new(std::env::current_exe().unwrap_or_default())
        }
    }

    /// Uses another executable, such as an installed `twind`. Pass a path rather than a bare name: the child's
    /// environment has no `PATH`.
    pub fn new(program: impl Into<PathBuf>) -> Self {
        Self { program: program.into(), is_thread: false }
    }

    /// For the simulation, which cannot start processes: runs code on a thread of this process.
    ///
    /// The thread is not confined and has no watchdog, so this is for trusted code only.
    pub fn on_thread() -> Self {
        Self { is_thread: true, ..Self::this_program() }
    }

    /// The program's path.
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// For tests of other crates: this crate's binary `twin-runner`, in the target directory of the running test
    /// binary.
    ///
    /// `cargo test` builds that binary for the whole workspace. With `-p`, run `cargo build -p twin-runner` first.
    pub fn beside_test_binary() -> Self {
        // A test binary is PROFILE/build/PACKAGE/HASH/out/NAME, and the programs are in PROFILE.
        let test = std::env::current_exe().unwrap_or_default();
        Self::new(test.ancestors().nth(5).unwrap_or(&test).join("twin-runner"))
    }
}
