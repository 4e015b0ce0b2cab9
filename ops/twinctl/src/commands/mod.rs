//! The commands, with one file per noun of the command line.

mod audit;
mod automation;
mod aws;
mod azure;
mod backup;
mod backup_retention;
mod body;
mod box_list;
mod bulk;
mod cell;
mod certificate_file;
mod certificates;
mod change;
mod cluster;
mod config;
mod console;
mod content;
mod content_backup;
mod coverage;
mod credentials_file;
mod descriptions;
mod devices;
pub(crate) mod doctor;
mod enrolment;
mod gateway;
mod group_credentials;
mod history;
mod id_list;
mod list_item;
mod node;
mod node_removal;
mod partial;
mod query;
mod raw_items;
mod readings;
mod release;
mod remote;
mod removal;
mod site;
mod site_calendar;
mod site_content;
mod site_edits;
mod site_explain;
mod site_health;
mod site_list;
mod site_move;
mod site_profile;
mod site_report;
mod swap;
mod token;
mod twin;
mod watch;

pub(crate) use bulk::ApplyRunId;

use crate::cli::{
    self, AlarmCommand, AzureCommand, BehaviourCommand, BehaviourTestArgs, BulkCommand, Cli, Command, ConfigApplyArgs,
    ConfigCommand, DeviceCommand, SiteCommand, TwinCommand,
};
use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{ResultPrinter, text};

/// Runs the parsed command line.
pub(crate) fn run(cli: Cli) -> Result<(), CommandError> {
    let output = ResultPrinter::new(cli.connection.json, cli.connection.yes);
    // These commands need no node.
    match &cli.command {
        Command::BackupFetch(command) => return backup::fetch(output, command),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(*shell, &mut cli::command(), "twinctl", &mut script);
            return text(&String::from_utf8_lossy(&script));
        }
        Command::Behaviour(BehaviourCommand::Test(BehaviourTestArgs { file, steps: Some(steps), .. })) => {
            return automation::behaviour_steps(output, file, steps);
        }
        Command::Manual { folder } => return Ok(clap_mangen::generate_to(cli::command(), folder)?),
        _ => {}
    }
    let mut client = Client::new(&cli.connection)?;
    // `doctor` probes each node itself.
    if !matches!(cli.command, Command::Doctor) {
        client = client.starting_at_responsive_node()?;
    }

    let has_partial = matches!(
        cli.command,
        Command::Query { .. }
            | Command::Twin(TwinCommand::List { .. })
            | Command::Site(SiteCommand::List { .. })
            | Command::Alarm(AlarmCommand::List { .. })
    );
    dispatch(client, output, cli).map_err(|error| if has_partial { error } else { error.without_partial_advice() })
}

fn dispatch(client: Client, output: ResultPrinter, cli: Cli) -> Result<(), CommandError> {
    match cli.command {
        Command::Gateway(command) => gateway::run(&client, output, command),
        Command::Bulk(command) | Command::Twin(TwinCommand::Bulk(command)) => bulk(client, output, command),
        Command::Twin(TwinCommand::Apply { file, run, cell }) => {
            bulk::apply(&client.for_cell(cell), output, &file, run)
        }
        Command::Twin(command) => twin::run(&client, output, command),
        Command::Site(command) => site::run(&client, output, command),
        Command::Config(ConfigCommand::Apply(arguments)) => {
            config::apply(&client, output, &ConfigApplyArgs { discard: cli.connection.discard, ..arguments })
        }
        Command::Template(command) => automation::template(&client, output, command),
        Command::Rule(command) => automation::rule(&client, output, command),
        Command::Behaviour(command) => automation::behaviour(&client, output, command),
        Command::Alarm(command) => automation::alarm(&client, output, command),
        Command::Reminder(command) => automation::reminder(&client, output, command),
        Command::Filter(command) => automation::filter(&client, output, command),
        Command::Series(command) => automation::series(&client, output, command),
        Command::Sink(command) => automation::sink(&client, output, command),
        Command::Policy(command) => automation::policy(&client, output, command),
        Command::Messages(command) => readings::messages(&client, output, &command),
        Command::Coverage(arguments) => coverage::run(&client, output, &arguments),
        Command::Mute(command) => automation::mute(&client, output, command),
        Command::Role(command) => automation::role(&client, output, command),
        Command::SignIn(command) => automation::sign_in(&client, output, command),
        Command::Person(command) => automation::person(&client, output, command),
        Command::Device(DeviceCommand::Put(device)) => azure::run(&client, output, AzureCommand::Device(device)),
        Command::Device(DeviceCommand::Release { ids, all }) => release::run(&client, output, ids, all),
        Command::Device(DeviceCommand::Swap(command)) => swap::run(&client, output, command),
        Command::Azure(command) => azure::run(&client, output, command),
        Command::Aws(command) => aws::run(&client, output, command),
        Command::Node(command) => node::run(&client, output, command),
        Command::Cluster(command) => cluster::run(&client, output, command),
        Command::Cell(command) => cell::run(&client, output, command),
        Command::Token(command) => token::run(&client, output, command),
        Command::Console => console::run(&client, output),
        Command::Audit(command) => audit::run(&client, output, &command),
        Command::ReloadCertificates => certificates::reload(&client, output),
        Command::Query { query, csv, partial } => query::run(&client, output, &query, csv, partial),
        Command::Change(command) => change::run(&client, output, command),
        Command::Content(command) => content::run(&client, output, command),
        Command::Backup(command) => backup::run(&client, output, &command),
        Command::Doctor => doctor::run(&client, &cli.connection, output),
        // These commands were handled above, before the client was created.
        Command::BackupFetch(_) | Command::Completions { .. } | Command::Manual { .. } => Ok(()),
    }
}

fn bulk(client: Client, output: ResultPrinter, command: BulkCommand) -> Result<(), CommandError> {
    match command {
        BulkCommand::Export(arguments) => bulk::export(&client, &arguments),
        BulkCommand::Import { file, cell } => bulk::import(&client.for_cell(cell), output, &file),
    }
}
