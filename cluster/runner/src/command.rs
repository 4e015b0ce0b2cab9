//! The command that starts the child process.

use std::path::{Path, PathBuf};

/// The hidden subcommand for which a program must call [`child_main`](crate::child_main).
pub const SUBCOMMAND: &str = "behaviour-runner";

/// The program that a [`Runner`](crate::Runner) starts, with [`SUBCOMMAND`] as its only argument.
#[derive(Clone, Debug)]
pub struct RunnerCommand {
    pub(crate) program: PathBuf,
}

impl RunnerCommand {
    /// The running program. `/proc/self/exe` still refers to it after an upgrade has replaced the file.
    pub fn this_program() -> Self {
        if cfg!(target_os = "linux") {
            Self::new("/proc/self/exe")
        } else {
            Self::new(std::env::current_exe().unwrap_or_default())
        }
    }

    /// Another program, such as an installed `twind`. Give a path: the child's environment has no `PATH`.
    pub fn new(program: impl Into<PathBuf>) -> Self {
        Self { program: program.into() }
    }

    /// The program's path.
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// For tests of other crates: this crate's binary `twin-runner`, in the target directory of the running test binary.
    ///
    /// `cargo test` builds that binary for the whole workspace. With `-p`, run `cargo build -p twin-runner` first.
    pub fn beside_test_binary() -> Self {
        let mut directory = std::env::current_exe().unwrap_or_default();
        directory.pop();
        if directory.ends_with("deps") {
            directory.pop();
        }
        Self::new(directory.join("twin-runner"))
    }
}
