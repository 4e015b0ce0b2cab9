//! The command line as a whole: where to ask, and what.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use super::audit::AuditArgs;
use super::automation::{AlarmCommand, DefinitionCommand, ReminderCommand, RuleCommand, SeriesCommand, SinkCommand};
use super::aws::AwsCommand;
use super::azure::AzureCommand;
use super::backup::{BackupArgs, BackupFetchArgs};
use super::change::ChangeCommand;
use super::gateway::GatewayCommand;
use super::site::SiteCommand;
use super::token::TokenCommand;
use super::twin::TwinCommand;
use crate::commands::ApplyRunId;

/// The command line of a Twinmesh operator, over the admin REST.
#[derive(Debug, Parser)]
#[command(
    name = "twinctl",
    version,
    about,
    after_help = "Exit codes: 0 done, 1 refused by the server, \
    2 the command is wrong, 3 the node can't be reached."
)]
pub(crate) struct Cli {
    /// Where and how to ask.
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    /// Advice.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Where and how to ask.
#[derive(Args, Debug)]
pub(crate) struct ConnectionArgs {
    /// The node's REST address: http://127.0.0.1:8080 (plain HTTP on loopback only) or https://host:port. Of a cluster several, with commas
    /// between them: the next one is asked where one can't be reached, or knows of no active node.
    #[arg(long, env = "TWINMESH_URL", value_name = "URL", global = true)]
    pub(crate) url: Option<String>,
    /// File that holds the admin token: `admin.token` in the node's data directory.
    #[arg(long, env = "TWINMESH_TOKEN_FILE", value_name = "FILE", global = true)]
    pub(crate) token_file: Option<PathBuf>,
    /// For https: PEM file of the CA to trust, `ca.pem` in the node's data directory.
    #[arg(long, env = "TWINMESH_CA", value_name = "FILE", global = true)]
    pub(crate) ca: Option<PathBuf>,
    /// Raw JSON, one document or item a line.
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

/// Advice.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Gateways of a site and their credentials.
    #[command(subcommand)]
    Gateway(GatewayCommand),
    /// Twins: read, steer, follow.
    #[command(subcommand)]
    Twin(TwinCommand),
    /// Sites and who may have a twin in them.
    #[command(subcommand)]
    Site(SiteCommand),
    /// Rules: set desired properties and open alarms while a condition holds.
    #[command(subcommand)]
    Rule(RuleCommand),
    /// Alarms of devices and rules: list, acknowledge, clear.
    #[command(subcommand)]
    Alarm(AlarmCommand),
    /// Reminders: durable timers of a twin.
    #[command(subcommand)]
    Reminder(ReminderCommand),
    /// Filters: refuse invalid tags and desired properties from any writer.
    #[command(subcommand)]
    Filter(DefinitionCommand),
    /// Series: the recent values of a reported number.
    #[command(subcommand)]
    Series(SeriesCommand),
    /// Sinks: deliver alarms, events and readings to other systems.
    #[command(subcommand)]
    Sink(SinkCommand),
    /// Devices that use the SDKs of Azure IoT.
    #[command(subcommand)]
    Azure(AzureCommand),
    /// Clients that use the SDKs of AWS IoT's device shadows.
    #[command(subcommand)]
    Aws(AwsCommand),
    /// Nodes of the cluster.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Cells: the groups of nodes that store the twins of sites.
    #[command(subcommand)]
    Cell(CellCommand),
    /// Admin tokens: who may ask what.
    #[command(subcommand)]
    Token(TokenCommand),
    /// Print a link that opens the console in a browser and signs it in, once and within a minute, with the scope of this token.
    Console,
    /// Who changed what, and who was turned away: the audit logs of all nodes, newest first.
    Audit(AuditArgs),
    /// Have the node read its certificate files again; open connections go on.
    ReloadCertificates,
    /// Ask the fleet a question, such as `SELECT site, COUNT() AS late FROM devices WHERE convergence./price != 'applied' GROUP BY site`.
    Query {
        /// The question, in single or double quotes.
        question: String,
        /// Comma-separated values with a heading, for a spreadsheet. Texts that one would take for a formula get an apostrophe before them.
        #[arg(long, conflicts_with = "json")]
        csv: bool,
    },
    /// Change many twins at once, wave by wave.
    #[command(subcommand)]
    Change(ChangeCommand),
    /// Write twins to a file or standard output, one JSON object a line. Goes on by itself after a broken connection.
    Export(ExportArgs),
    /// Make or replace twins from a file that `export` wrote, or one like it, a JSON array as well: tags and desired, never reported. Goes
    /// on by itself after a broken connection; done twice it changes nothing. Exits with 1 if an item is refused.
    Import {
        /// The file, or - for standard input.
        file: PathBuf,
        /// Send all items to this cell; without it each goes to the cell of its twin.
        #[arg(long, value_name = "CELL")]
        cell: Option<String>,
    },
    /// Apply desired changes from a file, one `{"id", "desired", "tags", "ifMatch"}` a line or in a JSON array, each a merge patch of its
    /// twin. Goes on by itself after a broken connection: items whose results were lost are sent again, and those with `ifMatch` have an
    /// `idempotencyKey` (their own, or one of this run), so that they are not refused for what they did themselves. Exits with 1 if an
    /// item is refused.
    Apply {
        /// The file, or - for standard input.
        file: PathBuf,
        /// Go on with a run that stopped, which said its name: the file given now begins with that line of the whole one,
        /// or that byte if it is no file of lines.
        #[arg(long, value_name = "NAME:PLACE")]
        run: Option<ApplyRunId>,
        /// Send all items to this cell; without it each goes to the cell of its twin.
        #[arg(long, value_name = "CELL")]
        cell: Option<String>,
    },
    /// Say what is wrong with a node, and what to do: a line for each thing looked at. Exits with 1 if something is wrong.
    Doctor,
    /// Take a backup of the node while it works, into a directory or an S3 bucket. `twind restore` makes a data directory of it.
    Backup(BackupArgs),
    /// Fetch a backup from an S3 bucket and check it. `twind restore` makes a data directory of the file.
    BackupFetch(BackupFetchArgs),
    /// Print a script with which a shell completes commands and flags: `source <(twinctl completions bash)`.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Write manual pages, one for each command.
    #[command(hide = true)]
    Manual {
        /// Folder that takes them.
        folder: PathBuf,
    },
}

/// `twinctl export ...`
#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    /// Only twins of this site.
    #[arg(long)]
    pub(crate) site: Option<String>,
    /// Only twins whose ids begin so.
    #[arg(long)]
    pub(crate) prefix: Option<String>,
    /// Only twins for which this condition holds, such as `tags.kind = 'label'`.
    #[arg(long = "where", value_name = "CONDITION")]
    pub(crate) condition: Option<String>,
    /// Add each twin's history, which an import passes over.
    #[arg(long)]
    pub(crate) history: bool,
    /// File to create; an existing file is never overwritten. Without it, standard output.
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
    /// Go on with a file that an export began (the same --site, --prefix and --where).
    #[arg(long, requires = "out")]
    pub(crate) resume: bool,
}

