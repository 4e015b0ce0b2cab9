//! Runs the fuzz targets on their corpus, without the fuzzer.

use twin_fuzz_corpus::Corpus;

#[path = "../../fuzz/mod.rs"]
#[allow(unreachable_pub, reason = "the fuzzer calls them, too")]
mod fuzz;

#[test]
fn every_file_of_the_corpus_passes_its_target() {
    Corpus::of(env!("CARGO_MANIFEST_DIR")).pass(&fuzz::TARGETS);
}
