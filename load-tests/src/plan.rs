//! The sizes and durations of a benchmark run: all parameters that differ between a quick and a full run.

use std::time::Duration;

/// Number of gateways in the write load.
pub(crate) const GATEWAYS: u32 = 10;
/// Size of a reported document, as compact JSON.
pub(crate) const DOCUMENT_BYTES: usize = 300;
/// Default number of updates that are passed to the SDK in one call.
pub(crate) const BATCH: u32 = 256;

/// The size of a chain: its stores, the gateways per store, and the devices per gateway.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoreChainSize {
    pub(crate) stores: u32,
    pub(crate) gateways: u32,
    pub(crate) devices: u32,
}

/// Sizes and times of a run.
#[derive(Clone, Debug)]
pub(crate) struct BenchmarkPlan {
    pub(crate) name: &'static str,
    /// Number of times that each pair of compared measurements (A, then B) is repeated.
    pub(crate) repeats: u32,
    /// Warm-up time, for which the load runs before a measurement starts.
    pub(crate) warm_up: Duration,
    /// Duration of one measurement of the write load.
    pub(crate) write_slice: Duration,
    /// Duration of a tail-latency measurement, long enough that a single stall does not determine the result.
    pub(crate) latency_slice: Duration,
    /// Duration of any other measurement of Twinmesh.
    pub(crate) slice: Duration,
    /// Duration of one measurement of a baseline or a peer.
    pub(crate) baseline: Duration,
    /// Idle time after a load, in which the node writes its checkpoint.
    pub(crate) settle: Duration,
    /// Maximum number of unacknowledged updates per gateway in a closed loop.
    pub(crate) in_flight: u32,
    /// Number of twins per gateway that report in the write load.
    pub(crate) hot_per_gateway: u32,
    /// Number of registered twins during the write load, including the twins that report.
    pub(crate) registered: u64,
    /// Numbers of registered twins in the scenarios with large data directories, in ascending order.
    pub(crate) registered_large: &'static [u64],
    /// Number of grains that are activated to measure their memory.
    pub(crate) active: u64,
    /// Number of connected, idle gateways.
    pub(crate) connected: u32,
    /// Number of node starts over which the median startup time is taken.
    pub(crate) starts: u32,
    /// The size of the store chain in the overnight price change.
    pub(crate) changed: StoreChainSize,
}

impl BenchmarkPlan {
    /// The plan of a quick run, which takes at most 5 minutes.
    pub(crate) fn quick() -> Self {
        Self {
            name: "quick",
            repeats: 2,
            warm_up: Duration::from_millis(500),
            write_slice: Duration::from_secs(7),
            latency_slice: Duration::from_secs(30),
            slice: Duration::from_millis(1_500),
            baseline: Duration::from_millis(800),
            settle: Duration::from_millis(800),
            in_flight: 1_024,
            hot_per_gateway: 2_500,
            registered: 100_000,
            registered_large: &[10_000, 1_000_000],
            active: 80_000,
            connected: 5_000,
            starts: 3,
            changed: StoreChainSize { stores: 40, gateways: 10, devices: 300 },
        }
    }

    /// The plan of a full run, which takes at most 30 minutes.
    pub(crate) fn full() -> Self {
        Self {
            name: "full",
            repeats: 3,
            warm_up: Duration::from_secs(2),
            write_slice: Duration::from_secs(12),
            slice: Duration::from_secs(7),
            baseline: Duration::from_secs(3),
            settle: Duration::from_secs(2),
            registered_large: &[10_000, 1_000_000, 10_000_000],
            active: 100_000,
            starts: 10,
            changed: StoreChainSize { stores: 500, gateways: 10, devices: 300 },
            ..Self::quick()
        }
    }

    /// A minimal plan for tests, which shows only that the scenarios work.
    pub(crate) fn tiny() -> Self {
        Self {
            name: "tiny",
            repeats: 1,
            warm_up: Duration::from_millis(100),
            write_slice: Duration::from_millis(400),
            latency_slice: Duration::from_millis(300),
            slice: Duration::from_millis(300),
            baseline: Duration::from_millis(50),
            settle: Duration::from_millis(50),
            in_flight: 32,
            hot_per_gateway: 40,
            registered: 1_000,
            registered_large: &[500, 2_000],
            active: 400,
            connected: 20,
            starts: 1,
            changed: StoreChainSize { stores: 2, gateways: 2, devices: 40 },
        }
    }
}
