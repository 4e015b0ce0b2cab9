//! Backups under load. **A restored backup is whole**, and passes the checks that the other workloads have added.

use std::path::PathBuf;

use parking_lot::Mutex;
use serde_json::Value;
use twin_backup::BackupReader;
use twin_client::{ApiPath, Method, Request};
use twin_node::restore::{RestoreOptions, restore};

use crate::ledger::{check, event, note, retry};
use crate::limits::BACKUPS_MAX;
use crate::office::Office;
use crate::world::{BackupCheck, Node, World};

static BACKUPS: Mutex<Vec<(Vec<u8>, Vec<BackupCheck>)>> = Mutex::new(Vec::new());

pub(super) fn start(world: &'static World) {
    world.repeat(5000, || {
        event("backup started");
        let checks = world.prepare_backup_checks();
        // A fault may break a backup off, which its reader notices.
        let Ok(backup) = download(&world.office) else { return };
        note("a backup is complete");
        let mut backups = BACKUPS.lock();
        backups.push((backup, checks));
        if backups.len() > BACKUPS_MAX {
            drop(backups.swap_remove(rand::random_range(0..BACKUPS_MAX)));
        }
    });
    world.at_end(|| {
        let backups = std::mem::take(&mut *BACKUPS.lock());
        for (index, (backup, checks)) in backups.into_iter().enumerate() {
            let node = restore_as(world, &format!("restored-{index}"), &backup);
            let office = Office::new(&[node.url()], &node.admin_token());
            retry("starting a restored node", || office.attempt("GET", "sites", Value::Null));
            for check in checks {
                check(&office);
            }
            node.machine.stop();
        }
    });
}

fn download(office: &Office) -> anyhow::Result<Vec<u8>> {
    let backup = office.send(&Request::new(Method::POST, ApiPath::new("backup")))?.body;
    let (mut reader, _) = BackupReader::begin(&backup[..])?;
    while reader.next_frame()?.is_some() {}
    Ok(backup)
}

fn restore_as(world: &World, name: &str, backup: &[u8]) -> Node {
    let data_dir: PathBuf = std::env::temp_dir().join(name);
    let from = data_dir.with_extension("twinbackup");
    std::fs::write(&from, backup).expect("cannot write the backup");
    let options = RestoreOptions { from, data_dir, lineage: None, key: None, encrypt_state: false };
    let warnings = restore(&options, |_, _| {}).expect("a complete backup can be restored").warnings;
    let is_whole = warnings.iter().all(|warning| warning.contains("is unfinished"));
    check("every twin in a backup is whole", is_whole, || format!("{warnings:?}"));
    Node::start(name, &world.plan, world.webhook.addr, None)
}
