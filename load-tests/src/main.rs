//! The benchmark harness: measures figures alongside their baselines in the same run, and audits the system under
//! `kill -9`.
//!
//! Benchmarks and audits start the node as a separate process, so that it can be killed, and its CPU time is counted
//! separately from the harness's.

mod agent_process;
mod all;
mod audit;
mod baselines;
mod bench;
mod cli;
mod cluster;
mod content;
mod document;
mod fleet;
mod http;
mod idle;
mod links;
mod machine;
mod measure;
mod member;
mod mqtt;
mod ndjson;
mod node;
mod node_process;
mod output;
mod peers;
mod plan;
mod planted_disk;
mod raw_session;
mod reads;
mod rest;
mod scenarios;
mod scratch;
mod seeded;
mod siege;
mod soak;
mod stage;
mod thin;
mod thin_devices;
mod wait;
mod write_load;

use std::process::ExitCode;

use clap::Parser as _;

use cli::{Cli, Command};

/// Uses the same allocator as the node binary. With the system allocator, the same work took well over 50% more CPU
/// time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // A node starts this program as its behaviour runner.
    if std::env::args_os().nth(1).is_some_and(|command| command == twin_runner::SUBCOMMAND) {
        return twin_runner::child_main();
    }

    let cli = Cli::parse();
    let outcome = match cli.command {
        Command::Audit(args) => audit::run(&args),
        Command::BehaviourAudit(args) => audit::behaviours::run(&args),
        Command::StoreAudit(args) => audit::store::run(&args),
        Command::Failover(args) => cluster::failover::run(&args),
        Command::SiteMove(args) => cluster::cells::site_move::run(&args),
        Command::Join(args) => cluster::join::run(&args),
        Command::Uplink(args) => audit::uplink::run(&args),
        Command::Content(args) => content::run(&args),
        Command::MqttAudit(args) => audit::mqtt::run(&args),
        Command::Mqtt(args) => mqtt::crowd::run(&args),
        Command::All(args) => all::run(&args),
        Command::Siege(args) => siege::run(&args),
        Command::Soak(args) => soak::run(&args),
        Command::List => {
            all::list();
            Ok(true)
        }
        Command::Idle(args) => idle::run(&args),
        Command::Node(args) => node::run(args).map(|()| true),
        Command::GatewayWorker(args) => audit::worker::run(&args).map(|()| true),
        Command::CrowdWorker => cluster::crowd_worker::run().map(|()| true),
        Command::ContentGateway(args) => content::run_gateway(&args).map(|()| true),
        Command::EchoBaseline { dir } => baselines::serve_echo(&dir).map(|()| true),
    };

    scratch::leave_the_end_to_signals();
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("twin-load-tests: {error:#}");
            ExitCode::FAILURE
        }
    }
}
