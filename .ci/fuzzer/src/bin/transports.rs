#![no_main]

use std::sync::LazyLock;

#[path = "../../../../transports/transports/fuzz/mod.rs"]
mod fuzz;

static TARGET: LazyLock<fuzz::Body> = LazyLock::new(|| fuzzer::chosen(&fuzz::TARGETS));

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| TARGET(bytes));
