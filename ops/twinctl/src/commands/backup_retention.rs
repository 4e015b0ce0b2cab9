//! `twinctl backup --keep`: prunes old backups, and the content files that no backup needs.
//!
//! An encrypted backup cannot be read here, so each backup has a list of its content files in the folder
//! `content-lists`.
//!
//! **Invariant:** a backup writes its list, and then waits for all `.pruning` marker files to disappear, before it
//! checks which content files are missing. A pruning run writes its marker before it reads the lists. So either the
//! pruning run sees the list, or the backup sees which files were removed.

use std::collections::BTreeSet;
use std::io::BufReader;
use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use twin_backup::{BackupManifest, BackupReader, FILE_EXTENSION};
use twin_core::content::ContentId;

use super::backup::name_of;
use super::content_backup::{FIRST_FORMAT, FOLDER};
use crate::failure::CommandError;
use crate::limits::PRUNE_TIME_MAX;
use crate::store::BackupLocation;
use crate::table::printable;

const LISTS: &str = "content-lists";
const MARK: &str = ".pruning";
const MARK_POLL: Duration = Duration::from_secs(1);

fn list_of(target: &BackupLocation, backup: &str) -> BackupLocation {
    target.child(LISTS).child(&format!("{backup}.json"))
}

#[allow(clippy::disallowed_methods, reason = "a command has no injected clock")]
fn now() -> Instant {
    Instant::now()
}

/// Protects a backup's content files from pruning: writes the list of these files, and waits for any pruning in
/// progress to end.
pub(super) fn reserve(
    target: &BackupLocation,
    backup: &str,
    contents: impl Iterator<Item = ContentId>,
) -> Result<(), CommandError> {
    let list: serde_json::Value = contents.map(|id| id.to_string()).collect();
    list_of(target, backup).write(list.to_string().into_bytes())?;
    let folder = target.child(LISTS);
    let marks = folder.list()?.into_iter().filter(|name| name.ends_with(MARK));
    let until = now() + 2 * PRUNE_TIME_MAX;
    for mark in marks {
        eprintln!("twinctl: waiting for another backup that is removing contents");
        while now() < until && folder.list()?.contains(&mark) {
            std::thread::sleep(MARK_POLL);
        }
        // Remove the marker in case its pruning run died. Ignore a failure: if the credentials lack delete permission,
        // the marker is left for a later run.
        drop(folder.child(&mark).remove());
    }
    Ok(())
}

/// The names of the target's backups, each with its manifest if that can be read.
fn backups(target: &BackupLocation) -> Result<Vec<(String, Option<BackupManifest>)>, CommandError> {
    let manifest = |name: &str| Some(BackupReader::begin(BufReader::new(target.child(name).read().ok()?)).ok()?.1);
    let names = target.list()?.into_iter().filter(|name| name.contains(FILE_EXTENSION) && !name.starts_with('.'));
    Ok(names.map(|name| (name.clone(), manifest(&name))).collect())
}

/// Removes old backups after a successful one. The new backup and renamed backups are always kept.
pub(super) fn prune(
    target: &BackupLocation,
    (own_name, own): (&str, &BackupManifest),
    keep: NonZeroUsize,
) -> Result<(), CommandError> {
    // Prune only backups with the same cluster, lineage and `keys` flag: a backup without keys cannot replace a backup
    // with keys.
    let is_alike =
        |other: &BackupManifest| (&other.cluster, other.lineage, other.keys) == (&own.cluster, own.lineage, own.keys);
    let all = backups(target)?;
    // A renamed copy of a backup shares the original's list of content files.
    let origins: Vec<_> = all.iter().filter_map(|(_, manifest)| manifest.as_ref().map(name_of)).collect();
    let mut older: Vec<_> = all
        .into_iter()
        .filter_map(|(name, manifest)| Some((manifest.filter(is_alike)?, name)))
        .filter(|(manifest, name)| name != own_name && *name == name_of(manifest))
        // Keep backups that are newer than this one, so that concurrent commands do not remove each other's backups.
        .filter(|(manifest, _)| manifest.created_at < own.created_at)
        .map(|(manifest, name)| (manifest.created_at, name))
        .collect();
    older.sort();

    for (_, name) in older.iter().rev().skip(keep.get() - 1) {
        target.child(name).remove()?;
        if origins.iter().filter(|origin| *origin == name).count() == 1 {
            list_of(target, name).remove()?;
        }
        eprintln!("twinctl: removed {name}");
    }

    let contents = target.child(FOLDER).list()?;
    if contents.is_empty() {
        return Ok(());
    }

    let until = now() + PRUNE_TIME_MAX;
    let mark = target.child(LISTS).child(&format!("{own_name}{MARK}"));
    mark.write(Vec::new())?;
    remove_unneeded(target, contents, until).and(mark.remove())
}

