//! Stores content files in the `content` folder beside a backup. All backups at one target share these files, so each
//! file is copied once.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::Path;
use std::sync::{Arc, OnceLock};

use twin_backup::BackupManifest;
use twin_client::Request;
use twin_core::content::{CHUNK_BYTES, ContentId};

use super::backup::PartialBackupFile;
use super::backup_retention::reserve;
use super::content::{OCTET_STREAM, each_content, path_of, progress_bar};
use crate::cli::BackupArgs;
use crate::client::Client;
use crate::failure::CommandError;
use crate::store::{BackupLocation, ObjectDownload, ObjectStoreLocation, ObjectUpload, ObjectUploadPlan};

pub(super) const FOLDER: &str = "content";
/// The first storage format whose backups can have content files.
pub(super) const FIRST_FORMAT: u32 = 6;

/// The cluster's contents with their sizes.
pub(super) fn list(client: &Client) -> Result<Vec<(ContentId, u64)>, CommandError> {
    let mut contents: Vec<(ContentId, u64)> = Vec::new();
    each_content(client, true, |content| {
        let id = content["sha256"].as_str().and_then(|text| text.parse::<ContentId>().ok());
        contents.extend(id.map(|id| (id, content["sizeBytes"].as_u64().unwrap_or_default())));
        Ok(())
    })?;
    Ok(contents)
}

/// Copies the contents that the target lacks. Runs after the backup, so it sees every content that has a row in the
/// backup.
///
/// If a content cannot be copied, the command fails. The remaining contents are still copied, unless the node is
/// unreachable.
pub(super) fn back_up(
    client: &Client,
    command: &BackupArgs,
    name: &str,
    before: &[(ContentId, u64)],
    manifest: &BackupManifest,
) -> Result<(), CommandError> {
    let target = &command.target;
    if manifest.storage_format < FIRST_FORMAT {
        return Ok(());
    }

    let mut lacking = list(client)?;
    let has_contents = !lacking.is_empty();
    if has_contents || command.keep.is_some() {
        reserve(target, name, lacking.iter().chain(before).map(|(id, _)| *id))?;
        let present = target.child(FOLDER).list()?;
        lacking.retain(|(id, _)| !present.contains(&id.to_string()));
    }

    let bar = progress_bar("backing up content", lacking.iter().map(|(_, size_bytes)| size_bytes).sum());
    let mut outcome = Ok(());
    for (id, size_bytes) in lacking {
        let copied = match client.open_stream(Request::get(path_of(id, "/stored")), OCTET_STREAM) {
            Err(CommandError::Refused(problem)) if problem.is("content-not-found") => Ok(()),
            Err(failure @ CommandError::Unreachable { .. }) => return Err(failure),
            Err(failure) => Err(failure),
            Ok((_, body)) => match target {
                BackupLocation::Directory(directory) => save(bar.wrap_read(body), directory, id),
                BackupLocation::Store(location) => upload(bar.wrap_read(body), location, id, size_bytes),
            },
        };
        outcome = outcome.and(copied);
    }

    if has_contents && outcome.is_ok() {
        bar.finish_and_clear();
        eprintln!(
            "twinctl: the content files are in the folder `{FOLDER}` beside the backup; copy that folder along with it"
        );
    }
    outcome
}

/// Downloads the content files stored beside a backup object, skipping those already in `directory`.
pub(super) fn fetch(
    backup: &ObjectStoreLocation,
    directory: &Path,
    manifest: &BackupManifest,
) -> Result<(), CommandError> {
    if manifest.storage_format < FIRST_FORMAT {
        return Ok(());
    }
    let folder = backup.sibling(FOLDER);
    // A failed listing is only a warning, so that an access key without list permission can still fetch the backup
    // itself, without its content files.
    let names = folder.list().unwrap_or_else(|failure| {
        eprintln!("twinctl: warning: can't list the backup's content files, so none were downloaded: {failure}");
        BTreeSet::new()
    });
    for id in names.iter().filter_map(|name| name.parse::<ContentId>().ok()) {
        if !directory.join(FOLDER).join(id.to_string()).exists() {
            save(ObjectDownload::open(folder.child(&id.to_string()).open()?)?, directory, id)?;
        }
    }
    Ok(())
}

fn save(mut body: impl Read, directory: &Path, id: ContentId) -> Result<(), CommandError> {
    let mut file = PartialBackupFile::create_beside(directory, FOLDER)?;
    io::copy(&mut body, &mut file.file).map_err(|error| not_copied(id, &error))?;
    file.keep(&id.to_string()).map(drop)
}

fn upload(
    mut body: impl Read,
    location: &ObjectStoreLocation,
    id: ContentId,
    bytes_estimate: u64,
) -> Result<(), CommandError> {
    let plan = OnceLock::from(ObjectUploadPlan { name: id.to_string(), bytes_estimate });
    let mut upload = ObjectUpload::new(location.child(FOLDER).open()?, Arc::new(plan))?;
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        match body.read(&mut buffer).map_err(|error| not_copied(id, &error))? {
            0 => return upload.finish().map(drop),
            read => upload.write(&buffer[..read]).map_err(|error| not_copied(id, &error))?,
        }
    }
}

fn not_copied(id: ContentId, error: &io::Error) -> CommandError {
    CommandError::Store {
        url: format!("{FOLDER}/{id}"),
        reason: format!("{error}; the backup lacks this content file: repeat the command"),
    }
}
