//! The command line, and its environment variables.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

/// The gateway daemon for a store's computer. It serves local programs on a Unix socket, and connects the Modbus and
/// MQTT devices that are configured (as maps) in its own twin.
#[derive(Debug, Parser)]
#[command(name = "twin-agent", version, args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
    #[command(flatten)]
    pub(crate) run: RunArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Test a maps file: read its devices and print the values that would be reported. Writes nothing, and needs no
    /// node. Exits with 1 on any failure.
    Try(TryArgs),
    /// Print the status of the running agent. Exits with 1 if its self-test fails.
    Status(LocalArgs),
    /// Block or unblock a handheld terminal's access token on the running agent.
    #[command(subcommand)]
    Token(TokenCommand),
    /// Verify and install one file at the request of the agent, which is connected through standard input and output.
    /// Run by the systemd unit twin-agent-install.
    #[command(hide = true)]
    Install {
        /// The TOML file that defines the installers.
        installers: PathBuf,
        /// A directory that the agent cannot access. The file to install is copied into it.
        directory: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Refuse a token on this box, even while the box is offline. You should also revoke the token in the cluster.
    Block(TokenArgs),
    /// Accept a blocked token again.
    Unblock(TokenArgs),
}

#[derive(Debug, Args)]
pub(crate) struct TokenArgs {
    /// The token's name.
    pub(crate) name: twin_core::ids::TokenName,
    #[command(flatten)]
    pub(crate) local: LocalArgs,
}

const STATE_DIR: &str = "/var/lib/twin-agent";
/// The socket path in `twin-agent.service`.
const SERVICE_SOCKET: &str = "/run/twin-agent/agent.sock";

#[derive(Debug, Args)]
pub(crate) struct LocalArgs {
    /// Directory for the outbox and the local twins.
    #[arg(long, env = "TWIN_AGENT_STATE_DIR", value_name = "DIR", default_value = STATE_DIR)]
    pub(crate) state_dir: PathBuf,
    /// Unix socket of the local API [default: agent.sock in the state directory]
    #[arg(long, env = "TWIN_AGENT_SOCKET", value_name = "PATH")]
    socket: Option<PathBuf>,
}

impl LocalArgs {
    pub(crate) fn socket(&self) -> PathBuf {
        self.socket.clone().unwrap_or_else(|| self.state_dir.join("agent.sock"))
    }

