//! Creates a site's gateways through the REST API, and saves their credentials, which the API returns only once.

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use twin_client::{Ca, Client, Options, Site};
use twin_gateway::Credentials;

/// Timeout for a response of the REST API.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// A REST client that tries each node once, since a user is waiting at the terminal.
pub fn rest_client(urls: &[String], token: &str, ca_pem: Option<&str>) -> anyhow::Result<Client> {
    let ca = ca_pem.map(|pem| Ca::from_pem(pem.as_bytes())).transpose().context("cannot read the node's CA")?;
    let mut options = Options::new(urls.join(",").parse()?, token);
    options.ca = ca;
    options.retry_for = Duration::ZERO;
    options.answer_timeout = ANSWER_TIMEOUT;
    Ok(Client::new(options)?)
}

/// Creates a site's gateways and returns their credentials. Reuses the gateways of an earlier run.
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
                // The gateway's secret is lost, so the gateway is removed and recreated.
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
