//! The file that is passed to an installer's command: its name, its folder, and the disk space for a copy.

use std::io;
use std::path::{Path, PathBuf};

use twin_gateway_content::ContentId;

use crate::limits::FILE_NAME_BYTES_MAX;

/// The file of one installation, in a folder that is removed on drop.
pub(super) struct ScratchFile(PathBuf);

impl ScratchFile {
    const FOLDER: &str = "installing";
    /// The file that identifies the process using the folder.
    const USER: &str = ".command";

    /// Creates the folder. The file's `name` is not covered by the signature, so any unsafe characters in it are
    /// replaced.
    pub(super) fn new(directory: &Path, name: &str) -> io::Result<Self> {
        Self::remove_leftover(directory)?;
        let folder = directory.join(Self::FOLDER);
        std::fs::create_dir(&folder)?;
        let plain = name.replace(|c: char| !c.is_ascii_alphanumeric() && !".-+".contains(c), "_");
        let plain = plain[plain.len().saturating_sub(FILE_NAME_BYTES_MAX)..].trim_start_matches(['.', '-']);
        Ok(Self(folder.join(if plain.is_empty() { "content" } else { plain })))
    }

    /// Removes the folder and file that a crashed installation has left behind.
    ///
    /// # Errors
    /// Fails if the command that uses the file is still running, since two commands must not run at once.
    pub(super) fn remove_leftover(directory: &Path) -> io::Result<()> {
        let folder = directory.join(Self::FOLDER);
        let user = std::fs::read_to_string(folder.join(Self::USER)).unwrap_or_default();
        let pid = user.split(' ').next().and_then(|pid| pid.parse().ok());
        if let Some(pid) = pid.filter(|pid| live_process(*pid).as_ref() == Some(&user)) {
            return Err(io::Error::other(format!("an interrupted command is still running, as process {pid}")));
        }
        drop(std::fs::remove_dir_all(folder));
        Ok(())
    }

    /// Records the process that uses the file.
    pub(super) fn lend_to(&self, pid: u32) {
        drop(std::fs::write(self.0.with_file_name(Self::USER), live_process(pid).unwrap_or_default()));
    }

    /// Creates this file as a link to a cached file, without copying the data.
    pub(super) fn link(self, cached: &Path) -> io::Result<Self> {
        std::fs::hard_link(cached, &self.0)
            .or_else(|_| std::os::unix::fs::symlink(std::path::absolute(cached)?, &self.0))?;
        Ok(self)
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for ScratchFile {
    fn drop(&mut self) {
        drop(self.0.parent().map(std::fs::remove_dir_all));
    }
}

/// Returns a process's id with its start time, since ids are reused. Returns `None` if the process has exited.
fn live_process(pid: u32) -> Option<String> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // By proc(5), the state is field 3 and the start time field 22.
    let (_, fields) = stat.rsplit_once(") ").filter(|(_, fields)| !fields.starts_with('Z'))?;
    Some(format!("{pid} {}", fields.split(' ').nth(19)?))
}

/// The file name in a value such as `content/HASH/pos.deb/retry`; empty if it has none.
pub(super) fn name_in(value: &str, id: ContentId) -> &str {
    let prefix = format!("{id}/");
    let rest = value.to_ascii_lowercase().find(&prefix).map_or("", |at| &value[at + prefix.len()..]);
    rest.split(['/', '?', '#', ' ']).next().unwrap_or_default()
}

/// Refuses a copy that would leave less than `reserve_bytes` free.
pub(super) fn check_room(directory: &Path, copy_bytes: u64, reserve_bytes: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(directory)?;
    let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
    if free_bytes.saturating_sub(reserve_bytes) >= copy_bytes {
        return Ok(());
    }
    let [needed, reserve, free] = [copy_bytes, reserve_bytes, free_bytes].map(|bytes| bytes.div_ceil(1 << 20));
    Err(io::Error::other(format!("the file needs {needed} MiB and the outbox {reserve} MiB, but {free} MiB are free")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_outlives_a_crash_keeps_its_file_and_blocks_the_next_command() {
        let dir = tempfile::tempdir().unwrap();
        let mut command = std::process::Command::new("cat").stdin(std::process::Stdio::piped()).spawn().unwrap();
        let first = ScratchFile::new(dir.path(), "a").unwrap();
        std::fs::write(first.path(), "").unwrap();
        first.lend_to(command.id());
        assert!(ScratchFile::new(dir.path(), "b").is_err() && first.path().exists());
        command.wait().unwrap();
        assert!(ScratchFile::new(dir.path(), "b").is_ok());
    }

    #[test]
    fn a_name_cannot_leave_its_folder_or_become_an_option() {
        let dir = tempfile::tempdir().unwrap();
        for (given, used) in [("../../x", "_.._x"), ("..", "content"), ("/etc/x", "_etc_x"), ("-rf $(x)", "rf___x_")] {
            assert_eq!(ScratchFile::new(dir.path(), given).unwrap().path(), dir.path().join("installing").join(used));
        }
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
    }
}
