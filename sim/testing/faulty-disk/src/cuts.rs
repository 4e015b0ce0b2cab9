//! Selects the disk calls at which a test injects a power cut.

use crate::fate::{PowerCutEffect, SeededRng};

/// The power cuts that a test injects. Either a sample of the disk calls is tested, each with one `PowerCutEffect`, or
/// every call is tested with every effect.
#[derive(Clone, Copy, Debug)]
pub struct PowerCuts {
    /// Seed that selects the sample. Include it in failure messages.
    pub seed: u64,
    /// Number of disk calls from one power cut to the next.
    pub stride: u64,
    all_fates: bool,
}

impl PowerCuts {
    /// Selects every `stride`th call or, with `TWINMESH_POWER_CUTS=all`, every call with every effect. `TWINMESH_SEED`
    /// sets the seed.
    pub fn from_environment(stride: u64) -> Self {
        let seed = std::env::var("TWINMESH_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1);
        let all = std::env::var("TWINMESH_POWER_CUTS").is_ok_and(|cuts| cuts == "all");
        let stride = if all { 1 } else { stride };
        println!("seed {seed}, every {stride} calls (TWINMESH_POWER_CUTS=all: each, with each fate)");
        Self { seed, stride, all_fates: all }
    }

    /// Index of the first disk call at which the power is cut.
    pub fn first(self) -> u64 {
        SeededRng(self.seed).below(self.stride)
    }

    /// Returns the power-cut effects to test at the disk call with index `call`: all effects, or one chosen by the
    /// seed.
    pub fn fates(self, call: u64) -> Vec<PowerCutEffect> {
        if self.all_fates {
            PowerCutEffect::ALL.to_vec()
        } else {
            vec![PowerCutEffect::ALL[SeededRng(self.seed ^ call).below(4) as usize]]
        }
    }
}
