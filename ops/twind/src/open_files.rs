//! The process's limit on open files.

use rustix::process::{Resource, getrlimit, setrlimit};
use twin_node::open_files;

/// The open-file limit below which a node warns at startup. A lower limit may not suffice for the maximum number of
/// MQTT devices and REST connections.
const FILES_OF_FULL_NODE: u64 = 16_384;

/// Raises the soft limit on open files to the hard limit, and returns the limit in effect. Shells and systemd default
/// to 1,024 for compatibility with `select`, which `twind` does not use. The REST API alone may have several times that
/// many connections.
pub(crate) fn raise_limit() -> u64 {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        limit.current = limit.maximum;
        // If a sandbox refuses the call, the old limit stays.
        let _ = setrlimit(Resource::Nofile, limit);
    }
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    open_files::set_limit(files);
    files
}

/// Warns if the limit is too low for a fully loaded node. Call this after logging is set up.
pub(crate) fn tell_of_low_limit(files: u64) {
    if files < FILES_OF_FULL_NODE {
        tracing::warn!(
            files,
            needed = FILES_OF_FULL_NODE,
            "open file limit is low; gateways and devices are refused once it is reached. Raise the limit (LimitNOFILE, `ulimit -n`)"
        );
    }
}
