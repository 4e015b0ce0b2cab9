//! The specification's variables, of which an empty one is none.

/// The value of `OTEL_<NAME>`, unless it is blank.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(format!("OTEL_{name}")).ok().filter(|value| !value.trim().is_empty())
}

/// The value of the exporter's variable of this name: that for traces first, then that for all signals.
pub(crate) fn of_exporter(name: &str) -> Option<String> {
    variable(&format!("EXPORTER_OTLP_TRACES_{name}")).or_else(|| variable(&format!("EXPORTER_OTLP_{name}")))
}

/// Is exporting switched off, wherever a collector may be?
pub(crate) fn is_off() -> bool {
    let says = |name, what: &str| variable(name).is_some_and(|value| value.trim().eq_ignore_ascii_case(what));
    says("SDK_DISABLED", "true") || says("TRACES_EXPORTER", "none")
}
