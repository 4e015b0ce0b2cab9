//! Tests agents on real networks: zero-configuration uplink sharing, address changes, and an HTTP proxy.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use twin_testkit::blocking::{until, wait_for};
use twin_testkit::ports::free_port;
use twin_transports::codec::encode;
use twin_transports::frames::uplink::NeighbourAsked;
use twin_visible_skip::skipped;

use crate::namespaces::{Network, StoreBox, own_network};
use crate::store::{Process, TIMEOUT};

/// Adds and starts three boxes that reach the node by their modems.
fn three_boxes(network: &Network) -> [StoreBox; 3] {
    [1, 2, 3].map(|number| {
        let mut added = network.add_box(number);
        added.ip(&format!("route add default via 10.64.{number}.1"));
        network.start_agent(&mut added);
        added
    })
}

/// Waits until one of the running boxes is the proxy for all the others, and returns its index.
#[track_caller]
fn until_shared(network: &Network, boxes: &mut [StoreBox], what: &str) -> usize {
    let begun = Instant::now();
    let running: Vec<usize> = (0..boxes.len()).filter(|index| boxes[*index].agent.is_some()).collect();
    let mut proxy = None;
    network.report_until(boxes, what, |links| {
        let relays_all = |proxy: &usize| {
            let via = format!("via bs-{}", proxy + 1);
            running.iter().all(|other| {
                if other == proxy { ["direct", "tcp"].contains(&links[*proxy]) } else { links[*other] == via }
            })
        };
        proxy = running.iter().copied().find(relays_all);
        proxy.is_some()
    });
    println!("{what}: shared after {:.1?}", begun.elapsed());
    proxy.unwrap()
}

/// Sends a neighbour request from the router to `address`, and returns whether the listener responds.
fn answers(address: &str) -> bool {
    let mut request = twin_gateway::Bytes::new().into();
    encode(&NeighbourAsked::default().into(), 1024, &mut request).unwrap();
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(&request).and_then(|()| stream.read_exact(&mut [0])).is_ok()
}

#[test]
fn boxes_of_one_image_share_an_uplink_after_the_proxys_death_and_with_new_addresses() {
    let Some(network) = own_network() else { return };
    network.chain.run("site put s1 --uplink one");
    let mut boxes = three_boxes(&network);
    let proxy = until_shared(&network, &mut boxes, "the start");

    boxes[proxy].agent = None;
    until_shared(&network, &mut boxes, "the proxy's death");
    assert!(!network.chain.run("site get s1").contains("wanted"), "the dead proxy's session does not count");
    network.start_agent(&mut boxes[proxy]);
    until_shared(&network, &mut boxes, "the proxy's return");

    // Rotate the LAN addresses: each old address now belongs to another box, which breaks the sessions between the
    // boxes.
    for store_box in &boxes {
        store_box
            .ip(&format!("address flush dev lan0; address add 192.168.7.1{}/24 dev lan0", store_box.number % 3 + 1));
    }
    let begun = Instant::now();
    for store_box in &mut boxes {
        store_box.report();
        let listener = format!("192.168.7.1{}:8445", store_box.number % 3 + 1);
        wait_for("the new listener", || store_box.listeners(), |listeners| *listeners == [&*listener]);
    }
    network.assert_all_reports_arrived_once(&boxes);
    println!("new addresses: reports arrive after {:.1?}", begun.elapsed());
    until_shared(&network, &mut boxes, "new addresses");
    network.assert_all_reports_arrived_once(&boxes);
}

#[test]
fn a_box_listens_only_while_its_site_shares_only_on_its_lan_and_only_for_that_subnet() {
    let Some(network) = own_network() else { return };
    let mut boxes = three_boxes(&network);
    network.report_until(&mut boxes, "three connections", |links| links == ["direct"; 3]);
    network.assert_all_reports_arrived_once(&boxes);
    assert!(boxes.iter().all(|store_box| store_box.listeners().is_empty()));

    network.chain.run("site put s1 --uplink one");
    until_shared(&network, &mut boxes, "enabling the shared uplink");
    assert_eq!(
        wait_for("a listener", || boxes[0].listeners(), |listeners| !listeners.is_empty()),
        ["192.168.7.11:8445"]
    );
    assert!(answers("192.168.7.11:8445"));
    boxes[0].ip("route add 192.168.9.0/24 via 192.168.7.1");
    network.ip("route add 192.168.7.11 dev switch src 192.168.9.1");
    assert!(!answers("192.168.7.11:8445"), "from another subnet");
    network.ip("route delete 192.168.7.11");

    // The switch fails.
    network.ip("link set port1 nomaster; link set port2 nomaster; link set port3 nomaster");
    network.chain.until_shown("site get s1", "one uplink wanted, but 3 gateways are connected directly");
    network.chain.until_shown("site get s1", "cannot reach the proxy bs-");
    network.chain.until_shown("doctor", "uplink-not-shared in 1 site(s), such as s1");
    assert!(!network.chain.run("alarm list").contains("s1"));

    network.chain.run("site put s1 --uplink each");
    until("closed ports", || boxes.iter().all(|store_box| store_box.listeners().is_empty()).then_some(()));
    network.chain.until_shown("site get s1", "no problems");
    network.assert_all_reports_arrived_once(&boxes);
}

