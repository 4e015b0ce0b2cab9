//! Parses and validates lists of node addresses.

use std::fmt;
use std::str::FromStr;

use twin_transports::connector::check_address;
pub(crate) use twin_transports::connector::is_address as is_node;

use crate::limits::{NODE_ADDRESS_BYTES_MAX, NODES_MAX};

/// The addresses of a cluster's nodes, as a comma-separated list of `host:port`. A host is a name or an IP address,
/// with IPv6 addresses in brackets.
///
/// ```
/// let nodes: twin_gateway::NodeList = "n1:8443, n2:8443, [2001:db8::3]:8443".parse()?;
/// assert_eq!(nodes.to_string(), "n1:8443,n2:8443,[2001:db8::3]:8443");
/// # Ok::<_, twin_gateway::NodeListError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeList(Vec<String>);

/// Why a string is not a valid node list.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeListError {
    /// An address in the list is invalid.
    #[error(
        "invalid node address {address:?} ({why}): use HOST:PORT, or a comma-separated list such as n1:8443,n2:8443"
    )]
    Address {
        /// The invalid address, truncated if it is long.
        address: String,
        /// The reason why the address is invalid.
        why: &'static str,
    },
    /// The list has too many nodes.
    #[error("too many nodes: {count} given, the limit is {NODES_MAX}")]
    TooMany {
        /// The number of nodes given.
        count: usize,
    },
}

impl NodeList {
    /// Parses the `node` option. A list of addresses is validated. A single address is passed to the resolver without
    /// validation, so that the outbox accepts reports even if the address turns out to be wrong.
    pub(crate) fn of_option(text: &str) -> Result<Self, NodeListError> {
        if text.contains(',') { text.parse() } else { Ok(Self(vec![text.to_owned()])) }
    }

    /// Returns the addresses, without duplicates.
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
            if let Err(why) = check_address(address) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_list_parses_names_and_addresses_and_drops_duplicates() {
        let parsed = |text: &str| text.parse::<NodeList>().map(|nodes| nodes.to_string());
        for text in ["127.0.0.1:7443", "[::1]:7443", "::1:7443", "node.example:1", "a:1,b:2"] {
            assert_eq!(parsed(text).as_deref(), Ok(text));
        }
        assert_eq!(parsed(" a:1 ,b:1,\ta:1").unwrap(), "a:1,b:1");
    }

    #[test]
    fn invalid_address_error_names_the_address_and_the_cause() {
        for (text, named, why) in [
            ("", "\"\"", "empty"),
            ("n1:1,,n2:1", "\"\"", "empty"),
            ("n1:1,", "\"\"", "empty"),
            ("n1:1,n2", "\"n2\"", "port is missing"),
            ("n1:1,:2", "\":2\"", "host is missing"),
            ("n1:0,n2:1", "\"n1:0\"", "1 to 65535"),
            ("n1:70000", "\"n1:70000\"", "1 to 65535"),
            ("n1:http", "\"n1:http\"", "1 to 65535"),
            ("2001:db8::1", "\"2001:db8::1\"", "[::1]:8443"),
            ("[::1]", "\"[::1]\"", "[::1]:8443"),
            ("https://n1:8443", "\"https://n1:8443\"", "URL"),
            ("n1:1 n2:1", "\"n1:1 n2:1\"", "whitespace"),
        ] {
            let error = text.parse::<NodeList>().unwrap_err().to_string();
            let named = format!("invalid node address {named}");
            assert!(error.starts_with(&named) && error.contains(why) && error.contains("HOST:PORT"), "{text}: {error}");
        }
    }

    #[test]
    fn node_count_and_address_length_are_limited() {
        let many = |count: usize| (0..count).map(|n| format!("n{n}:1")).collect::<Vec<_>>().join(",");
        assert!(many(NODES_MAX).parse::<NodeList>().is_ok());
        assert_eq!(many(NODES_MAX + 1).parse::<NodeList>(), Err(NodeListError::TooMany { count: NODES_MAX + 1 }));
        let long = format!("{}:1,n2:1", "ä".repeat(1_000_000)).parse::<NodeList>().unwrap_err().to_string();
        assert!(long.len() < 500 && long.contains("too long"), "{long}");
    }

    #[test]
    fn single_address_is_not_validated() {
        assert_eq!(NodeList::of_option("nowhere").unwrap().into_addresses(), ["nowhere"]);
        assert!(NodeList::of_option("nowhere,n2:1").is_err());
    }
}
