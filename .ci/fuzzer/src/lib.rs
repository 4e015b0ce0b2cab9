//! Each crate with fuzz targets has its own binary. This keeps the binaries small, which matters because libFuzzer
//! scans all coverage counters after each input.

/// A fuzz target, which accepts arbitrary bytes.
pub type Body = fn(&[u8]);

/// Returns the target named by the environment variable `FUZZ_TARGET`.
pub fn chosen(targets: &[(&str, Body)]) -> Body {
    let name = std::env::var("FUZZ_TARGET").expect("FUZZ_TARGET names a target");
    let target = targets.iter().find(|(target, _)| *target == name);
    target.unwrap_or_else(|| panic!("there is no target {name}")).1
}
