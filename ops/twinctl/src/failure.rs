//! Why a command failed, and its exit code.

use std::io;

use twin_client::Problem;

use crate::commands::doctor::meaning_of_tls;

/// Why a command failed. The messages suggest a remedy where there is one.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CommandError {
    /// The server refused the request. Correct the request, or retry later if the problem is transient.
    #[error("{0}")]
    Refused(Box<Problem>),
    /// The server's response has a form that this version does not know. Use a `twinctl` of the node's version.
    #[error("unexpected response from {url}: {reason}")]
    Answer {
        /// The requested URL.
        url: String,
        /// The reason why the response is unexpected.
        reason: String,
    },
    /// The command cannot be carried out as given. No request was sent unless the message says so.
    #[error("{0}")]
    Usage(String),
    /// The node's list has no item of this name.
    #[error("{noun} {name} not found; see `twinctl {noun} list`")]
    NotFound {
        /// The kind of item, as the command line spells it.
        noun: &'static str,
        /// The requested name.
        name: String,
    },
    /// The connection failed or timed out, or the response was interrupted.
    #[error("can't reach {url}: {reason}")]
    Unreachable {
        /// The requested URL.
        url: String,
        /// The connection error.
        reason: String,
        /// The request was sent, or may have been.
        was_sent: bool,
    },
    /// An object store could not be read or written.
    #[error("{url}: {reason}")]
    Store {
        /// The requested URL.
        url: String,
        /// Description of the error.
        reason: String,
    },
    /// The server refused some items of a file. The details are on standard error, or on standard output with --json.
    #[error("{failed} of {items} items failed: {by_code}")]
    Items {
        /// The number of failed items.
        failed: u64,
        /// The total number of items.
        items: u64,
        /// The number of failures per error code, formatted as text.
        by_code: String,
    },
    /// A file of items was sent only in part. The summary of the earlier items is on standard output.
    #[error(
        "{why}; stopped: {done} of the {items} items before line {line} were {word}, and no later items are confirmed. After fixing the \
         problem, resume with: {on}"
    )]
    Stopped {
        /// The failure that stopped the run.
        why: Box<CommandError>,
        /// The first line without an outcome.
        line: u64,
        /// The number of items with an outcome.
        items: u64,
        /// The number of items that succeeded.
        done: u64,
        /// The verb that describes the successful items, such as `imported`.
        word: &'static str,
        /// The command that sends the rest.
        on: String,
    },
    /// A change of many twins was not started, needs an operator, or ended without success. Also returned if the user
    /// declines a confirmation prompt.
    #[error("{change}")]
    ChangeStopped {
        /// The message, which usually names the change and its state.
        change: String,
    },
    /// A check of `doctor` failed. The findings are on standard output.
    #[error("checks: {wrong} failed, {warnings} with warnings")]
    Unwell {
        /// The number of failed checks.
        wrong: usize,
        /// The number of warnings.
        warnings: usize,
        /// The node is unreachable.
        unreachable: bool,
    },
    /// Restarting this node would interrupt service.
    #[error("node {name}: {breaks}")]
    Needed {
        /// The node.
        name: String,
        /// Describes what would stop without the node.
        breaks: &'static str,
    },
    /// A site did not move to the requested cell.
    #[error("site {site} is in cell {cell}: {why}")]
    Stayed {
        /// The site.
        site: String,
        /// The cell that the site is in.
        cell: String,
        /// The reason why the site did not move.
        why: String,
    },
    /// A sink's receiver did not accept the test message.
    #[error("sink {sink}: {why}")]
    Undelivered {
        /// The sink.
        sink: String,
        /// The node's error.
        why: String,
    },
    /// A behaviour test failed: the code is unusable, its turn would fail, or a step had an unexpected result.
    #[error("{0}")]
    TurnFailed(String),
    /// The command was not carried out, or only in part, as when a folder is not applied. Any further details are on
    /// standard error.
    #[error("{0}")]
    NotApplied(String),
    /// Standard output could not be written.
    #[error("can't write the output: {0}")]
    Output(#[from] io::Error),
}

impl From<twin_client::Error> for CommandError {
    fn from(error: twin_client::Error) -> Self {
        use twin_client::Error;
        match error {
            Error::Invalid(why) => Self::Usage(why),
            Error::Refused(mut problem) => {
                problem.detail = problem.detail.take().map(|detail| with_flags(&detail));
                Self::Refused(problem)
            }
            Error::Unreachable { url, reason, was_sent, .. } => Self::Unreachable { url, reason, was_sent },
            Error::Answer { url, reason } => Self::Answer { url, reason },
        }
    }
}

/// Rewrites a node's error message to name `twinctl` flags and commands instead of REST parameters and routes.
pub(crate) fn with_flags(detail: &str) -> String {
    detail
        .replace("add the parameter discard=", "add --discard ")
        .replace("(cascade=true)", "(--cascade)")
        .replace("use ?partial=true", "use --partial")
        .replace("use replace", "use --replace")
        .replace("name the key to accept", "choose one with --key")
        .replace("create it with PUT /api/v1/sites/", "create it with: twinctl site put ")
}

impl CommandError {
    /// Removes the advice to use `--partial`, for a command that lacks the flag.
    pub(crate) fn without_partial_advice(mut self) -> Self {
        if let Self::Refused(problem) = &mut self {
            problem.detail = problem
                .detail
                .take()
                .map(|detail| detail.replace("; to leave out unavailable cells, use --partial", ""));
        }
        self
    }

    /// The process's exit code for this failure.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Stopped { why, .. } => why.exit_code(),
            Self::Refused(_)
            | Self::Answer { .. }
            | Self::NotFound { .. }
            | Self::Store { .. }
            | Self::Items { .. }
            | Self::Needed { .. }
            | Self::Stayed { .. }
            | Self::Undelivered { .. }
            | Self::TurnFailed(_)
            | Self::NotApplied(_)
            | Self::ChangeStopped { .. }
            | Self::Unwell { unreachable: false, .. } => 1,
            Self::Usage(_) | Self::Output(_) => 2,
            Self::Unreachable { .. } | Self::Unwell { unreachable: true, .. } => 3,
        }
    }

    /// Returns a remedy if the failure is a known TLS error, such as an untrusted certificate.
    pub(crate) fn hint(&self) -> Option<String> {
        match self {
            Self::Unreachable { reason, .. } => meaning_of_tls(reason),
            Self::Stopped { why, .. } => why.hint(),
            _ => None,
        }
    }

    /// Returns true if the reader of standard output has closed the pipe.
    pub(crate) fn is_broken_pipe(&self) -> bool {
        matches!(self, Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe)
    }
}
