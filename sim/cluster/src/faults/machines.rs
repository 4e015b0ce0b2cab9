//! Faults of processes, disks and clocks.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rand::{random_bool, random_range};
use twin_sim_kernel::{Disk, DiskState};
use twin_workloads::pick;

use super::schedule::Injection;
use crate::plan::Bug;
use crate::world::Machine;

fn take_down(injection: &Injection, machines: &[&'static Machine], how: fn(&Machine)) {
    if injection.may_kill(machines.len()) {
        injection
            .begin(format_args!("of {}", machines.iter().map(|machine| machine.name()).collect::<Vec<_>>().join(", ")));
        for machine in machines {
            how(machine);
        }
        injection.hold();
        for machine in machines {
            machine.restart();
        }
    }
}

pub(super) fn kill(injection: &Injection) {
    take_down(injection, &[injection.target], Machine::kill);
}

pub(super) fn stop(injection: &Injection) {
    take_down(injection, &[injection.target], Machine::stop);
}

pub(super) fn power_cut(injection: &Injection) {
    take_down(injection, &[injection.target], Machine::cut_power);
}

pub(super) fn blackout(injection: &Injection) {
    take_down(
        injection,
        &injection.world.nodes.iter().map(|node| node.machine).collect::<Vec<_>>(),
        Machine::cut_power,
    );
}

pub(super) fn pause(injection: &Injection) {
    if let Some(process) = injection.target.process() {
        let Injection { world, target, .. } = *injection;
        // A frozen virtual machine also drops incoming packets, and its network recovers shortly after it resumes.
        let is_frozen = random_bool(0.7);
        injection.begin(format_args!("of {}{}", target.name(), if is_frozen { " and its network" } else { "" }));
        let senders = if is_frozen { world.machines() } else { Vec::new() };
        world.with_cut(&senders, &[target], || {
            process.pause();
            injection.hold();
            process.resume();
            std::thread::sleep(Duration::from_millis(100));
        });
    }
}

/// Runs `fault`, unless the machine's disk already has a fault or the plan injects `Bug::LyingDisk`.
pub(super) fn claim_disk(injection: &Injection, machine: &Machine, fault: impl FnOnce()) {
    let faulty = &injection.shared.faulty_disks;
    if injection.world.plan.bug != Some(Bug::LyingDisk) && !faulty.lock().contains(&machine.host) {
        faulty.lock().push(machine.host);
        fault();
        faulty.lock().retain(|host| *host != machine.host);
    }
}

fn impair_disk(injection: &Injection, disk: Disk) {
    let machine = injection.target;
    claim_disk(injection, machine, || {
        injection.begin(format_args!("of {}", machine.name()));
        machine.excuse_failures(matches!(disk.state, DiskState::Failing | DiskState::Full));
        machine.host.set_disk(disk);
        injection.hold();
        machine.host.set_disk(Disk::default());
        machine.excuse_failures(false);
    });
}

pub(super) fn slow_disk(injection: &Injection) {
    impair_disk(injection, Disk { sync_time: Duration::from_millis(random_range(10..200)), ..Disk::default() });
}

pub(super) fn hanging_disk(injection: &Injection) {
    impair_disk(injection, Disk { state: DiskState::Hanging, ..Disk::default() });
}

pub(super) fn full_disk(injection: &Injection) {
    impair_disk(injection, Disk { state: DiskState::Full, ..Disk::default() });
}

pub(super) fn failing_disk(injection: &Injection) {
    if injection.may_kill(1) {
        impair_disk(injection, Disk { state: DiskState::Failing, ..Disk::default() });
    }
}

pub(super) fn clock_jump(injection: &Injection) {
    let hour = Duration::from_secs(3600);
    let (direction, time) =
        pick(&[("to 1970", UNIX_EPOCH), ("back", SystemTime::now() - hour), ("ahead", SystemTime::now() + hour)]);
    injection.begin(format_args!("of {} {direction}", injection.target.name()));
    injection.target.host.set_wall_clock(time);
    injection.hold();
    injection.target.host.set_wall_clock(SystemTime::now());
}

pub(super) fn clock_drift(injection: &Injection) {
    injection.begin(format_args!("of {}", injection.target.name()));
    injection.target.host.set_clock_speed(pick(&[0.99, 1.01]));
    injection.hold();
    injection.target.host.set_clock_speed(1.0);
}

pub(super) fn refused_entry(injection: &Injection) {
    injection.begin("of any leader");
    twin_cluster::refuse_next_entry(true);
    injection.hold();
    twin_cluster::refuse_next_entry(false);
}
