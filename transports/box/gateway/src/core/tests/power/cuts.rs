//! Cuts the power at a sample of the disk calls, or at all of them, and again while the file is reopened. See
//! [`PowerCuts`] for the settings.

use std::sync::Arc;

use twin_faulty_disk::{FaultyDisk, PowerCutEffect, PowerCuts, SeededRng};

use super::script::{CAP_BYTES, Scenario, run};
use crate::core::tests::harness::Bench;

/// The second power cut happens within this many disk calls, since opening the outbox makes only a few calls.
const OPENING_CALLS: u64 = 24;

/// By default, only every `STRIDE`th disk call is tested with a power cut.
const STRIDE: u64 = 4;

/// Cuts the power at disk call number `call` of the script, and again while the file is reopened. Returns whether the
/// script reached that call.
fn cut(cuts: PowerCuts, accounts: bool, call: u64, fate: PowerCutEffect) -> bool {
    let when = format!("seed {}, {fate:?} at call {call}", cuts.seed);
    let disk = FaultyDisk::new();
    disk.cut_at(call, fate, cuts.seed ^ call);
    let (node, mut witness) = run(&disk, accounts);
    let came_so_far = disk.is_off();
    assert!(
        came_so_far || node.alarms.len() > 8,
        "{when}: the script raises alarms, and the node has {:?}",
        node.alarms
    );
    disk.power_on();

    let mut chance = SeededRng(cuts.seed ^ call.rotate_left(32));
    disk.cut_at(chance.below(OPENING_CALLS), fate, chance.next());
    // Opening the outbox may complete before the second power cut.
    if let Ok(bench) = Bench::on(Arc::new(disk.clone()), CAP_BYTES, true) {
        witness.opened(&bench.core);
    }
    disk.power_on();

    let bench = Bench::on(Arc::new(disk.clone()), CAP_BYTES, true).unwrap_or_else(|error| panic!("{when}: {error}"));
    let mut world = Scenario::again(bench, node, witness);
    world.witness.verify(&world.bench, &world.node, &when);
    world.goes_on();
    let rows = world.witness.said;
    world.witness.verify_drained(&world.bench, &world.node, rows, &when);
    came_so_far
}

/// Cuts the power at every `step`th disk call, starting at `first`. Returns the first such call that the script does
/// not reach.
fn cut_all(cuts: PowerCuts, accounts: bool, first: u64, step: u64) -> u64 {
    let mut call = first;
    loop {
        let mut came_so_far = true;
        for fate in cuts.fates(call) {
            came_so_far &= cut(cuts, accounts, call, fate);
        }
        if !came_so_far {
            return call;
        }
        call += step;
    }
}

fn cut_everywhere(accounts: bool) {
    let cuts = PowerCuts::from_environment(STRIDE);
    let threads = std::thread::available_parallelism().map_or(1, usize::from) as u64;
    let calls = std::thread::scope(|scope| {
        let cutting: Vec<_> = (0..threads)
            .map(|thread| {
                let (first, step) = (cuts.first() + thread * cuts.stride, threads * cuts.stride);
                scope.spawn(move || cut_all(cuts, accounts, first, step))
            })
            .collect();
        cutting.into_iter().map(|thread| thread.join().expect("said above")).max()
    });
    println!("the script makes at most {calls:?} calls");
    assert!(calls > Some(100), "the script makes {calls:?} calls only");
}

#[test]
fn power_cuts_at_sampled_disk_calls_lose_and_duplicate_nothing() {
    cut_everywhere(false);
}

#[test]
fn power_cut_with_quick_repair_loses_and_duplicates_nothing() {
    cut_everywhere(true);
}
