//! `twinctl backup` saves all of a node's data to a file or an object store. `twinctl backup-fetch` downloads such an
//! object to a file.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Read, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use indicatif::{HumanBytes, ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::json;
use twin_api::cluster::LastBackup;
use twin_backup::{
    BackupFrame, BackupManifest, BackupReadError, BackupReader, CONFIRMS_HEADER, FILE_EXTENSION, MEDIA_TYPE,
};
use twin_client::{ApiPath, Method, Request};
use twin_small_file::open_regular;

use super::{backup_retention, content_backup};
use crate::cli::{BackupArgs, BackupFetchArgs};
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::HANDOVER_RETRY_TIME;
use crate::output::{self, ResultPrinter};
use crate::store::{BackupLocation, ObjectDownload, ObjectUpload, ObjectUploadPlan};

/// Carries out `twinctl backup`.
pub(crate) fn run(client: &Client, output: ResultPrinter, command: &BackupArgs) -> Result<(), CommandError> {
    let path = ApiPath::new("backup").query("keys", if command.without_keys { "false" } else { "true" });
    let request = Request::new(Method::POST, path).header(CONFIRMS_HEADER, "true");
    // List the content files first: the backup may reference a file that is deleted while the backup runs.
    let contents = if command.keep.is_some() { content_backup::list(client)? } else { Vec::new() };

    // Open the destination first, so that the node does not start a backup that cannot be stored.
    let taken = match &command.target {
        BackupLocation::Directory(directory) => {
            let mut file = PartialBackupFile::create(directory)?;
            let (url, body) = client.open_stream(request, MEDIA_TYPE)?;
            let taken = receive(body, &mut file, |_| (), "backing up").map_err(|error| broken(error, &url))?;
            let kept = file.keep(&name_of(&taken.manifest))?;
            tell(output, &kept.to_string_lossy(), &taken)?;
            taken
        }
        BackupLocation::Store(location) => {
            let plan = Arc::new(OnceLock::new());
            let mut upload = ObjectUpload::new(location.open()?, Arc::clone(&plan))?;
            let (url, body) = client.open_stream(request, MEDIA_TYPE)?;
            // The manifest is at the start of the stream, so the object's name and estimated size are known long before
            // the first part of the upload is full.
            let named = |manifest: &BackupManifest| {
                drop(plan.set(ObjectUploadPlan { name: name_of(manifest), bytes_estimate: manifest.bytes_estimate }));
            };
            let taken = receive(body, &mut upload, named, "backing up").map_err(|error| broken(error, &url))?;
            tell(output, &upload.finish()?.to_string(), &taken)?;
            taken
        }
    };

    let name = name_of(&taken.manifest);
    content_backup::back_up(client, command, &name, &contents, &taken.manifest)?;
    confirm(client, &taken.manifest);
    command.keep.map_or(Ok(()), |keep| backup_retention::prune(&command.target, (&name, &taken.manifest), keep))
}

/// Confirms to the cluster that a backup is stored.
fn confirm(client: &Client, manifest: &BackupManifest) {
    let body = LastBackup { last_backup_at: Some(manifest.created_at.clone()) };
    let request = Request::new(Method::PUT, ApiPath::new("backup")).json_of(&body).repeatable();
    if let Err(error) = client.retrying_for(HANDOVER_RETRY_TIME).ask(request) {
        eprintln!("twinctl: the backup is stored, but the cluster may not count it: {error}");
    }
}

/// Carries out `twinctl backup-fetch`.
pub(crate) fn fetch(output: ResultPrinter, command: &BackupFetchArgs) -> Result<(), CommandError> {
    let name = command.from.name().filter(|name| name.ends_with(FILE_EXTENSION)).ok_or_else(|| {
        CommandError::Usage(format!(
            "{} is not a backup URL; expected s3://bucket/prefix/NAME.{FILE_EXTENSION}",
            command.from
        ))
    })?;
    let store = command.from.open()?;
    let mut file = PartialBackupFile::create(&command.directory)?;
    let download = ObjectDownload::open(store)?;
    let url = download.at().to_string();
    let taken = receive(download, &mut file, |_| (), "fetching").map_err(|error| match error {
        BackupReceiveError::Bad(BackupReadError::Io(error)) => {
            CommandError::Store { url, reason: format!("{error}; no backup was saved") }
        }
        error => broken(error, &url),
    })?;
    let kept = file.keep(name)?;
    tell(output, &kept.to_string_lossy(), &taken)?;
    content_backup::fetch(&command.from, &command.directory, &taken.manifest)
}

fn broken(error: BackupReceiveError, url: &str) -> CommandError {
    let url = url.to_owned();
    match error {
        BackupReceiveError::Bad(BackupReadError::Io(error)) => CommandError::Unreachable {
            url,
            reason: format!("the backup stream was interrupted: {error}; no backup was saved"),
            was_sent: true,
        },
        BackupReceiveError::Bad(error) => CommandError::Answer { url, reason: format!("{error}; no backup was saved") },
        BackupReceiveError::Unwritten(failure) => failure,
    }
}

