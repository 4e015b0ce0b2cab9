//! The top-level command line: connection options and commands.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use super::audit::AuditArgs;
use super::automation::{AlarmCommand, DefinitionCommand, ReminderCommand, RuleCommand, SeriesCommand, SinkCommand};
use super::aws::AwsCommand;
use super::azure::AzureCommand;
use super::backup::{BackupArgs, BackupFetchArgs};
use super::behaviour::BehaviourCommand;
use super::bulk::BulkCommand;
use super::change::ChangeCommand;
use super::config::{ConfigCommand, Discard};
use super::content::ContentCommand;
use super::device::DeviceCommand;
use super::gateway::GatewayCommand;
use super::people::{MuteCommand, PersonCommand, SignInCommand};
use super::readings::{CoverageArgs, MessagesCommand};
use super::site::SiteCommand;
use super::token::TokenCommand;
use super::twin::TwinCommand;

/// Command-line client for the Twinmesh admin REST API.
#[derive(Debug, Parser)]
#[command(
    name = "twinctl",
    version,
    about,
    after_help = "`twinctl COMMAND --help` shows a command's options and examples.\n\n\
                  Exit codes: 0 success, 1 refused by the server, 2 usage error, 3 node unreachable."
)]
pub(crate) struct Cli {
    /// Connection and output options.
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    /// The command to run.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Connection and output options.
#[derive(Args, Debug)]
pub(crate) struct ConnectionArgs {
    /// The node's REST URL: http://127.0.0.1:8080 (plain HTTP on loopback only) or https://host:port. For a cluster,
    /// give several, separated by commas; a ready node is preferred, and the next is tried if a node is unreachable or
    /// knows of no active node.
    #[arg(long, env = "TWINMESH_URL", value_name = "URL", global = true)]
    pub(crate) url: Option<String>,
    /// File containing the admin token, such as `admin.token` in the node's data directory.
    #[arg(long, env = "TWINMESH_TOKEN_FILE", value_name = "FILE", global = true)]
    pub(crate) token_file: Option<PathBuf>,
    /// CA certificate (PEM) to trust for https, such as `ca.pem` in the node's data directory. Without it, the system's
    /// CAs are trusted.
    #[arg(long, env = "TWINMESH_CA", value_name = "FILE", global = true)]
    pub(crate) ca: Option<PathBuf>,
    /// Print raw JSON, one document or item per line.
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Answer yes to confirmation prompts. This accepts no loss; see --discard.
    #[arg(long, global = true)]
    pub(crate) yes: bool,
    /// Accept a loss of coverage, readings, queues, devices, state or keys. Without it, a command that would lose
    /// something is refused, or asks on a terminal. Repeatable.
    #[arg(long, global = true, value_name = "WHAT", value_delimiter = ',', hide_possible_values = true)]
    pub(crate) discard: Vec<Discard>,
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Manage gateways and their credentials.
    #[command(subcommand)]
    Gateway(GatewayCommand),
    /// Read, update and watch twins, and import or export them.
    #[command(subcommand)]
    Twin(TwinCommand),
    /// Manage sites, such as stores, and device enrolment.
    #[command(subcommand, alias = "store")]
    Site(SiteCommand),
    /// Set up sites, boxes and definitions from a folder.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Manage templates, which initialise new twins, describe their properties, and admit devices.
    #[command(subcommand)]
    Template(DefinitionCommand),
    /// Manage rules, which set desired properties and open alarms while a condition holds.
    #[command(subcommand)]
    Rule(RuleCommand),
    /// Manage behaviours, which run your JavaScript or WebAssembly in twins, and send them messages.
    #[command(subcommand, alias = "behavior")]
    Behaviour(BehaviourCommand),
    /// List, acknowledge and clear alarms.
    #[command(subcommand)]
    Alarm(AlarmCommand),
    /// Manage reminders, the durable timers of a twin.
    #[command(subcommand)]
    Reminder(ReminderCommand),
    /// Manage validation filters, which refuse writes of invalid tags and desired properties.
    #[command(subcommand)]
    Filter(DefinitionCommand),
    /// Manage time series, which record a numeric reported property over time.
    #[command(subcommand)]
    Series(SeriesCommand),
    /// Manage sinks, which deliver alarms, events and readings to other systems.
    #[command(subcommand)]
    Sink(SinkCommand),
    /// Manage notification policies, which say who is notified of alarms and how to escalate.
    #[command(subcommand)]
    Policy(DefinitionCommand),
    /// Show the device messages that a template or a twin could not accept.
    #[command(subcommand)]
    Messages(MessagesCommand),
    /// List the twins that would not raise an alarm now if something went wrong, and why; or enable coverage.
    Coverage(CoverageArgs),
    /// Temporarily suppress the alarm notifications of a twin or a site.
    #[command(subcommand)]
    Mute(MuteCommand),
    /// Register MQTT devices, and replace or move devices.
    ///
    /// To list, show or delete devices, use `twinctl twin`.
    #[command(subcommand)]
    Device(DeviceCommand),
    /// Manage devices and back-office applications that use the Azure IoT SDKs.
    #[command(subcommand)]
    Azure(AzureCommand),
    /// Manage clients of AWS IoT device shadows.
    #[command(subcommand)]
    Aws(AwsCommand),
    /// Manage the cluster's nodes.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Manage cells, the groups of nodes that store the twins of sites.
    #[command(subcommand)]
    Cell(CellCommand),
    /// Balance the cluster, or prepare it for a rolling update.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Manage admin tokens.
    #[command(subcommand)]
    Token(TokenCommand),
    /// Manage roles, which grant people permissions (a scope) in selected sites.
    #[command(subcommand)]
    Role(DefinitionCommand),
    /// Set up sign-in with an identity provider, or by e-mail.
    #[command(subcommand)]
    SignIn(SignInCommand),
    /// List people, and end their sessions.
    #[command(subcommand)]
    Person(PersonCommand),
    /// Print a sign-in link for the web console.
    ///
    /// The link works once, expires after a minute, and grants the scope of the current token.
    Console,
    /// Show the audit logs of all nodes (changes and refused requests), newest first.
    Audit(AuditArgs),
    /// Reload the node's certificate files without closing open connections.
    ReloadCertificates,
    /// Run a query over the fleet's twins.
    Query {
        /// The query, in single or double quotes.
        #[arg(value_name = "QUERY")]
        query: String,
        /// Print CSV with a header row. Text that a spreadsheet would read as a formula is prefixed with an apostrophe,
        /// also after a semicolon or another separator within a cell.
        #[arg(long, conflicts_with = "json")]
        csv: bool,
        /// Leave out cells (parts of the cluster) that are unavailable, and name them on standard error.
        #[arg(long)]
        partial: bool,
    },
    /// Roll out a change to many twins, in waves.
    #[command(subcommand)]
    Change(ChangeCommand),
    /// Upload and manage files that twins reference, such as firmware and videos.
    #[command(subcommand)]
    Content(ContentCommand),
    // Accepts `twin export` and `twin import` as top-level commands.
    #[command(flatten)]
    Bulk(BulkCommand),
    /// Diagnose a node or cluster and suggest fixes.
    ///
    /// Prints one line per check. Exits with 1 if a check fails.
    Doctor,
    /// Back up a running node to a directory or an S3 bucket. Restore with `twind restore`.
    Backup(BackupArgs),
    /// Download a backup from an S3 bucket and verify it. Restore with `twind restore`.
    BackupFetch(BackupFetchArgs),
    /// Print a shell completion script: `source <(twinctl completions bash)`.
    Completions {
        /// The shell to generate completions for.
        shell: clap_complete::Shell,
    },
    /// Write a man page for each command.
    Manual {
        /// Output directory.
        folder: PathBuf,
    },
}

/// `twinctl cluster ...`
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Let the cluster add cells and move sites to balance the load.
    Balance {
        /// Turn balancing on or off. Omit this to show the balancing status.
        #[arg(value_parser = ["on", "off"])]
        switch: Option<String>,
    },
    /// Check that every cell keeps its majority during a rolling update, and remove the nodes given by --remove.
    Prepare {
        /// The nodes that will be restarted, in restart order. The check assumes that each node restarts only after the
        /// previous node is ready.
        #[arg(long, value_name = "NODES", value_delimiter = ',')]
        restart: Vec<String>,
        /// Nodes to remove permanently. Each is removed as soon as the remaining nodes no longer need it. Names that
        /// are not cluster members are skipped.
        #[arg(long, value_name = "NODES", value_delimiter = ',')]
        remove: Vec<String>,
    },
}

