//! Takes backups under load, and checks that **a restored backup is complete** and passes the checks that the other
//! workloads have registered. Finally, restores one backup in place of the cluster, and checks that **devices and boxes
//! keep working with the restored node**.

use std::thread::sleep;
use std::time::Duration;

use parking_lot::Mutex;
use rand::random_range;
use serde_json::Value;
use twin_backup::BackupReader;
use twin_client::{ApiPath, Method, Request};
use twin_node::restore::{RESTORE_MARK, RestoreOptions, restore};
use twin_workloads::ledger::{check, event, note, retry};
use twin_workloads::{Office, RestoreCheck};

use crate::faults::Fault;
use crate::limits::{BACKUPS_MAX, RETRY_PAUSE};
use crate::run::expect_progress;
use crate::world::{Node, World};

static BACKUPS: Mutex<Vec<(Vec<u8>, Vec<RestoreCheck>)>> = Mutex::new(Vec::new());

pub(super) fn start(world: &'static World) {
    world.testbed.repeat(5000, || {
        event("backup started");
        let checks = world.testbed.prepare_backup_checks();
        // A fault may interrupt the download, which the client detects.
        let Ok(backup) = download(&world.office) else { return };
        note("a backup is complete");

        let mut backups = BACKUPS.lock();
        backups.push((backup, checks));
        if backups.len() > BACKUPS_MAX {
            drop(backups.swap_remove(random_range(0..BACKUPS_MAX)));
        }
    });

    world.testbed.at_end(|| {
        let earlier: Vec<_> = std::iter::from_fn(|| {
            let mut backups = BACKUPS.lock();
            (backups.len() > 1).then(|| backups.swap_remove(0))
        })
        .collect();

        for (index, (backup, checks)) in earlier.into_iter().enumerate() {
            let name = format!("restored-{index}");
            restore_whole(&write_backup(&name, &backup));
            let node = Node::start(&name, &world.plan, &world.sink_hosts, None);
            check_restored(&node, checks);
            node.machine.stop();
        }
    });
}

/// Takes a backup, which is restored in the cluster's place at the end of a scenario.
pub fn back_up(world: &World) {
    BACKUPS.lock().push((retry("taking a backup", || download(&world.office)), Vec::new()));
}

/// Destroys all nodes, restores the remaining backup as `n1`, and lets the boxes connect to that node. Does nothing if
/// there is no backup.
pub(crate) fn restore_in_place(world: &World) {
    let Some((backup, checks)) = BACKUPS.lock().pop() else { return };
    note("all nodes are lost, and n1 is restored");
    event("cluster restored");
    for node in &world.nodes {
        node.machine.cut_power();
    }
    let node = &world.nodes[0];
    node.wipe(None);
    restore_with_power_cuts(node, &backup);
    node.machine.restart();
    disturb(world);
    expect_progress();
    let office = check_restored(node, checks);
    world.testbed.run_restore_checks(&office);
}

/// Restores the backup on the node's own host, which loses power during or right after the first attempt. If the
/// attempt leaves files but no `RESTORE_MARK`, the restore must be complete.
fn restore_with_power_cuts(node: &Node, backup: &[u8]) {
    let machine = node.machine;
    let options = write_backup(machine.name(), backup);
    let attempt = || {
        let options = options.clone();
        machine.host.spawn(move || restore_whole(&options))
    };
    attempt();
    sleep(Duration::from_micros(1 << random_range(8..19)));
    machine.host.cut_power();
    let is_empty = std::fs::read_dir(machine.folder()).map_or(true, |mut entries| entries.next().is_none());
    if is_empty || machine.folder().join(RESTORE_MARK).exists() {
        event("restore interrupted");
        drop(std::fs::remove_dir_all(machine.folder()));
        let process = attempt();
        while process.is_running() {
            sleep(RETRY_PAUSE);
        }
        machine.host.cut_power();
    }
}

/// Injects the plan's kills, power cuts and network partitions while the restored node starts and the boxes reconnect.
fn disturb(world: &World) {
    let machines = world.machines();
    let pause = || sleep(Duration::from_millis(1 << random_range(0..12)));
    for fault in world.plan.faults.iter().chain(&world.plan.faults) {
        let machine = if rand::random() { world.node(0) } else { machines[random_range(0..machines.len())] };
        if !matches!(fault, Fault::Kill | Fault::PowerCut | Fault::Cut) {
            continue;
        }
        pause();
        note(format_args!("{fault:?} of {} after the restore", machine.name()));
        event("fault after a restore");
        match fault {
            Fault::Cut => {
                world.with_cut(&[machine], &machines, pause);
                continue;
            }
            Fault::PowerCut => machine.cut_power(),
            _ => machine.kill(),
        }
        pause();
        machine.restart();
    }
}

fn check_restored(node: &Node, checks: Vec<RestoreCheck>) -> Office {
    let office = Office::new(&[node.url()], &node.admin_token());
    retry("starting a restored node", || office.attempt("GET", "sites", Value::Null));
    for check in checks {
        check(&office);
    }
    office
}

fn download(office: &Office) -> anyhow::Result<Vec<u8>> {
    let backup = office.send(&Request::new(Method::POST, ApiPath::new("backup")))?.body;
    let (mut reader, _) = BackupReader::begin(&backup[..])?;
    while reader.next_frame()?.is_some() {}
    Ok(backup)
}

fn write_backup(name: &str, backup: &[u8]) -> RestoreOptions {
    let data_dir = std::env::temp_dir().join(name);
    let from = data_dir.with_extension("twinbackup");
    std::fs::write(&from, backup).expect("cannot write the backup");
    RestoreOptions::new(from, data_dir)
}

fn restore_whole(options: &RestoreOptions) {
    let warnings = restore(options, |_, _| {}).expect("a complete backup can be restored").warnings;
    let is_whole = warnings.iter().all(|warning| warning.contains("is unfinished") || warning.contains("unpinned"));
    check("every twin in a backup is whole", is_whole, || format!("{warnings:?}"));
}