fn tell(output: ResultPrinter, path: &str, taken: &CompletedBackup) -> Result<(), CommandError> {
    let CompletedBackup { manifest, rows, bytes } = taken;
    if output.json {
        let backup = json!({"path": path, "bytes": bytes, "rows": manifest.sealed.is_none().then_some(rows), "node": manifest.node, "lineage": manifest.lineage,
            "createdAt": manifest.created_at, "keys": manifest.keys, "sealed": manifest.sealed.is_some()});
        return output::line(&backup.to_string());
    }
    output::line(&format!("{path} ({}, lineage {})", HumanBytes(*bytes), manifest.lineage))
}

/// A backup that was received completely.
struct CompletedBackup {
    manifest: BackupManifest,
    rows: u64,
    bytes: u64,
}

/// A destination for a backup's bytes as they arrive.
trait BackupSink {
    fn take(&mut self, bytes: &[u8]) -> io::Result<()>;
    fn failed(&self, error: &io::Error) -> CommandError;
}

impl BackupSink for PartialBackupFile {
    fn take(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    fn failed(&self, error: &io::Error) -> CommandError {
        self.unwritten(error)
    }
}

impl BackupSink for ObjectUpload {
    fn take(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write(bytes)
    }

    fn failed(&self, error: &io::Error) -> CommandError {
        CommandError::Store { url: self.at().to_string(), reason: format!("{error}; no backup was saved") }
    }
}

enum BackupReceiveError {
    Bad(BackupReadError),
    Unwritten(CommandError),
}

impl From<BackupReadError> for BackupReceiveError {
    fn from(error: BackupReadError) -> Self {
        Self::Bad(error)
    }
}

/// Streams the backup to its destination, and verifies it along the way.
fn receive(
    body: impl Read,
    to: &mut impl BackupSink,
    named: impl Fn(&BackupManifest),
    doing: &str,
) -> Result<CompletedBackup, BackupReceiveError> {
    let mut tee = TeeReader { from: body, to, bytes: 0, unwritten: None };
    // The progress bar is drawn only if standard error is a terminal.
    let bar = ProgressBar::with_draw_target(Some(0), ProgressDrawTarget::stderr());
    let template = format!("{doing} {{bar:32}} {{bytes}}/{{total_bytes}} ({{bytes_per_sec}}, {{eta}} left)");
    bar.set_style(ProgressStyle::with_template(&template).unwrap_or_else(|_| ProgressStyle::default_bar()));
    let checked = check_frames(&mut tee, named, &bar);
    bar.finish_and_clear();
    match (tee.unwritten.take(), checked) {
        // A write error also makes the read fail, so report the write error first.
        (Some(failure), _) => Err(BackupReceiveError::Unwritten(failure)),
        (None, Ok((manifest, rows))) => Ok(CompletedBackup { manifest, rows, bytes: tee.bytes }),
        (None, Err(error)) => Err(error.into()),
    }
}

fn check_frames(
    tee: &mut TeeReader<'_, impl Read, impl BackupSink>,
    named: impl Fn(&BackupManifest),
    bar: &ProgressBar,
) -> Result<(BackupManifest, u64), BackupReadError> {
    let (mut reader, manifest) = BackupReader::begin(tee)?;
    named(&manifest);

    let mut rows = 0;
    let mut bytes = 0;
    while let Some(frame) = reader.next_frame()? {
        match frame {
            BackupFrame::Rows { count, bytes: of_rows } => {
                rows += u64::from(count);
                bytes += of_rows.len() as u64;
            }
            // Encrypted frames do not reveal their row count.
            BackupFrame::Sealed { bytes: sealed } => bytes += sealed as u64,
            _ => {}
        }
        // The size is an estimate: rows that change during the backup are sent again.
        bar.set_length(manifest.bytes_estimate.max(bytes));
        bar.set_position(bytes);
    }

    Ok((manifest, rows))
}

/// A reader that copies every byte it reads to a sink.
struct TeeReader<'a, R, S> {
    from: R,
    to: &'a mut S,
    bytes: u64,
    unwritten: Option<CommandError>,
}

impl<R: Read, S: BackupSink> Read for TeeReader<'_, R, S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.from.read(buffer)?;
        if let Err(error) = self.to.take(&buffer[..read]) {
            self.unwritten = Some(self.to.failed(&error));
            return Err(error);
        }
        self.bytes += read as u64;
        Ok(read)
    }
}

/// Returns the file name `twinmesh-<node>-<time>.twinbackup`. The node supplies both parts, so they are reduced to
/// ASCII letters and digits.
pub(super) fn name_of(manifest: &BackupManifest) -> String {
    let plain =
        |text: &str, most: usize| -> String { text.chars().filter(char::is_ascii_alphanumeric).take(most).collect() };
    // `created_at` has the form 2026-11-21T17:30:00.123Z.
    let time = manifest.created_at.split('.').next().unwrap_or_default();
    format!("twinmesh-{}-{}Z.{FILE_EXTENSION}", plain(&manifest.node, 8), plain(time, 15))
}

/// The suffix of a temporary file.
const PART: &str = ".twinbackup.part";

