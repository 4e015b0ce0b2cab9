//! Tests of whole clusters in simulation.
#![allow(missing_docs, unreachable_pub, clippy::disallowed_methods, reason = "tests")]

#[cfg(all(target_env = "gnu", target_pointer_width = "64"))]
mod simulated;

#[cfg(not(all(target_env = "gnu", target_pointer_width = "64")))]
#[test]
fn simulations_are_skipped() {
    twin_visible_skip::skipped("simulated clusters: they need 64-bit Linux with glibc");
}
