//! The state key, which encrypts a node's secrets at rest, and optionally all stored values. The key comes from a file,
//! the environment or a systemd credential.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use twin_node::StateKey;
use twin_small_file::read_small_text;

/// The environment variable that names the directory where systemd puts credentials.
const CREDENTIALS_DIRECTORY: &str = "CREDENTIALS_DIRECTORY";
/// The name of the key's credential, as in `LoadCredential=state.key:...` or `LoadCredentialEncrypted=`.
const CREDENTIAL: &str = "state.key";
/// Maximum size of the key file. A key has 64 hexadecimal digits.
const FILE_BYTES_MAX: u64 = 4096;

/// Encryption at rest.
#[derive(Debug, Args)]
pub(crate) struct StateKeyArgs {
    /// Encrypt all twin values and the Raft log on disk, not just the CA's private key. Cannot be turned on later: set
    /// it from the first start on a new data directory. Ids of twins, sites and gateways stay unencrypted. Requires a
    /// state key
    #[arg(long, env = "TWIND_ENCRYPT_STATE")]
    pub(crate) encrypt_state: bool,
    /// File containing the state key, which encrypts the CA's private key in the data directory. The key is 64
    /// hexadecimal digits, such as from `openssl rand -hex 32`. The file must be readable only by its owner.
    /// Alternatively, set TWIND_STATE_KEY or provide the systemd credential `state.key`
    #[arg(long, value_name = "FILE", env = "TWIND_STATE_KEY_FILE")]
    state_key_file: Option<PathBuf>,
    /// The state key from the environment. There is no flag for it, because other processes can read command lines.
    #[arg(skip = std::env::var("TWIND_STATE_KEY").ok().map(StateKeySecret))]
    state_key: Option<StateKeySecret>,
}

#[derive(Clone)]
struct StateKeySecret(String);

impl std::fmt::Debug for StateKeySecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl StateKeyArgs {
    /// Returns the key, if one is configured. Fails if `--encrypt-state` is set without a key.
    pub(crate) fn key(&self) -> anyhow::Result<Option<StateKey>> {
        match self.found()? {
            None if self.encrypt_state => Err(anyhow!(
                "--encrypt-state needs a key: pass --state-key-file FILE, set TWIND_STATE_KEY, or provide the systemd credential \
                 {CREDENTIAL}. Generate a key with `openssl rand -hex 32` and keep a copy elsewhere: the data is unreadable without it"
            )),
            found => Ok(found),
        }
    }

    fn found(&self) -> anyhow::Result<Option<StateKey>> {
        if let Some(file) = &self.state_key_file {
            return read(file, true).map(Some);
        }
        if let Some(StateKeySecret(text)) = &self.state_key {
            return StateKey::from_text(text).map(Some).map_err(|why| anyhow!("TWIND_STATE_KEY: {why}"));
        }
        let Some(directory) = std::env::var_os(CREDENTIALS_DIRECTORY) else { return Ok(None) };
        let credential = Path::new(&directory).join(CREDENTIAL);
        // systemd restricts access to this directory, so the file's mode is not checked.
        if credential.exists() { read(&credential, false).map(Some) } else { Ok(None) }
    }
}

fn read(path: &Path, private: bool) -> anyhow::Result<StateKey> {
    let unreadable = || format!("cannot read the state key {}", path.display());
    let text = read_small_text(path, FILE_BYTES_MAX).with_context(unreadable)?;
    let mode = std::fs::metadata(path).with_context(unreadable)?.permissions().mode() & 0o777;
    if private && mode & 0o077 != 0 {
        let path = path.display();
        bail!("the state key {path} has mode {mode:03o}, so other users can read it: run `chmod 600 {path}`");
    }
    StateKey::from_text(&text).map_err(|why| anyhow!("invalid state key {}: {why}", path.display()))
}
