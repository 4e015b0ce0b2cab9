//! The program `twinctl`. It is a library too, so that simulations can run it.

/// Uses mimalloc, because planning a large folder spends 30 % of its time allocating with the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    if std::env::args_os().skip(1).eq([twin_runner::SUBCOMMAND]) {
        return twin_runner::child_main();
    }
    twinctl::run(std::env::args_os().collect())
}