/// Removes the temporary files of killed or interrupted processes, which no longer hold their locks.
fn remove_abandoned(directory: &Path) {
    // Best effort: a file that cannot be opened or removed does no harm.
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_name().as_encoded_bytes().ends_with(PART.as_bytes())
            && let Ok(file) = open_regular(&entry.path())
            && file.try_lock().is_ok()
        {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

/// A temporary file with mode 0600. It is removed on drop unless [`Self::keep`] succeeds.
pub(super) struct PartialBackupFile {
    pub(super) file: File,
    directory: PathBuf,
    path: PathBuf,
    kept: bool,
}

impl PartialBackupFile {
    /// Creates a temporary file that `keep` moves into the subdirectory `folder` of `directory`. The file is written
    /// outside `folder`, which may be too large to search for abandoned files each time.
    pub(super) fn create_beside(directory: &Path, folder: &str) -> Result<Self, CommandError> {
        let mut file = Self::create(directory)?;
        file.directory = directory.join(folder);
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&file.directory)
            .map_err(|error| file.unwritten(&error))?;
        Ok(file)
    }

    fn create(directory: &Path) -> Result<Self, CommandError> {
        let cannot =
            |what: &Path, error: &io::Error| CommandError::Usage(format!("can't write {}: {error}", what.display()));
        DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(|error| cannot(directory, &error))?;
        remove_abandoned(directory);
        // Try successive numbers until a name is free: backups of several nodes may run at once, and processes in
        // different containers may share a PID.
        for number in 0u32.. {
            let path = directory.join(format!(".{}-{number}{PART}", std::process::id()));
            let file = match OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => continue,
                made => made.map_err(|error| cannot(&path, &error))?,
            };
            // The lock marks the file as in use. Ignore a failure: on a file system without locks, cleanup cannot lock
            // the file either, and so does not remove it.
            let _ = file.lock();
            // Another process may have removed the file as abandoned before it was locked.
            if path.exists() {
                return Ok(Self { file, directory: directory.to_owned(), path, kept: false });
            }
        }
        Err(cannot(directory, &io::ErrorKind::AlreadyExists.into()))
    }

    fn unwritten(&self, error: &io::Error) -> CommandError {
        CommandError::Usage(format!("can't write {}: {error}; no backup was saved", self.directory.display()))
    }

    /// Syncs the complete file and durably renames it to `name`.
    pub(super) fn keep(mut self, name: &str) -> Result<PathBuf, CommandError> {
        let path = self.directory.join(name);
        let written = self.file.sync_all().and_then(|()| {
            // Never replace an existing backup. Two backups of one node within the same second have the same name.
            if path.exists() {
                return Err(io::Error::new(io::ErrorKind::AlreadyExists, format!("{name} already exists")));
            }
            std::fs::rename(&self.path, &path)?;
            File::open(&self.directory)?.sync_all()
        });
        written.map_err(|error| self.unwritten(&error))?;
        self.kept = true;
        Ok(path)
    }
}

impl Drop for PartialBackupFile {
    fn drop(&mut self) {
        if !self.kept {
            // Best effort: without its end marker, a leftover file is not a valid backup.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_name_is_sanitised() {
        let mut manifest = BackupManifest {
            node: "0123456789abcdef".into(),
            created_at: "2026-11-21T17:30:00.123Z".into(),
            release: String::new(),
            storage_format: 1,
            lineage: 1,
            keys: true,
            ca: None,
            cluster: None,
            pins: std::collections::BTreeMap::new(),
            rows_estimate: 0,
            bytes_estimate: 0,
            sealed: None,
        };
        assert_eq!(name_of(&manifest), "twinmesh-01234567-20261121T173000Z.twinbackup");
        manifest.node = "../../etc".into();
        manifest.created_at = "/".into();
        assert_eq!(name_of(&manifest), "twinmesh-etc-Z.twinbackup");
    }

    #[test]
    fn next_backup_removes_abandoned_temporary_files() {
        let folder = tempfile::tempdir().unwrap();
        let left = folder.path().join(format!(".1{PART}"));
        let under_way = folder.path().join(format!(".2{PART}"));
        let of_a_user = folder.path().join("twinmesh-a.twinbackup");
        for path in [&left, &of_a_user] {
            std::fs::write(path, "some").unwrap();
        }
        let other = File::create(&under_way).unwrap();
        other.lock().unwrap();
        drop(PartialBackupFile::create(folder.path()).unwrap());
        assert_eq!([&left, &under_way, &of_a_user].map(|path| path.exists()), [false, true, true]);
    }

    #[test]
    fn only_kept_files_remain() {
        let folder = tempfile::tempdir().unwrap();
        let made = folder.path().join("backups");
        drop(PartialBackupFile::create(&made).unwrap());
        assert_eq!(std::fs::read_dir(&made).unwrap().count(), 0);
        let kept = PartialBackupFile::create(&made).unwrap().keep("a").unwrap();
        assert_eq!(
            std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(kept).unwrap().permissions()) & 0o777,
            0o600
        );
        assert!(PartialBackupFile::create(&made).unwrap().keep("a").is_err(), "an existing backup is not replaced");
        assert_eq!(std::fs::read_dir(&made).unwrap().count(), 1);
    }
}
