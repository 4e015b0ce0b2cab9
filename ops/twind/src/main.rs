//! `twind`, the Twinmesh server.

/// Uses mimalloc, because messages are constantly allocated on one thread and freed on another, which is slow with the
/// system allocator. With glibc's allocator, an update takes 75 % more CPU.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    twind::main()
}