/// `twinctl cell ...`
#[derive(Debug, Subcommand)]
pub(crate) enum CellCommand {
    /// List the cells, and which node leads each.
    Ls,
    /// Add a cell on three nodes. From then on no earlier release opens the files of any node.
    Add {
        /// Its name.
        name: String,
        /// The node that leads it at first, and whose zone it gets; one that leads no other cell unless given.
        #[arg(long, value_name = "NODE")]
        near: Option<String>,
        /// Keep all its copies on nodes in this zone, such as eu/de; refused if fewer than three are there.
        #[arg(long, value_name = "ZONE")]
        within: Option<String>,
    },
    /// Recover a cell that has lost its majority for good, from one node's copy. Writes that only the lost nodes had are lost.
    Recover {
        /// Its name.
        name: String,
        /// The node whose copy counts.
        #[arg(long, value_name = "NODE")]
        from: String,
    },
    /// Remove a cell that has no sites. Each node deletes its files of it.
    #[command(alias = "rm")]
    Remove {
        /// Its name.
        name: String,
    },
}

/// `twinctl node ...`
#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List the nodes: who is active, how far the others' copies are, and their Raft groups.
    Ls,
    /// Make a token with which one new node can join, within an hour: `twind serve --join HOST:PORT --join-token-file FILE`.
    Invite {
        /// File to create (mode 0600); an existing file is never overwritten.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// The new node takes the place of this one, which is lost: refused while it answers.
        #[arg(long, value_name = "NAME")]
        replace: Option<String>,
        /// Only if there is no node of this name, so that a script may ask again. A join token that is in the file is replaced.
        #[arg(long = "for", value_name = "NAME", conflicts_with = "replace")]
        newcomer: Option<String>,
    },
    /// Have a node leave the lead to the others, so that it can be restarted without a pause in writes. Ends at its next start, and after
    /// an hour.
    Drain {
        /// Its name.
        name: String,
    },
    /// End the drain of a node: it may lead again.
    Resume {
        /// Its name.
        name: String,
    },
    /// Say what a restart of a node would break now; exits with 1 if anything.
    Check {
        /// Its name.
        name: String,
    },
    /// Make a node the active one, now.
    Prefer {
        /// Its name.
        name: String,
    },
    /// Remove a node from the cluster for good. Of three only with --leave-two; a lost one is better swapped for a new one, by `invite
    /// --replace`.
    Remove {
        /// Its name.
        name: String,
        /// Also if two nodes are left: only one of them votes, and writes stop with its loss.
        #[arg(long)]
        leave_two: bool,
    },
}
