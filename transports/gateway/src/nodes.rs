//! The nodes that a gateway may talk to, as people write them.

use std::fmt;
use std::net::{Ipv6Addr, SocketAddr};
use std::str::FromStr;

use crate::limits::{NODE_ADDRESS_BYTES_MAX, NODES_MAX};

/// Addresses of the nodes of one cluster: `host:port`, separated by commas. Hosts are names or addresses; one of IPv6 stands in brackets.
///
/// ```
/// let nodes: twin_gateway::NodeList = "n1:8443, n2:8443, [2001:db8::3]:8443".parse()?;
/// assert_eq!(nodes.to_string(), "n1:8443,n2:8443,[2001:db8::3]:8443");
/// # Ok::<_, twin_gateway::NodeListError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeList(Vec<String>);

/// Why a text is no list of nodes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeListError {
    /// An address in the list is invalid.
    #[error(
        "{address:?} is not the address of a node, {why}: give HOST:PORT, or several with commas between them, such as n1:8443,n2:8443"
    )]
    Address {
        /// The invalid address, truncated if it is long.
        address: String,
        /// The reason why the address is invalid.
        why: &'static str,
    },
    /// The list has too many nodes.
    #[error("{count} nodes are more than a gateway asks: name {NODES_MAX} of them")]
    TooMany {
        /// How many there are.
        count: usize,
    },
}

impl NodeList {
    /// Parses the value of the node option. A list is validated. A single address is not, and is looked up as it is: the outbox accepts
    /// reports even if the node's address turns out to be wrong.
    pub(crate) fn of_option(text: &str) -> Result<Self, NodeListError> {
        if text.contains(',') { text.parse() } else { Ok(Self(vec![text.to_owned()])) }
    }

    /// The addresses, each once.
    pub(crate) fn into_addresses(self) -> Vec<String> {
        self.0
    }
}

impl FromStr for NodeList {
    type Err = NodeListError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut nodes: Vec<String> = Vec::new();
        let mut count = 0;
        for address in text.split(',').map(str::trim) {
            count += 1;
            if count > NODES_MAX {
                return Err(NodeListError::TooMany { count: text.split(',').count() });
            }
            if let Err(why) = check(address) {
                let address = address.chars().take(NODE_ADDRESS_BYTES_MAX / 4).collect();
                return Err(NodeListError::Address { address, why });
            }
            if !nodes.iter().any(|known| known == address) {
                nodes.push(address.to_owned());
            }
        }
        Ok(Self(nodes))
    }
}

impl fmt::Display for NodeList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

/// Is the text the address of a single node?
pub(crate) fn is_node(address: &str) -> bool {
    !address.contains(',') && check(address).is_ok()
}

fn check(address: &str) -> Result<(), &'static str> {
    if address.is_empty() {
        return Err("as nothing stands there");
    }
    if address.len() > NODE_ADDRESS_BYTES_MAX {
        return Err("as it is too long");
    }
    if address.contains('/') {
        return Err("but looks like a URL or a path");
    }
    if address.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err("as it has a blank in it");
    }
    let port = if let Ok(address) = address.parse::<SocketAddr>() {
        Some(address.port())
    } else {
        let (host, port) = address.rsplit_once(':').ok_or("as it has no port")?;
        if host.is_empty() {
            return Err("as it has no host");
        }
        // Without brackets it is clear as well what the last colon is for, if an address stands before it.
        if host.contains([':', '[', ']']) && host.parse::<Ipv6Addr>().is_err() {
            return Err("as one of IPv6 is written [::1]:8443");
        }
        port.parse().ok()
    };
    port.filter(|port| *port > 0).map(drop).ok_or("as a port is a number from 1 to 65535")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_addresses_make_a_list_in_which_each_stands_once() {
        let parsed = |text: &str| text.parse::<NodeList>().map(|nodes| nodes.to_string());
        for text in ["127.0.0.1:7443", "[::1]:7443", "::1:7443", "node.example:1", "a:1,b:2"] {
            assert_eq!(parsed(text).as_deref(), Ok(text));
        }
        assert_eq!(parsed(" a:1 ,b:1,\ta:1").unwrap(), "a:1,b:1");
    }

    #[test]
    fn what_is_no_address_is_named_with_what_is_wrong() {
        for (text, named, why) in [
            ("", "\"\"", "nothing"),
            ("n1:1,,n2:1", "\"\"", "nothing"),
            ("n1:1,", "\"\"", "nothing"),
            ("n1:1,n2", "\"n2\"", "no port"),
            ("n1:1,:2", "\":2\"", "no host"),
            ("n1:0,n2:1", "\"n1:0\"", "1 to 65535"),
            ("n1:70000", "\"n1:70000\"", "1 to 65535"),
            ("n1:http", "\"n1:http\"", "1 to 65535"),
            ("2001:db8::1", "\"2001:db8::1\"", "[::1]:8443"),
            ("[::1]", "\"[::1]\"", "[::1]:8443"),
            ("https://n1:8443", "\"https://n1:8443\"", "URL"),
            ("n1:1 n2:1", "\"n1:1 n2:1\"", "blank"),
        ] {
            let error = text.parse::<NodeList>().unwrap_err().to_string();
            assert!(error.starts_with(named) && error.contains(why) && error.contains("HOST:PORT"), "{text}: {error}");
        }
    }

    #[test]
    fn a_list_has_bounds() {
        let many = |count: usize| (0..count).map(|n| format!("n{n}:1")).collect::<Vec<_>>().join(",");
        assert!(many(NODES_MAX).parse::<NodeList>().is_ok());
        assert_eq!(many(NODES_MAX + 1).parse::<NodeList>(), Err(NodeListError::TooMany { count: NODES_MAX + 1 }));
        let long = format!("{}:1,n2:1", "ä".repeat(1_000_000)).parse::<NodeList>().unwrap_err().to_string();
        assert!(long.len() < 500 && long.contains("too long"), "{long}");
    }

    #[test]
    fn one_address_by_itself_is_taken_as_it_is() {
        assert_eq!(NodeList::of_option("nowhere").unwrap().into_addresses(), ["nowhere"]);
        assert!(NodeList::of_option("nowhere,n2:1").is_err());
    }
}
