//! Chooses the proxy of a sink by `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.

use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use twin_transports::http_proxy::HttpProxy;

use crate::endpoint::Endpoint;

/// Looks up an environment variable.
pub(crate) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(crate) fn process_environment(name: &str) -> Option<String> {
    std::env::var_os(name).map(|value| value.to_string_lossy().into_owned())
}

/// Returns the proxy for an endpoint. An unusable proxy setting is an error, so that requests never bypass the proxy.
pub(crate) fn proxy_for(endpoint: &Endpoint, environment: Environment<'_>) -> Result<Option<HttpProxy>, String> {
    let read = |name: &str| {
        [name, &name.to_lowercase()].into_iter().find_map(|name| environment(name).filter(|value| !value.is_empty()))
    };
    let variable = match endpoint.scheme() {
        "https" => "HTTPS_PROXY",
        // Never proxy plain HTTP to a loopback address: the unencrypted request must not leave this machine.
        "http" if !endpoint.is_loopback() => "HTTP_PROXY",
        _ => return Ok(None),
    };
    let Some(proxy) = read(variable) else { return Ok(None) };
    let receiver: Uri = endpoint.to_string().parse().map_err(|_| "url has no valid host")?;
    if is_exempt(&receiver, endpoint.port(), &read("NO_PROXY").unwrap_or_default()) {
        return Ok(None);
    }

    // By convention, these variables may omit the scheme and the port.
    let proxy = proxy.trim().trim_end_matches('/');
    let url = if proxy.contains("://") { proxy.to_owned() } else { format!("http://{proxy}") };
    let proxy = url.parse().or_else(|_| format!("{url}:80").parse());
    proxy.map(Some).map_err(|error| format!("{variable} on this node is invalid: {error}"))
}

/// Whether `NO_PROXY` matches the receiver. Also handles ports and wildcards, which Go programs accept but `Matcher`
/// does not.
fn is_exempt(receiver: &Uri, port: u16, list: &str) -> bool {
    list.split([',', ' ']).any(|entry| {
        let host = entry.trim_suffix(&format!(":{port}"));
        let host = host.trim_start_matches('*').trim_matches(['[', ']']);
        entry == "*" || Matcher::builder().all("proxy").no(host).build_lossy().intercept(receiver).is_none()
    })
}

#[cfg(test)]
mod tests {
    use twin_automation::SinkFormat;

    use super::*;

    fn chosen(url: &str, variables: &[(&str, &str)]) -> Result<Option<String>, String> {
        let format = if url.starts_with("mqtt") { SinkFormat::Mqtt } else { SinkFormat::Webhook };
        let environment = |name: &str| variables.iter().find(|(own, _)| *own == name).map(|(_, value)| (*value).into());
        let proxy = proxy_for(&Endpoint::parse(url, format).unwrap(), &environment)?;
        Ok(proxy.map(|proxy| proxy.to_string()))
    }

    #[test]
    fn the_scheme_chooses_the_variable() {
        let variables = [("HTTPS_PROXY", ""), ("https_proxy", "secure:3128"), ("HTTP_PROXY", "http://plain:3128/")];
        for (url, expected) in [
            ("https://ops.example", Some("secure:3128")),
            ("https://127.0.0.1", Some("secure:3128")),
            ("http://ops.example", Some("plain:3128")),
            ("http://127.0.0.1:8086", None),
            ("http://localhost", None),
            ("http://[::1]", None),
            ("mqtts://bus.example", None),
        ] {
            assert_eq!(chosen(url, &variables).unwrap().as_deref(), expected, "{url}");
        }
    }

    #[test]
    fn no_proxy_names_domains_addresses_networks_and_ports() {
        for (url, list, is_direct) in [
            ("https://ops.example", "a, example", true),
            ("https://ops.example", ".example", true),
            ("https://ops.example", "*.example", true),
            ("https://ops.example", "OPS.example:443", true),
            ("https://10.1.2.3", "10.0.0.0/8", true),
            ("https://10.1.2.3", "*", true),
            ("https://[fd00::1]:8443", "[fd00::1]:8443", true),
            ("https://ops.example", "ops.example:8443", false),
            ("https://devops.example", "ops.example,", false),
            ("https://11.1.2.3", "10.0.0.0/8", false),
        ] {
            let proxy = chosen(url, &[("HTTPS_PROXY", "proxy:3128"), ("no_proxy", list)]).unwrap();
            assert_eq!(proxy.is_none(), is_direct, "{url} by {list}");
        }
    }

    #[test]
    fn a_raw_password_is_never_taken_for_the_host() {
        for (value, proxy) in [("http://me:p@ss@proxy:3128", "proxy:3128"), ("me:12/#?@proxy/", "proxy:80")] {
            assert_eq!(chosen("https://ops.example", &[("HTTPS_PROXY", value)]).unwrap().as_deref(), Some(proxy));
        }
    }

    #[test]
    fn an_unusable_proxy_is_neither_bypassed_nor_shown() {
        for value in ["socks5://me:s3cret@proxy:1080", "https://proxy", "http://me:s3cret", "http://me:s3cret@pro xy"] {
            let error = chosen("https://ops.example", &[("HTTPS_PROXY", value)]).unwrap_err();
            assert!(error.starts_with("HTTPS_PROXY") && !error.contains("s3cret"), "{error}");
        }
    }
}