/// `twinctl cell ...`
#[derive(Debug, Subcommand)]
pub(crate) enum CellCommand {
    /// List the cells and their leaders.
    List,
    /// Show a cell as JSON.
    Get {
        /// The cell's name.
        name: String,
    },
    /// Add a cell, a group of three nodes that stores sites.
    Add {
        /// The cell's name.
        name: String,
        /// The node that initially leads the cell, and whose zone becomes the cell's zone. Defaults to a node that
        /// leads no other cell.
        #[arg(long, value_name = "NODE")]
        near: Option<String>,
        /// Keep all of the cell's replicas on nodes in this zone, such as eu/de. The zone must have at least three
        /// nodes.
        #[arg(long, value_name = "ZONE")]
        within: Option<String>,
    },
    /// Recover a cell that has permanently lost its majority, from one node's replica.
    ///
    /// Writes that had not been replicated to that node are lost.
    Recover {
        /// The cell's name.
        name: String,
        /// The node whose replica to recover from.
        #[arg(long, value_name = "NODE")]
        from: String,
    },
    /// Delete a cell that has no sites. Each node deletes the cell's files.
    Delete {
        /// The cell's name.
        name: String,
    },
}

/// `twinctl node ...`
#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List the nodes with their roles, replication lag and Raft groups.
    List,
    /// Show a node as JSON.
    Get {
        /// The node's name.
        name: String,
    },
    /// Create a join token for one new node, valid for an hour.
    ///
    /// Use it with `twind serve --join HOST:PORT --join-token-file FILE`.
    Invite {
        /// Write the join token to this new file (mode 0600); an existing file is never overwritten.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// Replace this lost node with the new one. Refused while the node still responds.
        #[arg(long, value_name = "NAME")]
        replace: Option<String>,
        /// Do nothing if the node NAME is already a member; otherwise write a new join token, replacing any old token
        /// in the --out file. Makes the command safe to repeat in scripts.
        #[arg(long = "for", value_name = "NAME", conflicts_with = "replace")]
        newcomer: Option<String>,
    },
    /// Transfer leadership away from a node, so that it can be restarted without pausing writes.
    ///
    /// The drain ends when the node restarts, or after an hour.
    Drain {
        /// The node's name.
        #[arg(env = "TWIND_NODE_NAME")]
        name: String,
    },
    /// End a node's drain or cancel its removal, so that it can become leader again.
    Resume {
        /// The node's name.
        name: String,
    },
    /// Check whether a node is safe to restart now. Exits with 1 if it is not.
    Check {
        /// The node's name.
        name: String,
    },
    /// Make a node the active node (leader) now.
    Prefer {
        /// The node's name.
        name: String,
    },
    /// Permanently remove a node from the cluster.
    ///
    /// The node first hands its cells over to other nodes. You can interrupt the wait and repeat the command, and
    /// remove several nodes at once. An offline node is removed immediately.
    ///
    /// Removing one of three nodes requires --leave-two. To replace a lost node, use `twinctl node invite --replace`
    /// instead.
    Delete {
        /// The node's name.
        name: String,
        /// Allow the removal even if only two nodes remain. Only one of the two then votes, and writes stop if that
        /// node fails.
        #[arg(long)]
        leave_two: bool,
    },
}
