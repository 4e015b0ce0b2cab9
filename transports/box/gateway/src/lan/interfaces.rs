//! Finds the box's LAN among its network interfaces, on Linux.
//!
//! The interfaces are read from `/proc` and `/sys`, because `getifaddrs` needs a netlink socket, which the agent's
//! systemd unit forbids.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::Path;

use crate::limits::{LAN_PORT, LAN_PREFIX_BITS_MAX};

/// Name prefixes of modems, tunnels, and the bridges of containers and virtual machines.
const NOT_LAN_NAMES: [&str; 17] = [
    "ww", "ppp", "rmnet", "usb", "modem", "lte", "tun", "tap", "wg", "zt", "docker", "podman", "cni", "virbr", "lxcbr",
    "lxdbr", "balena",
];
/// Drivers of USB modems and tethered phones, many of which look like Ethernet with a private subnet.
const MODEM_DRIVERS: [&str; 7] =
    ["qmi_wwan", "cdc_mbim", "cdc_ether", "cdc_ncm", "huawei_cdc_ncm", "rndis_host", "ipheth"];

/// An IPv4 subnet that the box is attached to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Subnet {
    interface: String,
    /// The box's own address.
    pub(super) address: Ipv4Addr,
    mask: u32,
    has_default_route: bool,
    /// Whether the interface is Ethernet or Wi-Fi with a link, and not a modem, a tunnel or a container bridge.
    is_lan_interface: bool,
}

impl Subnet {
    /// Whether the address is in this subnet.
    pub(super) fn contains(&self, address: IpAddr) -> bool {
        matches!(address, IpAddr::V4(address) if (address.to_bits() ^ self.address.to_bits()) & self.mask == 0)
    }

    /// Whether `self` and `other` have the same address and mask.
    pub(super) fn is_same_network(&self, other: &Self) -> bool {
        self.address == other.address && self.mask == other.mask
    }

    fn is_private_lan(&self) -> bool {
        let first = Ipv4Addr::from_bits(self.address.to_bits() & self.mask);
        let last = Ipv4Addr::from_bits(self.address.to_bits() | !self.mask);
        self.is_lan_interface
            && first.is_private()
            && last.is_private()
            && self.mask.count_ones() <= LAN_PREFIX_BITS_MAX
    }
}

/// Finds the box's LAN, or the subnet of the named interface. The error is a message for operators.
pub(super) fn find_lan(interface: Option<&str>) -> Result<Subnet, String> {
    let routes = fs::read_to_string("/proc/net/route")
        .map_err(|error| format!("cannot list the network interfaces: {error}"))?;
    choose(&subnets(&routes), interface).cloned()
}

/// Chooses the named interface's subnet, or else the only private LAN. Among several LANs, chooses the one without a
/// default route, if it is unique: a modem can look like a LAN, but it provides a default route.
fn choose<'a>(subnets: &'a [Subnet], interface: Option<&str>) -> Result<&'a Subnet, String> {
    if let Some(name) = interface {
        let named = subnets.iter().find(|subnet| subnet.interface == name && !subnet.address.is_link_local());
        return named.ok_or_else(|| format!("the interface {name} is missing, or has no IPv4 subnet"));
    }

    let lans: Vec<&Subnet> = subnets.iter().filter(|subnet| subnet.is_private_lan()).collect();
    let without_route: Vec<&Subnet> = lans.iter().copied().filter(|subnet| !subnet.has_default_route).collect();
    if let ([only], _) | (_, [only]) = (&lans[..], &without_route[..]) {
        return Ok(only);
    }

    let found: Vec<String> = subnets.iter().map(|subnet| format!("{} {}", subnet.interface, subnet.address)).collect();
    let problem = if lans.is_empty() { "no private LAN" } else { "several private LANs" };
    Err(format!("{problem} found among [{}] (`--lan interface:NAME` selects one)", found.join(", ")))
}

/// Parses `routes`, in the format of `/proc/net/route`, and returns the directly connected subnets (routes without a
/// next hop).
fn subnets(routes: &str) -> Vec<Subnet> {
    let routes: Vec<Route<'_>> = routes.lines().filter_map(Route::parse).collect();
    let mut subnets: Vec<Subnet> = Vec::new();
    for route in routes.iter().filter(|route| route.router == 0 && route.mask != 0 && route.mask != u32::MAX) {
        let Some(address) = source_address(Ipv4Addr::from_bits(route.network | 1)) else { continue };
        let subnet = Subnet {
            interface: route.interface.to_owned(),
            address,
            mask: route.mask,
            has_default_route: routes.iter().any(|other| other.interface == route.interface && other.mask == 0),
            is_lan_interface: is_lan_interface(route.interface, &Path::new("/sys/class/net").join(route.interface)),
        };

        // If Ethernet and Wi-Fi are on the same subnet, keep the first route: the kernel lists the route with the lower
        // metric first, and uses that route.
        if subnet.contains(Ipv4Addr::from_bits(route.network).into())
            && subnets.iter().all(|known| known.address != address)
        {
            subnets.push(subnet);
        }
    }
    subnets
}

struct Route<'a> {
    interface: &'a str,
    network: u32,
    router: u32,
    mask: u32,
}

impl<'a> Route<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let fields: Vec<&str> = line.split_whitespace().collect();
        // The kernel prints each network-byte-order address as if it were a native-endian integer.
        let address = |at: usize| u32::from_str_radix(fields.get(at)?, 16).ok().map(u32::from_be);
        Some(Self { interface: fields.first()?, network: address(1)?, router: address(2)?, mask: address(7)? })
    }
}

