//! Ends a run of the workload `prices` by losing the latest writes: in a restore, a recovery or a rolled-back disk.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use twin_node::restore::recover::{RecoverOptions, recover};
use twin_sim_kernel::Process;
use twin_workloads::ledger::{event, note};
use twin_workloads::prices::Shelf;
use twin_workloads::{Office, pick};

use super::{Workload, back_up, boxes};
use crate::run::expect_progress;
use crate::world::{Machine, World};

static SHELF: OnceLock<&Shelf> = OnceLock::new();

/// Starts the labels of [`Workload::Prices`] in a site.
pub fn start_shelf(world: &'static World, site: &str) -> &'static Shelf {
    Shelf::start(&world.office, site, boxes::start_agent(world, site, "shelf"), super::workload::brokers(world))
}

pub(super) fn start(world: &'static World) {
    SHELF.get_or_init(|| start_shelf(world, &pick(&world.testbed.stores))).run_office(world.testbed);
}

/// Lets the labels show prices that the cluster then loses. With the workload `backups`, its restore does that.
pub(crate) fn set_back(world: &World) {
    let Some(shelf) = SHELF.get() else { return };
    expect_progress();
    if world.plan.workloads.contains(&Workload::Backups) {
        return shelf.raise_prices();
    }
    if rand::random_ratio(1, 3) {
        back_up(world);
        return shelf.raise_prices();
    }

    let snapshots = take_snapshots(world);
    shelf.raise_prices();
    world.nodes.iter().map(|node| node.machine).chain(world.added_nodes()).for_each(Machine::cut_power);
    let node = &world.nodes[0];
    node.wipe(None);

    let office = if let [only] = &snapshots[..] {
        note("the disk of n1 is rolled back");
        event("disk rolled back");
        shelf.expect_rollback();
        copy_folder(only, &node.machine.folder());
        node.machine.restart();
        world.office.clone()
    } else {
        note("all nodes are lost, and n1 is recovered from old disks");
        event("cluster recovered");
        recover_from(&snapshots, node.machine.folder());
        node.machine.restart();
        Office::new(&[node.url()], &node.admin_token())
    };
    expect_progress();
    shelf.check_holds(&office);
}

/// Copies each node's disk while all nodes are paused, as a hypervisor does.
fn take_snapshots(world: &World) -> Vec<PathBuf> {
    let machines: Vec<_> = world.nodes.iter().map(|node| node.machine).chain(world.added_nodes()).collect();
    let processes: Vec<_> = machines.iter().filter_map(|machine| machine.process()).collect();
    processes.iter().copied().for_each(Process::pause);

    let snapshots = machines.iter().map(|machine| {
        let snapshot = machine.folder().with_extension("snapshot");
        copy_folder(&machine.folder(), &snapshot);
        snapshot
    });
    let snapshots = snapshots.collect();
    processes.into_iter().for_each(Process::resume);
    snapshots
}

fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("cannot create a folder");
    for entry in std::fs::read_dir(from).expect("cannot list a folder").flatten() {
        let source = entry.path();
        let copy = to.join(entry.file_name());
        if source.is_dir() {
            copy_folder(&source, &copy);
        } else if source.is_file() {
            std::fs::write(&copy, std::fs::read(&source).expect("cannot read a file")).expect("cannot write a file");
            let permissions = entry.metadata().expect("cannot read a file's mode").permissions();
            std::fs::set_permissions(&copy, permissions).expect("cannot set a file's mode");
        }
    }
}

fn recover_from(snapshots: &[PathBuf], to: PathBuf) {
    let from = snapshots[0].clone();
    let also = snapshots[1..].to_vec();
    let options = RecoverOptions { from, also, to, lineage: None, key: None, encrypt_state: false };
    let runtime = tokio::runtime::Runtime::new().expect("cannot start a runtime");
    runtime.block_on(recover(&options, |_, _| {})).expect("the nodes' disks can be recovered");
}
