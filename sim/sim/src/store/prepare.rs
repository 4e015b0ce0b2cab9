//! The gateways of a site, made over the REST. Their credentials are shown once, so they are kept.

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use twin_client::{Ca, Client, Options, Site};
use twin_gateway::Credentials;

/// Longest wait for an answer of the REST.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// A client of these nodes that tries each of them once: somebody waits at the terminal, and may want to stop.
pub fn rest_client(urls: &[String], token: &str, ca_pem: Option<&str>) -> anyhow::Result<Client> {
    let ca = ca_pem.map(|pem| Ca::from_pem(pem.as_bytes())).transpose().context("cannot read the node's CA")?;
    let defaults = Options::new(urls.join(",").parse()?, token);
    Ok(Client::new(Options { ca, retry_for: Duration::ZERO, answer_timeout: ANSWER_TIMEOUT, ..defaults })?)
}

/// Makes gateways of a site with their credentials; those of an earlier run are used again.
pub fn prepare(rest: &Client, site: &Site, folder: &Path, gateways: u16) -> anyhow::Result<Vec<Credentials>> {
    std::fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    (1..=gateways)
        .map(|number| {
            let name = format!("gw-{number:02}");
            let file = folder.join(format!("{name}.json"));
            if site.gateways.iter().any(|known| known.name == name) {
                if let Ok(credentials) = Credentials::load(&file) {
                    return Ok(credentials);
                }
                // Nobody has its secret any more.
                rest.remove_gateway(&site.id, &name)
                    .context("failed to remove a gateway in order to recreate it (its credentials file is lost)")?;
            }
            let credentials =
                Credentials::from_json(&rest.add_gateway(&site.id, &name).context("failed to create a gateway")?)?;
            credentials.save(&file)?;
            Ok(credentials)
        })
        .collect()
}
