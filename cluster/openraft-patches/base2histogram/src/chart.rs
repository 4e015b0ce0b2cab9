//! Histograms as text.

use std::fmt;

use crate::Histogram;

/// The longest bar, in characters.
const BAR_CHARS_MAX: u64 = 40;

/// Named histograms, one below the other.
#[derive(Clone, Debug, Default)]
pub struct AsciiChart {
    series: Vec<(String, Histogram)>,
}

impl AsciiChart {
    /// Creates an empty chart.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a histogram to the chart.
    pub fn add(mut self, name: impl Into<String>, histogram: Histogram) -> Self {
        self.series.push((name.into(), histogram));
        self
    }

    /// A line for each order of magnitude that has samples.
    pub fn detailed(&self) -> impl fmt::Display {
        self
    }
}

impl fmt::Display for AsciiChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, histogram) in &self.series {
            writeln!(f, "{name}")?;
            let most = histogram.buckets().map(|(_, count)| count).max().unwrap_or(1);
            for (bound, count) in histogram.buckets() {
                let bar = (u128::from(count) * u128::from(BAR_CHARS_MAX)).div_ceil(u128::from(most)) as usize;
                writeln!(f, "{bound:>20} {count:>12} {}", "#".repeat(bar))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_as_long_as_their_counts() {
        let mut histogram = Histogram::new();
        histogram.record_n(1, 100);
        histogram.record_n(300, 50);
        let text = AsciiChart::new().add("empty", Histogram::new()).add("sizes", histogram).detailed().to_string();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[..2], ["empty", "sizes"]);
        assert!(lines[2].ends_with(&format!(" 1          100 {}", "#".repeat(40))), "{text}");
        assert!(lines[3].ends_with(&format!(" 511           50 {}", "#".repeat(20))), "{text}");
    }
}