/// Drops packets from the node to the box and sends a report, so that the node applies the report but its ack is lost.
fn lose_an_ack(network: &Network, store_box: &mut StoreBox) {
    let route = format!("blackhole 192.168.7.1{}", store_box.number);
    until("a report without an ack", || {
        network.assert_reports_arrived_once(store_box);
        network.ip(&format!("route add {route}"));
        store_box.report();

        // If an earlier transport-level ack is lost too, the transport sends no new data and the report does not
        // arrive. Retry in that case.
        let retry_at = Instant::now() + Duration::from_secs(1);
        while Instant::now() < retry_at {
            if network.reported(store_box)["n"] == store_box.reports {
                return Some(());
            }
        }
        network.ip(&format!("route delete {route}"));
        None
    });
}

#[test]
fn reports_take_effect_once_when_a_box_changes_from_its_line_to_its_modem() {
    let Some(network) = own_network() else { return };
    let mut boxes = [1, 2].map(|number| network.add_box(number));
    boxes[1].ip("rule add ipproto udp blackhole");
    for store_box in &mut boxes {
        store_box.ip("route add default via 192.168.7.1");
        network.start_agent(store_box);
    }
    network.report_until(&mut boxes, "both transports", |links| links == ["direct", "tcp"]);

    for store_box in &mut boxes {
        // The node applies a report whose ack is lost, and then the line fails altogether.
        let number = store_box.number;
        lose_an_ack(&network, store_box);
        network.ip(&format!("link set port{number} nomaster"));
        store_box.report();

        store_box.ip(&format!("address flush dev lan0; route add default via 10.64.{number}.1"));
        let begun = Instant::now();
        store_box.report();
        network.assert_reports_arrived_once(store_box);
        println!("{}: reports arrive by the modem after {:.1?}", store_box.name, begun.elapsed());
    }
}

#[test]
fn boxes_without_a_route_enrol_and_share_an_uplink_through_an_http_proxy() {
    if Command::new("tinyproxy").arg("-v").output().is_err() {
        return skipped("gateways behind an HTTP proxy: tinyproxy is not installed");
    }
    let Some(network) = own_network() else { return };
    let Network { chain } = &network;
    let port = free_port();
    let write = |name: &str, text: &str| std::fs::write(chain.dir.path().join(name), text).unwrap();
    write(
        "proxy.conf",
        &format!(
            "Listen 192.168.7.1\nPort {port}\nBasicAuth store right-secret\nLogFile \"proxy.log\"\nLogLevel Connect\n"
        ),
    );
    let mut proxy = Command::new("tinyproxy");
    let _proxy =
        Process::start(proxy.args(["-d", "-c", "proxy.conf"]).current_dir(chain.dir.path()).stderr(Stdio::null()));
    until("the proxy", || TcpStream::connect(("192.168.7.1", port)));
    write("sites.csv", "site,uplink,serial,gateway\ns1,one,SN-1,bs-1\ns1,,SN-2,bs-2\n");
    chain.run("config apply . --yes");
    chain.run("gateway invite --count 2 --out invite.json");

    let node = chain.node.quic_addr().to_string();
    let flags = |number, node: &str, password| {
        format!(
            "--nodes {node} --invitation ../invite.json --serial SN-{number} --http-proxy http://store:{password}@192.168.7.1:{port}"
        )
    };
    let assert_refused = |store_box: &mut StoreBox, node: &str| {
        store_box.start(&flags(store_box.number, node, "wrong-secret"));
        let refusal =
            format!("{node} through the HTTP proxy 192.168.7.1:{port} failed: the proxy refused with status 40");
        let log = wait_for("the refusal", || store_box.log(), |log| log.contains(&refusal));
        assert!(!log.contains("wrong-secret"), "{log}");
    };
    let mut boxes = [1, 2].map(|number| network.add_box(number));
    // The proxy resolves names, so the box needs no DNS.
    assert_refused(&mut boxes[0], "node.invalid:8443");

    for store_box in &mut boxes {
        store_box.ip("link set wan0 down");
        store_box.start(&flags(store_box.number, &node, "right-secret"));
        store_box.until_ready();
    }
    until_shared(&network, &mut boxes, "the start");
    network.assert_all_reports_arrived_once(&boxes);

    // The agent does not fall back to a direct route when the HTTP proxy refuses it.
    boxes[1].agent = None;
    boxes[0].ip("route add default via 192.168.7.1");
    assert_refused(&mut boxes[0], &node);
}
