//! `twin-agent`: a ready-made gateway for a store's box.

fn main() -> std::process::ExitCode {
    twin_agent::main()
}
