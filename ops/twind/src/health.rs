//! `twind health`: asks the node on this machine whether a write would commit now. For containers, whose images hold nothing
//! else that could ask.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use twin_client::{ApiPath, Ca, Client, Error, Options, Request};
use twin_small_file::read_small_file;

use crate::cli::HealthArgs;

/// Longest wait for the answer, as for the connection: together well below the 30 s after which a container's supervisor gives a check up.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Longest file that is read as the node's CA, which has some 600 bytes.
const CA_BYTES_MAX: u64 = 64 * 1024;
/// Most bytes that are read of what the node says.
const ANSWER_BYTES_MAX: u64 = 16 * 1024;

/// Fails unless the node is ready.
pub(crate) fn run(args: &HealthArgs) -> anyhow::Result<()> {
    let base = base(args.http);
    let url = format!("{base}/readyz");
    let client = Client::new(Options {
        ca: if args.http.ip().is_loopback() { None } else { Some(ca(&args.data_dir)?) },
        retry_for: Duration::ZERO,
        answer_timeout: TIMEOUT,
        answer_bytes_max: ANSWER_BYTES_MAX,
        ..Options::new(base.parse()?, "")
    })?;
    let answer = client.exchange(&Request::get(ApiPath::root("readyz"))).map_err(|error| match error {
        Error::Unreachable { reason, .. } => anyhow!(reason),
        other => other.into(),
    });
    let answer = answer.with_context(|| format!("no response from the node at {url}"))?;
    match answer.status.as_u16() {
        200 => Ok(()),
        status => {
            let said = answer.json::<serde_json::Value>().unwrap_or_default();
            let why = said["detail"].as_str().map(|why| format!(": {why}")).unwrap_or_default();
            bail!("the node is not ready ({status} at {url}){why}")
        }
    }
}

/// The base URL at which a node that listens on `http` is reached from its own machine: over TLS beyond loopback, as `twind dev` serves it.
fn base(http: SocketAddr) -> String {
    let ip = match http.ip() {
        ip if ip.is_loopback() => return format!("http://{http}"),
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        ip => ip,
    };
    format!("https://{}", SocketAddr::new(ip, http.port()))
}

fn ca(data_dir: &Path) -> anyhow::Result<Ca> {
    let path = data_dir.join("ca.pem");
    let pem = read_small_file(&path, CA_BYTES_MAX)
        .with_context(|| format!("cannot read the node's CA {}", path.display()))?;
    Ca::from_pem(&pem).with_context(|| format!("{} contains no certificate", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_is_asked_where_it_listens_from_the_inside() {
        for (listens, asked) in [
            ("127.0.0.1:8080", "http://127.0.0.1:8080"),
            ("[::1]:80", "http://[::1]:80"),
            ("0.0.0.0:8080", "https://127.0.0.1:8080"),
            ("[::]:8080", "https://[::1]:8080"),
            ("10.0.0.7:8080", "https://10.0.0.7:8080"),
        ] {
            assert_eq!(base(listens.parse().unwrap()), asked);
        }
    }
}
