//! Makes the linker pack the relocations of a debug build. The loader reads the whole relocation table at each start,
//! and the table stays resident: without packing, it takes a tenth of an idle node's memory. Optimised builds are not
//! packed: they have few relocations, and may have to run on an older glibc.
#![allow(clippy::disallowed_methods, reason = "a build script")]

use std::env::var;
use std::process::Command;

/// The first glibc whose loader reads packed relocations.
const GLIBC_MIN: (u32, u32) = (2, 36);

/// The version of this machine's glibc, if it has one.
fn glibc_version() -> Option<(u32, u32)> {
    let output = String::from_utf8(Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?.stdout).ok()?;
    let mut numbers = output.trim().strip_prefix("glibc ")?.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_native_debug = var("TARGET") == var("HOST") && var("PROFILE").as_deref() == Ok("debug");
    if is_native_debug && glibc_version().is_some_and(|version| version >= GLIBC_MIN) {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
}
