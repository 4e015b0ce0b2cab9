//! Counts by powers of two.

use std::fmt;
use std::marker::PhantomData;

/// A bucket for each length of a `u64` in bits, 0 to 64.
const BUCKETS: usize = u64::BITS as usize + 1;

/// How many samples there were of each order of magnitude: 520 bytes, whatever is recorded.
///
/// The parameter is part of the name that openraft uses; nothing of that type is kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    counts: Box<[u64; BUCKETS]>,
    of: PhantomData<T>,
}

/// A one-line summary of a histogram. Each percentile is the upper bound of its bucket: less than twice the sample that
/// it stands for. All are 0 where there is no sample.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PercentileStats {
    /// Samples recorded.
    pub samples: u64,
    /// The 0.1st percentile.
    pub p0_1: u64,
    /// The 1st percentile.
    pub p1: u64,
    /// The 5th percentile.
    pub p5: u64,
    /// The 10th percentile.
    pub p10: u64,
    /// The median.
    pub p50: u64,
    /// The 90th percentile.
    pub p90: u64,
    /// The 99th percentile.
    pub p99: u64,
    /// The 99.9th percentile.
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { samples, p50, p90, p99, p99_9, .. } = self;
        write!(f, "{samples} samples, p50 {p50}, p90 {p90}, p99 {p99}, p99.9 {p99_9}")
    }
}

impl<T> Histogram<T> {
    /// Creates an empty histogram.
    pub fn new() -> Self {
        Self { counts: Box::new([0; BUCKETS]), of: PhantomData }
    }

    /// Adds a sample.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Adds a sample so many times.
    pub fn record_n(&mut self, value: u64, times: u64) {
        let count = &mut self.counts[value.bit_width() as usize];
        *count = count.saturating_add(times);
    }

    /// Samples recorded.
    pub fn total(&self) -> u64 {
        self.counts.iter().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// The usual percentiles.
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats {
            samples: self.total(),
            p0_1: self.at_permille(1),
            p1: self.at_permille(10),
            p5: self.at_permille(50),
            p10: self.at_permille(100),
            p50: self.at_permille(500),
            p90: self.at_permille(900),
            p99: self.at_permille(990),
            p99_9: self.at_permille(999),
        }
    }

    /// The lowest bound that this share of the samples does not exceed.
    fn at_permille(&self, permille: u128) -> u64 {
        let wanted = (u128::from(self.total()) * permille).div_ceil(1000);
        let mut seen = 0;
        for (bound, count) in self.buckets() {
            seen += u128::from(count);
            if seen >= wanted {
                return bound;
            }
        }
        0
    }

    /// The buckets that have samples, lowest first: the largest value that belongs there, and how many did.
    pub(crate) fn buckets(&self) -> impl Iterator<Item = (u64, u64)> {
        let bound = |bits: usize| u64::MAX.checked_shr(u64::BITS - bits as u32).unwrap_or(0);
        self.counts.iter().enumerate().filter(|(_, count)| **count > 0).map(move |(bits, count)| (bound(bits), *count))
    }
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_less_than_twice_the_sample_that_it_stands_for() {
        let mut histogram = Histogram::<()>::new();
        let samples: Vec<u64> = (0..10_000_u64).map(|n| n * n).collect();
        for sample in &samples {
            histogram.record(*sample);
        }
        let stats = histogram.percentile_stats();
        assert_eq!(stats.samples, 10_000);
        let shares = [
            (stats.p0_1, 10),
            (stats.p1, 100),
            (stats.p5, 500),
            (stats.p10, 1000),
            (stats.p50, 5000),
            (stats.p90, 9000),
            (stats.p99, 9900),
            (stats.p99_9, 9990),
        ];
        for (said, rank) in shares {
            let exact = samples[rank - 1];
            assert!((exact..exact * 2).contains(&said), "{said} for {exact}");
        }
    }

    #[test]
    fn the_ends_of_the_range_have_their_buckets() {
        let mut histogram = Histogram::<()>::new();
        assert_eq!(histogram.percentile_stats(), PercentileStats::default());
        histogram.record_n(0, 3);
        histogram.record(u64::MAX);
        let stats = histogram.percentile_stats();
        assert_eq!((stats.samples, stats.p50, stats.p90), (4, 0, u64::MAX));
        assert_eq!(stats.to_string(), "4 samples, p50 0, p90 M, p99 M, p99.9 M".replace('M', &u64::MAX.to_string()));
        histogram.record_n(0, u64::MAX);
        assert_eq!((histogram.total(), histogram.percentile_stats().p99_9), (u64::MAX, 0), "it counts no further");
    }
}