/// The box's address on the route to `peer`. Connecting a UDP socket selects the route, and sends nothing.
fn source_address(peer: Ipv4Addr) -> Option<Ipv4Addr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect((peer, LAN_PORT)).ok()?;
    match socket.local_addr().ok()?.ip() {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

/// Returns whether an interface is a LAN interface, judging by its name and its sysfs directory, which a container may
/// lack.
fn is_lan_interface(name: &str, sysfs: &Path) -> bool {
    const ARPHRD_ETHER: &str = "1";
    let has_line = |file: &str, line: &str| {
        fs::read_to_string(sysfs.join(file)).ok().map(|text| text.lines().any(|found| found == line))
    };

    // Docker names a network's bridge `br-` plus the network's id. The prefix alone does not identify a Docker bridge,
    // since OpenWrt calls its LAN `br-lan`.
    let is_docker_bridge =
        name.strip_prefix("br-").is_some_and(|id| id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit()));
    let driver = fs::read_link(sysfs.join("device/driver")).unwrap_or_default();
    let is_modem =
        has_line("uevent", "DEVTYPE=wwan") == Some(true) || MODEM_DRIVERS.iter().any(|modem| driver.ends_with(modem));
    let is_ethernet_with_link = has_line("type", ARPHRD_ETHER) != Some(false) && has_line("carrier", "0") != Some(true);
    is_ethernet_with_link
        && !is_modem
        && !is_docker_bridge
        && !NOT_LAN_NAMES.iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `NAME ADDRESS/BITS`, followed by ` default` if the interface has a default route.
    fn subnet(text: &str) -> Subnet {
        let words: Vec<&str> = text.split([' ', '/']).collect();
        Subnet {
            interface: words[0].to_owned(),
            address: words[1].parse().unwrap(),
            mask: u32::MAX << (32 - words[2].parse::<u32>().unwrap()),
            has_default_route: words.len() > 3,
            is_lan_interface: is_lan_interface(words[0], Path::new("/nonexistent")),
        }
    }

    fn chosen(subnets: &[&str], interface: Option<&str>) -> String {
        let subnets: Vec<Subnet> = subnets.iter().map(|text| subnet(text)).collect();
        choose(&subnets, interface).map_or_else(|reason| reason, |subnet| subnet.interface.clone())
    }

    #[test]
    fn the_lan_is_chosen_beside_a_modem_a_tunnel_or_containers() {
        for (lan, other) in [
            ("eth0 192.168.7.11/24", "wwan0 10.64.3.9/24 default"),
            ("eth0 192.168.7.11/24 default", "wwan0 10.64.3.9/24"),
            ("eth0 192.168.7.11/24", "eth1 192.168.8.100/24 default"),
            ("eth0 10.1.7.11/8 default", "eth1 100.64.3.9/24"),
            ("eth0 172.16.7.11/16 default", "eth1 10.64.3.9/30"),
            ("eth0 192.168.7.11/24 default", "docker0 172.17.0.1/16"),
            ("eth0 192.168.7.11/24 default", "br-0123456789ab 172.18.0.1/16"),
            ("eth0 192.168.7.11/24 default", "wg0 10.8.0.2/24"),
        ] {
            assert_eq!([chosen(&[lan, other], None), chosen(&[other, lan], None)], ["eth0"; 2], "beside {other}");
        }
        assert_eq!(chosen(&["br-lan 192.168.1.1/24"], None), "br-lan");
    }

    #[test]
    fn without_exactly_one_private_lan_none_is_chosen_unless_it_is_named() {
        for only in ["wwan0 10.64.3.9/24 default", "eth0 203.0.113.5/24", "eth0 169.254.3.4/16", "eth0 192.168.7.11/8"]
        {
            assert!(chosen(&[only], None).starts_with("no private LAN found"), "{only}");
        }

        let two = ["eth0 192.168.7.11/24", "eth1 10.0.0.5/24"];
        assert_eq!(
            chosen(&two, None),
            "several private LANs found among [eth0 192.168.7.11, eth1 10.0.0.5] (`--lan interface:NAME` selects one)"
        );
        assert_eq!(chosen(&two, Some("eth1")), "eth1");
        assert_eq!(chosen(&two, Some("eth2")), "the interface eth2 is missing, or has no IPv4 subnet");
    }

    #[test]
    fn sysfs_reveals_modems_tunnels_and_unplugged_ports_with_ordinary_names() {
        let is_lan = |file: &str, text: &str, driver: &str| {
            let sysfs = tempfile::tempdir().unwrap();
            fs::write(sysfs.path().join(file), text).unwrap();
            fs::create_dir(sysfs.path().join("device")).unwrap();
            std::os::unix::fs::symlink(format!("../../bus/usb/drivers/{driver}"), sysfs.path().join("device/driver"))
                .unwrap();
            is_lan_interface("eth1", sysfs.path())
        };
        assert!(is_lan("type", "1\n", "r8152") && is_lan("uevent", "DEVTYPE=wlan\nINTERFACE=eth1\n", "brcmfmac"));
        assert!(!is_lan("type", "1\n", "cdc_ether"));
        assert!(!is_lan("uevent", "DEVTYPE=wwan\nINTERFACE=eth1\n", "other"));
        assert!(!is_lan("type", "65534\n", "other"));
        assert!(!is_lan("carrier", "0\n", "r8152"));
    }
}