    /// Returns the running agent's socket. Without flags, prefers the packaged service's socket if it exists.
    pub(crate) fn socket_to_connect(&self) -> PathBuf {
        let is_default = self.socket.is_none() && self.state_dir.as_os_str() == STATE_DIR;
        Some(PathBuf::from(SERVICE_SOCKET))
            .filter(|socket| is_default && socket.exists())
            .unwrap_or_else(|| self.socket())
    }
}

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// The addresses at which the nodes accept gateways, such as n1:8443,n2:8443.
    #[arg(long, env = "TWIN_AGENT_NODES", value_name = "HOST:PORT", required = true)]
    pub(crate) nodes: Option<String>,
    /// The credentials file that `twinctl gateway add` wrote.
    #[arg(long, env = "TWIN_AGENT_CREDENTIALS", value_name = "FILE", required_unless_present = "invitation")]
    pub(crate) credentials: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) fleet: FleetArgs,
    #[command(flatten)]
    pub(crate) local: LocalArgs,
    /// The store's MQTT broker: `mqtt://[USER:PASSWORD@]HOST[:PORT]`. For TLS, use `mqtts` and append `?ca=FILE`, where
    /// FILE is the certificate of the CA or of a self-signed broker. The box's clock must be within that certificate's
    /// validity period.
    #[arg(long, env = "TWIN_AGENT_BROKER", value_name = "URL", hide_env_values = true)]
    pub(crate) broker: Option<String>,
    /// Allowlist of the Modbus buses that the agent may connect to, such as tcp://meter.lan:502,rtu:ttyUSB0. None by
    /// default.
    #[arg(long, env = "TWIN_AGENT_BUSES", value_name = "BUS", value_delimiter = ',')]
    pub(crate) buses: Vec<String>,
    /// Allowlist of the MQTT topic prefixes that the agent may send commands to, such as zigbee2mqtt/,cmnd/. None by
    /// default; # allows all.
    #[arg(long, env = "TWIN_AGENT_COMMAND_TOPICS", value_name = "PREFIX", value_delimiter = ',')]
    pub(crate) command_topics: Vec<String>,
    /// Serve the edit page and API for handheld terminals over TLS at this address, such as 0.0.0.0:8444. Off by
    /// default.
    #[arg(long, env = "TWIN_AGENT_HANDHELDS", value_name = "HOST:PORT")]
    pub(crate) handhelds: Option<String>,
    /// Where to listen for the store's other gateways, so that they can share one uplink. `auto` listens on port 8445
    /// of the private LAN address, for peers in that subnet, and only if the site has `--uplink one`. `interface:NAME`
    /// does the same on the named interface. `HOST:PORT` always listens, for any peer. "" disables sharing.
    #[arg(long, env = "TWIN_AGENT_LAN", value_name = "ADDRESS", default_value = "auto")]
    pub(crate) lan: String,
    /// The proxy for all connections to the nodes: `http://[USER:PASSWORD@]HOST:PORT`. None by default.
    #[arg(long, env = "TWIN_AGENT_HTTP_PROXY", value_name = "URL", hide_env_values = true)]
    pub(crate) http_proxy: Option<String>,
    #[command(flatten)]
    pub(crate) content: ContentArgs,
    /// The TOML file that defines the installers (the commands that install signed content) and the signing key for
    /// updates of the agent. None by default.
    #[arg(long, env = "TWIN_AGENT_INSTALLERS", value_name = "FILE")]
    pub(crate) installers: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct ContentArgs {
    /// Serve cached content files over HTTP at this address, to the store's devices and other gateways. "" disables the
    /// server.
    #[arg(
        long = "content-listen",
        env = "TWIN_AGENT_CONTENT_LISTEN",
        value_name = "IP:PORT",
        default_value = "0.0.0.0:8090"
    )]
    pub(crate) listen: String,
    /// Size limit of the content cache, in MiB.
    #[arg(
        long = "content-cache-mib",
        env = "TWIN_AGENT_CONTENT_CACHE_MIB",
        value_name = "MIB",
        default_value_t = 1024
    )]
    pub(crate) cache_mib: u32,
    /// The minisign public keys that local programs may verify content files with, such as vendor=RWQf6LRC. None by
    /// default.
    #[arg(long = "content-keys", env = "TWIN_AGENT_CONTENT_KEYS", value_name = "NAME=KEY", value_delimiter = ',')]
    pub(crate) keys: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct FleetArgs {
    /// The file that `twinctl gateway invite` wrote. The box then enrols by its serial number, and --credentials is not
    /// used.
    #[arg(long, env = "TWIN_AGENT_INVITATION", value_name = "FILE")]
    pub(crate) invitation: Option<PathBuf>,
    /// The box's serial number. Overrides --serial-file.
    #[arg(long, env = "TWIN_AGENT_SERIAL")]
    pub(crate) serial: Option<String>,
    /// The file that contains the box's serial number.
    #[arg(
        long,
        env = "TWIN_AGENT_SERIAL_FILE",
        value_name = "FILE",
        default_value = "/sys/firmware/devicetree/base/serial-number"
    )]
    pub(crate) serial_file: PathBuf,
    /// Allowlist of the TCP targets that `twinctl gateway forward` may connect to, such as ssh=127.0.0.1:22. None by
    /// default.
    #[arg(long, env = "TWIN_AGENT_TUNNELS", value_name = "NAME=HOST:PORT", value_delimiter = ',')]
    pub(crate) tunnels: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct TryArgs {
    /// The JSON file that maps Modbus registers and MQTT topics to twin properties.
    pub(crate) file: PathBuf,
    /// The store's MQTT broker.
    #[arg(long, env = "TWIN_AGENT_BROKER", value_name = "URL", hide_env_values = true)]
    pub(crate) broker: Option<String>,
    /// The site id that replaces the placeholder {site} in twin ids.
    #[arg(long, default_value = "site")]
    pub(crate) site: String,
    /// How long to listen to the MQTT broker, in seconds.
    #[arg(long, default_value_t = 10)]
    pub(crate) seconds: u32,
}
