//! The store's broker: its URL, and how to connect to it.
//!
//! The agent is a client and not a broker, because bridges need a general-purpose broker, and mosquitto is in every
//! distribution.

use anyhow::{Context as _, anyhow, bail};
use percent_encoding::percent_decode_str;
use tokio::time::timeout;
use twin_mqtt_client::{Client, Error, Login, Transport, Version};
use twin_transports::connector::connect_tcp;

use super::Rule;
use super::filters::Filters;
use super::tls::BrokerTls;
use crate::limits::{MQTT_KEEP_ALIVE_S, MQTT_TIMEOUT};

/// The address and login of the broker.
#[derive(Clone)]
pub(crate) struct Broker {
    address: String,
    user: Option<String>,
    password: Option<Vec<u8>>,
    tls: Option<BrokerTls>,
}

impl Broker {
    pub(crate) fn parse(url: &str) -> anyhow::Result<Self> {
        // The URL may hold a password, so the error does not quote it.
        let url = url::Url::parse(url).ok().filter(|url| ["mqtt", "mqtts"].contains(&url.scheme()) && url.has_host());
        let url = url.context(
            "the broker's URL must be mqtt://[USER:PASSWORD@]HOST[:PORT], or the same with mqtts:// and ?ca=FILE; \
             percent-encode the password, such as %2F for /",
        )?;
        if url.path().contains('@') || url.fragment().is_some() {
            bail!("the broker's URL has a password with / or #; percent-encode them, as %2F and %23");
        }

        let host = url.host_str().unwrap_or_default();
        let mut options = url.query_pairs();
        let (tls, default_port) = match (url.scheme(), options.next(), options.next()) {
            ("mqtt", None, _) => (None, 1883),
            ("mqtts", Some((name, ca)), None) if name == "ca" => (Some(BrokerTls::new(host, &ca)?), 8883),
            _ => bail!("the broker's URL needs ?ca=FILE with mqtts://, and takes no other options"),
        };

        Ok(Self {
            address: format!("{host}:{}", url.port().unwrap_or(default_port)),
            tls,
            user: Some(percent_decode_str(url.username()).decode_utf8_lossy().into_owned())
                .filter(|user| !user.is_empty()),
            password: url.password().map(|password| percent_decode_str(password).collect()),
        })
    }

    /// Connects and subscribes. Unless the session `is_clean`, the broker queues messages while the agent is offline.
    pub(crate) async fn connect(&self, client_id: &str, is_clean: bool, rules: &[Rule]) -> anyhow::Result<Client> {
        let connect = async {
            // Try MQTT 5 first: only with that version does a broker announce its limits and report refused commands.
            let is_older = |error: &anyhow::Error| {
                error
                    .downcast_ref()
                    .is_some_and(|error: &Error| error.suggests_older_broker() || matches!(error, Error::Silent))
            };
            let mut client = match self.log_in(Version::V5, client_id, is_clean).await {
                Err(error) if is_older(&error) => self.log_in(Version::V3, client_id, is_clean).await?,
                client => client?,
            };
            let filters = Filters::of(rules, |_| false);
            client.subscribe(&filters.wanted, &filters.covered)?;
            anyhow::Ok(client)
        };
        Box::pin(connect).await.with_context(|| self.address.clone())
    }

    async fn log_in(&self, version: Version, client_id: &str, is_clean: bool) -> anyhow::Result<Client> {
        let open = async {
            let stream = connect_tcp(&self.address).await?;
            anyhow::Ok(match &self.tls {
                Some(tls) => tls.connect(stream).await?,
                None => Box::new(stream) as Box<dyn Transport>,
            })
        };
        let stream = timeout(MQTT_TIMEOUT, open).await.unwrap_or_else(|_| Err(anyhow!("timed out")))?;
        let login = Login {
            version,
            client_id,
            is_clean,
            keep_alive_s: MQTT_KEEP_ALIVE_S,
            user: self.user.as_deref(),
            password: self.password.as_deref(),
        };
        Ok(timeout(MQTT_TIMEOUT, Client::connect(stream, login)).await.unwrap_or(Err(Error::Silent))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_needs_a_ca_and_a_ca_needs_tls() {
        let empty = tempfile::NamedTempFile::new().unwrap();
        let with_empty_ca = format!("mqtts://127.0.0.1?ca={}", empty.path().display());
        for (url, why) in [
            ("mqtts://127.0.0.1", "needs ?ca"),
            ("mqtt://127.0.0.1?ca=a", "needs ?ca"),
            ("mqtt://me:a/b@127.0.0.1", "percent-encode"),
            ("mqtt://me:1/b@127.0.0.1", "percent-encode"),
            (with_empty_ca.as_str(), "no certificate"),
        ] {
            assert!(Broker::parse(url).is_err_and(|error| error.to_string().contains(why)), "{url}");
        }
    }
}
