//! `twin-simulate`: runs the whole system under many seeds.

fn main() -> anyhow::Result<std::process::ExitCode> {
    twin_sim_cluster::search::main()
}
