//! The addresses of the cluster's nodes, and which of them is asked. Any of them answers for all.

use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};

use ureq::http::Uri;

use crate::client::Ask;
use crate::failure::Failure;
use crate::limits::NODES_MAX;

/// The error code of a node that does not lead and knows of no other that does.
pub(crate) const NO_ACTIVE_NODE: &str = "no-active-node";

/// At least one address.
pub(crate) struct Nodes {
    /// Without a slash at the end.
    bases: Vec<String>,
    /// The one that answered last.
    current: AtomicUsize,
}

impl Nodes {
    /// Reads `--url`: one address, or several with commas between them.
    pub(crate) fn read(text: &str) -> Result<Self, Failure> {
        let count = text.split(',').count();
        if count > NODES_MAX {
            return Err(Failure::Usage(format!("--url names {count} nodes: {NODES_MAX} are enough to find one")));
        }
        let base = |url: &str| check_url(url).map(|_| url.trim_end_matches('/').to_owned());
        let bases = text.split(',').map(str::trim).map(base).collect::<Result<_, _>>()?;
        Ok(Self { bases, current: AtomicUsize::new(0) })
    }

    /// Is TLS spoken with any of them?
    pub(crate) fn any_https(&self) -> bool {
        self.bases.iter().any(|base| !base.starts_with("http:"))
    }

    /// All addresses.
    pub(crate) fn bases(&self) -> &[String] {
        &self.bases
    }

    /// The node that answered last; before that, the first one.
    pub(crate) fn current(&self) -> &str {
        &self.bases[self.current.load(Ordering::Relaxed)]
    }

    /// Sends a request to the current node, and then to the others in turn while the one before cannot be reached or knows of no active node.
    /// Where the request went out and the answer was lost, only if it may be repeated: the change may have been made.
    pub(crate) fn ask<T>(&self, ask: &Ask, send: impl Fn(&str) -> Result<T, Failure>) -> Result<T, Failure> {
        let (count, first) = (self.bases.len(), self.current.load(Ordering::Relaxed));
        let (mut reasons, mut any_sent, mut refusal) = (Vec::new(), false, None);
        for index in (first..first + count).map(|index| index % count) {
            match send(&self.bases[index]) {
                Err(Failure::Unreachable { url, reason, was_sent }) if count > 1 && (ask.may_repeat() || !was_sent) => {
                    any_sent |= was_sent;
                    reasons.push(format!("{url}: {reason}"));
                }
                // It is cut off from the others, or they are choosing one. Nothing was changed.
                Err(Failure::Refused(problem)) if count > 1 && problem.code.as_deref() == Some(NO_ACTIVE_NODE) => {
                    reasons.push(format!("{}: it knows of no active node", self.bases[index]));
                    refusal = Some(Failure::Refused(problem));
                }
                result => {
                    self.current.store(index, Ordering::Relaxed);
                    return result;
                }
            }
        }
        // A change whose answer was lost may have been made before, whatever the others say.
        if let Some(refusal) = refusal.filter(|_| ask.reads() || !any_sent) {
            return Err(refusal);
        }
        let url = format!("any of {count} nodes");
        Err(Failure::Unreachable { url, reason: reasons.join("; "), was_sent: any_sent })
    }
}

/// Is the address usable, and is it https?
fn check_url(url: &str) -> Result<bool, Failure> {
    let wrong = |what: &str| Failure::Usage(format!("--url {url:?} {what}; it looks like http://127.0.0.1:8080"));
    let uri: Uri = url.trim_end_matches('/').parse().map_err(|error| wrong(&format!("is not an address ({error})")))?;
    if !matches!(uri.path(), "" | "/") || uri.query().is_some() {
        return Err(wrong("has a path"));
    }
    if uri.authority().is_some_and(|authority| authority.as_str().contains('@')) {
        return Err(wrong("has a user name"));
    }
    let host = uri.host().ok_or_else(|| wrong("has no host"))?;
    match uri.scheme_str() {
        Some("https") => Ok(true),
        Some("http") if is_loopback(host) => Ok(false),
        // The token would cross the network in the clear. No node listens so.
        Some("http") => Err(wrong("would send the token in the clear: plain http is for loopback, use https and --ca")),
        _ => Err(wrong("is neither http nor https")),
    }
}

fn is_loopback(host: &str) -> bool {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    bare.eq_ignore_ascii_case("localhost") || bare.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use ureq::http::Method;

    use super::*;
    use crate::api_path::ApiPath;

    #[test]
    fn a_token_goes_in_the_clear_only_to_loopback() {
        for url in ["http://127.0.0.1:8080", "http://localhost:1/", "http://[::1]:8080", "http://127.9.9.9"] {
            assert!(!check_url(url).unwrap(), "{url}");
        }
        assert!(check_url("https://node.example:8443").unwrap());
        for url in ["http://10.0.0.1:8080", "http://localhost.example:80", "ftp://127.0.0.1", "127.0.0.1:80", "http://"]
        {
            assert_eq!(check_url(url).unwrap_err().exit_code(), 2, "{url}");
        }
    }

    #[test]
    fn an_address_is_only_an_address() {
        for url in ["http://127.0.0.1/api", "http://127.0.0.1/?x", "http://user@127.0.0.1"] {
            assert_eq!(check_url(url).unwrap_err().exit_code(), 2, "{url}");
        }
    }

    #[test]
    fn each_address_of_a_list_is_checked() {
        let nodes = Nodes::read("http://127.0.0.1:1/, https://n2:2").unwrap();
        assert_eq!((nodes.bases.join(" ").as_str(), nodes.any_https()), ("http://127.0.0.1:1 https://n2:2", true));
        let many = vec!["http://127.0.0.1:1"; NODES_MAX + 1].join(",");
        for (list, wrong) in
            [("https://n1:1,http://n2:1", "http://n2:1"), ("https://n1:1,", "\"\""), (&many, "17 nodes")]
        {
            let failure = Nodes::read(list).err().unwrap();
            assert!(failure.exit_code() == 2 && failure.to_string().contains(wrong), "{failure}");
        }
    }

    /// The nodes asked, where each fails so.
    fn asked(method: Method, was_sent: bool) -> (Vec<String>, Failure) {
        let nodes = Nodes::read("https://n1:1,https://n2:1").unwrap();
        let asked = RefCell::new(Vec::new());
        let result = nodes.ask(&Ask::new(method, ApiPath::new("twins")), |base| {
            asked.borrow_mut().push(base.to_owned());
            Err::<(), _>(Failure::Unreachable { url: base.to_owned(), reason: "gone".to_owned(), was_sent })
        });
        (asked.into_inner(), result.unwrap_err())
    }

    #[test]
    fn a_change_whose_answer_was_lost_is_not_sent_to_another_node() {
        let both = ["https://n1:1", "https://n2:1"];
        assert_eq!(asked(Method::PATCH, true).0, both[..1]);
        for (method, was_sent) in [(Method::PATCH, false), (Method::GET, true), (Method::GET, false)] {
            let (asked, failure) = asked(method, was_sent);
            assert_eq!(asked, both);
            assert_eq!(failure.to_string(), "can't reach any of 2 nodes: https://n1:1: gone; https://n2:1: gone");
            assert!(matches!(failure, Failure::Unreachable { was_sent: sent, .. } if sent == was_sent));
        }
    }
}
