//! `twinctl behaviour`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// `twinctl behaviour ...`
#[derive(Debug, Subcommand)]
pub(crate) enum BehaviourCommand {
    /// Test a script or module on a copy of a twin, or against a file of steps without a node. Changes nothing.
    Test(BehaviourTestArgs),
    /// Create or update a behaviour (user script). An option that is left out keeps its stored value.
    Put {
        /// The behaviour's name.
        name: String,
        /// A JavaScript file or a WebAssembly module. Defaults to the stored code.
        file: Option<PathBuf>,
        /// Select twins by deviceId, site and tags. Required for a new behaviour.
        #[arg(long = "where", value_name = "CONDITION")]
        selector: Option<String>,
        /// The kinds of input that run the code; reported, message and reminder by default.
        #[arg(long, value_name = "CAUSES", value_delimiter = ',')]
        #[arg(value_parser = ["reported", "desired", "tags", "event", "reminder", "message", "call", "method"])]
        on: Vec<String>,
        /// Other sites whose twins may send messages to this behaviour: a list, '*' for all, or '' for none.
        #[arg(long, value_name = "SITES", value_delimiter = ',')]
        from_sites: Vec<String>,
        /// Whether the gateways of a twin's site may call the behaviour.
        #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        from_gateways: Option<bool>,
        /// Where the code runs: in the cluster (the default), or in the store, on each twin's gateway. In the store,
        /// --on allows only reported (the default), event, call and method.
        #[arg(long, value_name = "PLACE", value_parser = ["cluster", "store"])]
        run: Option<String>,
    },
    /// List the behaviours.
    List,
    /// Show a behaviour's definition, or a twin's behaviour with its state and last error.
    Get {
        /// The behaviour's name.
        #[arg(required_unless_present = "twin", conflicts_with = "twin")]
        name: Option<String>,
        /// Show the behaviour (user script) that runs on this twin.
        #[arg(long, value_name = "ID")]
        twin: Option<String>,
    },
    /// Show a behaviour's latest log lines and errors.
    Logs {
        /// The behaviour's name.
        name: String,
    },
    /// Restore a behaviour's previous version. The twins keep their state.
    Rollback {
        /// The behaviour's name.
        name: String,
    },
    /// Delete a behaviour, with its state in all twins.
    Delete {
        /// The behaviour's name.
        name: String,
    },
    /// Call a twin's behaviour, and print its reply.
    Call {
        /// The twin's id.
        twin: String,
        /// The call's name.
        name: String,
        /// The call's payload: JSON, @FILE, or - for standard input.
        payload: Option<String>,
        /// A unique key for this call, such as a UUID. Repeating the command with the same key prints the same reply.
        #[arg(long, value_name = "KEY")]
        idempotency_key: Option<String>,
    },
    /// Send a message to a twin's behaviour (user script).
    Send {
        /// The twin's id.
        twin: String,
        /// The message's name.
        name: String,
        /// The message's payload: JSON, @FILE, or - for standard input.
        payload: Option<String>,
        /// A unique key for this message, such as a UUID. Repeating the command with the same key sends the message
        /// only once.
        #[arg(long, value_name = "KEY")]
        idempotency_key: Option<String>,
    },
}

/// `twinctl behaviour test ...`
#[derive(Debug, Args)]
pub(crate) struct BehaviourTestArgs {
    /// A JavaScript file or a WebAssembly module.
    pub(crate) file: PathBuf,
    /// The twin whose tags, properties and state the code sees.
    #[arg(long, value_name = "ID", required_unless_present = "steps")]
    pub(crate) twin: Option<String>,
    /// Run the test steps in this JSON file without a node, and compare each step's output with its `expect` value.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["twin", "cause", "state"])]
    pub(crate) steps: Option<PathBuf>,
    /// Test the code with this call: a JSON object with `name`, `payload` and `caller`.
    #[arg(long, value_name = "JSON", group = "cause")]
    pub(crate) call: Option<String>,
    /// Test the code with this update of reported properties, a JSON merge patch. Empty by default.
    #[arg(long, value_name = "JSON", group = "cause")]
    pub(crate) reported: Option<String>,
    /// Test the code with this message: a JSON object with `name`, `payload` and `from`.
    #[arg(long, value_name = "JSON", group = "cause")]
    pub(crate) message: Option<String>,
    /// Test the code with this event: a JSON object with `name` and `payload`.
    #[arg(long, value_name = "JSON", group = "cause")]
    pub(crate) event: Option<String>,
    /// Test the code with this reminder (timer): a JSON object with `name` and `payload`.
    #[arg(long, value_name = "JSON", group = "cause")]
    pub(crate) reminder: Option<String>,
    /// Give the code this JSON as its saved state, instead of the state stored in the twin.
    #[arg(long, value_name = "JSON")]
    pub(crate) state: Option<String>,
}
