//! The example chain, from its folder to the e-mail about a warm fridge, and on to a bad map and a move.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};

use twin_node::NodeOptions;
use twin_node_harness::BlockingNode;
use twin_testkit::blocking::{until, wait_for};
use twin_testkit::ports::free_port;
use twin_visible_skip::skipped;
use twin_wires::mailbox::Mailbox;
use twin_wires::receiver::Receiver;

use crate::fleet::Chain;
use crate::modbus::Server;
use crate::mqtt::MOSQUITTO;
use crate::store::{AGENT, Process};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/chain");

#[test]
fn all_boxes_boot_from_one_invitation_and_a_warm_fridge_sends_its_e_mail() {
    let Some(fridge) = Server::start() else { return };
    if !Path::new(MOSQUITTO).exists() || !Path::new("/usr/bin/mosquitto_pub").exists() {
        return skipped("the example chain: mosquitto or its clients are not installed");
    }
    let port = free_port().to_string();
    let _broker = Process::start(Command::new(MOSQUITTO).args(["-p", &port]).stderr(Stdio::null()));
    until("the broker", || TcpStream::connect(format!("127.0.0.1:{port}")));
    let mailbox = Mailbox::start().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let monitor = Receiver::start().unwrap();
    let sink_hosts = [mailbox.addr, monitor.addr].map(|host| host.to_string().parse().unwrap()).into();
    let chain = Chain {
        node: BlockingNode::start(NodeOptions { sink_hosts, ..NodeOptions::local(dir.path().join("data")) }),
        dir,
    };
    let bus = format!("tcp://127.0.0.1:{}", fridge.port);
    let folder = chain.dir.path().join("chain");
    fs::create_dir(&folder).unwrap();
    for file in fs::read_dir(EXAMPLE).unwrap().flatten() {
        fs::copy(file.path(), folder.join(file.file_name())).unwrap();
    }
    let edit = |name: &str, old: &str, new: &str| {
        let text = fs::read_to_string(folder.join(name)).unwrap();
        assert!(text.contains(old), "{old}");
        fs::write(folder.join(name), text.replace(old, new)).unwrap();
    };
    (5020..=5022).for_each(|port| edit("sites.csv", &format!("tcp://127.0.0.1:{port},"), &format!("{bus},")));
    let apply_with = |flags: &str| {
        let mut command = chain.twinctl(format!("config apply --yes {flags}").trim_end());
        command.env("HEARTBEAT_URL", format!("http://{}/", monitor.addr));
        command.arg(&folder).env("MAIL_URL", format!("smtp://{}", mailbox.addr)).output().unwrap()
    };
    let apply = |code| {
        let ran = apply_with("");
        assert!(
            ran.status.code() == Some(code) && !String::from_utf8_lossy(&ran.stderr).contains("warning"),
            "{ran:?}"
        );
        String::from_utf8(ran.stdout).unwrap()
    };
    let boot = |number: u32| {
        let mut agent = Command::new(AGENT);
        agent.args([
            "--invitation",
            "invite.json",
            "--serial",
            &format!("SN-{number:04}"),
            "--state-dir",
            &format!("box-{number}"),
        ]);
        agent.args(["--nodes", &chain.node.quic_addr().to_string(), "--buses", &bus, "--content-listen", ""]);
        agent.args(["--lan", "127.0.0.1:0"]);
        Process::start(
            agent
                .args(["--broker", &format!("mqtt://127.0.0.1:{port}")])
                .current_dir(chain.dir.path())
                .env("RUST_LOG", "error"),
        )
    };

    apply(0);
    chain.run("gateway invite --count 5 --out invite.json");
    let _boxes = [1, 2, 3, 13].map(boot);
    chain.until_shown("site get store-3", "via bs-");
    let mut publish = Command::new("mosquitto_pub");
    publish.args(["-h", "127.0.0.1", "-p", &port, "-t", "zigbee2mqtt/door-1", "-m", r#"{"contact": true}"#]);
    for store in 1..=3 {
        chain.until_shown(&format!("--json twin get store-{store}-fridge-1"), r#""temperature":4"#);
        // Only a live message creates the twin, and the box may not have subscribed yet.
        let door = || {
            assert!(publish.status().unwrap().success());
            let shown = chain.twinctl(&format!("--json twin get store-{store}-door-1")).output().unwrap();
            String::from_utf8(shown.stdout).unwrap()
        };
        wait_for("the door's twin", door, |shown| shown.contains(r#""kind":"door""#));
    }
    fridge.mbpoll("-t 4 -r 0 135");
    let told = || {
        let mails = mailbox.received();
        let is_told = |store: &u8| {
            mails
                .iter()
                .any(|mail| mail.to == format!("store-{store}@chain.example") && mail.text.contains("is far too warm"))
        };
        (1..=3).filter(is_told).count()
    };
    wait_for("each manager's e-mail", told, |managers| *managers == 3);

    // No box allows this bus, and only the first is asked.
    edit("boxes.toml", "{site.tags.bus}", "rtu:ttyUSB9");
    assert!(apply(1).contains("paused") && apply(1).contains("wait for its end"));
    let has_it = |store| chain.run(&format!("--json twin get bs-1@store-{store}")).contains("ttyUSB9");
    assert_eq!([1, 2, 3].map(has_it), [true, false, false]);
    edit("boxes.toml", "rtu:ttyUSB9", "{site.tags.bus}");
    assert!(apply(0).contains("cancel it"));

    edit("sites.csv", "store-2,", &format!("store-4,Nice,Europe/Paris,south,{bus},SN-0004,bs-1,,,\nstore-2,"));
    edit(
        "devices.csv",
        "store-2,fridge-1,Fish fridge,5,cold,3,fridge,,",
        "store-4,fridge-1,Fish fridge,5,cold,3,fridge,-0.4,store-2-fridge-1",
    );
    assert!(apply(0).starts_with("+ site store-4\n+ box SN-0004 as gateway store-4/bs-1\n"));
    let _fourth = boot(4);
    chain.until_shown("alarm list --site store-4", "fridge.temperature.very-high");
    chain.until_shown("--json twin get store-4-fridge-1", r#""temperature":13.1"#);
    assert!(!chain.run("twin list --site store-2").contains("fridge"));
    assert_eq!(apply(0), "the cluster matches the folder\n");

    // Once the loss of a row is confirmed, its twin is no lapse.
    edit("devices.csv", "store-1,fridge-1,Dairy fridge,,cold,3,fridge,,,\n", "");
    assert!(apply(1).contains("its box would stop polling it"));
    assert!(apply_with("--discard coverage").status.success());
    let pairs = || chain.run("coverage --all --site store-1");
    wait_for("the fridge to leave coverage", pairs, |pairs| !pairs.contains("store-1-fridge-1"));
}
