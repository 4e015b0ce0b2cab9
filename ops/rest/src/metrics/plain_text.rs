//! The text format of Prometheus, version 0.0.4, for clients that do not ask for OpenMetrics. The samples are the same
//! in both formats, and only the metadata differs: in this format, a counter's family name includes the `_total`
//! suffix, and there is no `# EOF`.

/// The suffix that OpenMetrics appends to a counter's family name.
const COUNTER_SUFFIX: &str = "_total";

/// Converts OpenMetrics text to the Prometheus text format. The formats also differ in exemplars, units and info
/// metrics, but we use none of these.
pub(super) fn from_open_metrics(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + text.len() / 32);
    // Hold back the HELP line until the TYPE line, since the family's name depends on the type.
    let mut help = None;
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            help = rest.split_once(' ').map(|(_, said)| said);
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            let suffix = if kind == "counter" { COUNTER_SUFFIX } else { "" };
            let kind = if kind == "unknown" { "untyped" } else { kind };
            if let Some(said) = help.take() {
                out.extend(["# HELP ", name, suffix, " ", said, "\n"]);
            }
            out.extend(["# TYPE ", name, suffix, " ", kind, "\n"]);
        } else if !line.starts_with('#') {
            out.extend([line, "\n"]);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counter_families_get_the_total_suffix_and_eof_is_dropped() {
        let open = "# HELP a Of \\\\ all.\n# TYPE a counter\na_total{x=\"# HELP\"} 1\n# HELP b B.\n# TYPE b gauge\nb -2\n\
                    # TYPE c histogram\nc_sum 0.5\nc_count 1\nc_bucket{le=\"1.0\"} 1\nc_bucket{le=\"+Inf\"} 1\n# EOF\n";
        let plain = "# HELP a_total Of \\\\ all.\n# TYPE a_total counter\na_total{x=\"# HELP\"} 1\n# HELP b B.\n# TYPE b gauge\n\
                     b -2\n# TYPE c histogram\nc_sum 0.5\nc_count 1\nc_bucket{le=\"1.0\"} 1\nc_bucket{le=\"+Inf\"} 1\n";
        assert_eq!(from_open_metrics(open), plain);
    }
}
