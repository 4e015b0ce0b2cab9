//! The command-line flags for bootstrapping a cluster automatically.

use std::path::PathBuf;

use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use twin_client::limits::NODES_MAX;
use twin_client::{Ca, Urls};
use twin_node::BootstrapOptions;
use twin_node::token::{TokenError, TokenFile};
use twin_small_file::read_small_file;

/// Maximum size of a certificate bundle. A system's bundle has about 250 kB.
const CA_BYTES_MAX: u64 = 4 << 20;

/// Joining without a join token.
#[derive(Debug, Args)]
pub(crate) struct BootstrapArgs {
    /// REST URLs of all nodes, separated by commas; an alternative to --join. Use the same list on every node. A node
    /// with an empty data directory then joins automatically, replacing any lost node of the same name. The first node
    /// creates a new cluster only after all listed nodes have confirmed that they have no data
    #[arg(long = "cluster-urls", value_name = "URLS", env = "TWIND_CLUSTER_URLS", value_delimiter = ',')]
    #[arg(requires_all = ["peer", "node_name", "cluster_token_file"], conflicts_with = "join")]
    urls: Vec<Urls>,
    /// Additional URLs, appended to --cluster-urls. The Helm chart passes these separately, so that scaling does not
    /// restart any pod
    #[arg(long, value_name = "URLS", env = "TWIND_CLUSTER_MORE_URLS", value_delimiter = ',', requires = "urls")]
    cluster_more_urls: Vec<Urls>,
    /// File containing an admin token with the scope operate, used with --cluster-urls. A new cluster adopts this token
    /// as its first token
    #[arg(long, value_name = "FILE", env = "TWIND_CLUSTER_TOKEN_FILE", requires = "urls")]
    cluster_token_file: Option<PathBuf>,
    /// CA certificate (PEM) that issued the nodes' --tls-cert certificates, used to verify the nodes in --cluster-urls
    #[arg(long, value_name = "FILE", env = "TWIND_CLUSTER_CA", requires = "urls")]
    cluster_ca: Option<PathBuf>,
}

impl BootstrapArgs {
    /// Reads the token and CA files. Returns `None` if the bootstrap flags are not given.
    pub(crate) fn options(self) -> anyhow::Result<Option<BootstrapOptions>> {
        let Some(token_file) = self.cluster_token_file else { return Ok(None) };
        let urls = [self.urls, self.cluster_more_urls].concat();
        ensure!(urls.len() <= NODES_MAX, "--cluster-urls has more than {NODES_MAX} URLs");
        let ca = self.cluster_ca.map(|path| {
            let read = || anyhow::Ok(Ca::from_pem(&read_small_file(&path, CA_BYTES_MAX)?)?);
            read().with_context(|| format!("cannot read --cluster-ca {}", path.display()))
        });
        // Reword the errors, since their advice is meant for the token file that a node creates in its data directory.
        let token = TokenFile::read(&token_file).map_err(|error| match error {
            TokenError::Io { path, cause } => anyhow!("cannot read --cluster-token-file {}: {cause}", path.display()),
            TokenError::Malformed { path, why } => {
                anyhow!(
                    "--cluster-token-file {} {why}; for a new cluster, generate it with `openssl rand -hex 32`",
                    path.display()
                )
            }
            other => other.into(),
        })?;
        Ok(Some(BootstrapOptions { urls, ca: ca.transpose()?, token }))
    }
}
