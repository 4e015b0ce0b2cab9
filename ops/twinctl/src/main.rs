//! The program `twinctl`. It is a library too, so that simulations can run it.

fn main() -> std::process::ExitCode {
    twinctl::run(std::env::args_os().collect())
}