fn remove_unneeded(
    target: &BackupLocation,
    mut contents: BTreeSet<String>,
    until: Instant,
) -> Result<(), CommandError> {
    for (name, manifest) in backups(target)? {
        if manifest.as_ref().is_some_and(|manifest| manifest.storage_format < FIRST_FORMAT) {
            continue;
        }
        let list = manifest.and_then(|manifest| list_of(target, &name_of(&manifest)).read().ok());
        let Some(needed) =
            list.and_then(|list| serde_json::from_reader::<_, BTreeSet<String>>(BufReader::new(list)).ok())
        else {
            eprintln!("twinctl: no contents were removed, because it is unknown which ones {} needs", printable(&name));
            return Ok(());
        };
        contents.retain(|name| !needed.contains(name));
    }
    let unneeded = contents.iter().filter(|name| name.parse::<ContentId>().is_ok());
    unneeded.take_while(|_| now() < until).try_for_each(|name| target.child(FOLDER).child(name).remove())
}

#[cfg(test)]
mod tests {
    use twin_backup::BackupWriter;

    use super::*;

    /// Stores a backup dated `day`, with one content file whose id is derived from `day`.
    fn store(target: &BackupLocation, cluster: &str, lineage: u64, day: u8) -> (String, BackupManifest) {
        let manifest = serde_json::json!({
            "node": "n", "createdAt": format!("2027-01-0{day}T03:00:00.000Z"), "release": "", "storageFormat": 6, "lineage": lineage,
            "keys": true, "cluster": cluster, "rowsEstimate": 0, "bytesEstimate": 0,
        });
        let manifest = serde_json::from_value(manifest).unwrap();
        let name = name_of(&manifest);
        let content = day.to_string().repeat(64);
        target.child(&name).write(BackupWriter::begin(&manifest, None).1).unwrap();
        reserve(target, &name, content.parse().into_iter()).unwrap();
        target.child(FOLDER).child(&content).write(Vec::new()).unwrap();
        (name, manifest)
    }

    #[test]
    fn pruning_removes_only_older_backups_of_same_cluster_and_lineage() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupLocation::Directory(folder.path().to_owned());
        let all = [("lost", 2, 1), ("own", 1, 2), ("own", 2, 3), ("own", 2, 4), ("own", 2, 5), ("own", 2, 6)];
        let all = all.map(|(cluster, lineage, day)| store(&target, cluster, lineage, day));
        let days_after_keeping = |keep| {
            prune(&target, (&all[4].0, &all[4].1), NonZeroUsize::new(keep).unwrap()).unwrap();
            let backups: String = backups(&target).unwrap().iter().map(|(name, _)| &name[18..19]).collect();
            [backups, target.child(FOLDER).list().unwrap().iter().map(|name| &name[..1]).collect()]
        };
        assert_eq!(days_after_keeping(2), ["12456", "12456"]);
        list_of(&target, &all[5].0).remove().unwrap();
        assert_eq!(days_after_keeping(1), ["1256", "12456"], "a running backup has no list yet");
    }
}
