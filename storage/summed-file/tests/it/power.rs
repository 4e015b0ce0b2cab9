//! Cuts the power during commits that grow the file over several checksum blocks, and again while the file is reopened.
//!
//! See [`PowerCuts`] for how to select the disk calls at which the power is cut.

use twin_faulty_disk::{FaultyDisk, PowerCutEffect, PowerCuts, SeededRng};

use crate::world::{Rows, commit, file_bytes, fresh, next, open, read};

/// By default, the power is cut at one in this many of a run's disk calls.
const STRIDE: u64 = 7;
const COMMITS: u64 = 7;
/// The second power cut comes within this many disk calls of reopening.
const OPENING_CALLS: u64 = 8;

/// The commits that a test run attempted, and how many of them were acknowledged.
struct Run {
    tried: Vec<Rows>,
    acked: usize,
    file_bytes: Vec<u64>,
}

/// Runs the commits until the power is cut at disk call `call`, or until all are done.
fn run(disk: &FaultyDisk, call: u64, fate: PowerCutEffect) -> Run {
    let mut chance = SeededRng(7);
    let mut run = Run { tried: vec![Rows::new()], acked: 0, file_bytes: Vec::new() };
    let database = fresh(disk);
    disk.cut_at(disk.calls() + call, fate, call);
    for step in 0..COMMITS {
        run.tried.push(next(&run.tried[run.acked], step, &mut chance));
        if let Err(error) = commit(&database, &run.tried[run.acked], &run.tried[run.acked + 1]) {
            assert!(disk.is_off(), "with power it commits: {error}");
            break;
        }
        run.acked += 1;
        if !disk.is_off() {
            run.file_bytes.push(file_bytes(disk));
        }
    }
    run
}

#[test]
fn after_a_power_cut_no_sum_is_wrong_and_the_last_commit_is_there() {
    let cuts = PowerCuts::from_environment(STRIDE);
    for call in (cuts.first()..).step_by(cuts.stride as usize) {
        let mut came_so_far = false;
        for fate in cuts.fates(call) {
            let when = format!("{fate:?} at call {call}");
            let disk = FaultyDisk::new();
            let Run { tried, acked, file_bytes } = run(&disk, call, fate);
            came_so_far |= disk.is_off();
            disk.power_on();
            disk.cut_at(SeededRng(call).below(OPENING_CALLS), fate, call);
            drop(open(&disk));
            disk.power_on();
            let found = read(&open(&disk).unwrap_or_else(|error| panic!("{when}: {error}")));
            let found = found.unwrap_or_else(|error| panic!("{when}: {error}"));
            assert!(tried[acked..].contains(&found), "{when}: not the last commit");
            if acked == COMMITS as usize {
                assert!(file_bytes.iter().any(|bytes| *bytes > 5 << 20), "several blocks of sums: {file_bytes:?}");
            }
        }
        if !came_so_far {
            println!("the power went at some or all of {call} calls");
            return;
        }
    }
}
