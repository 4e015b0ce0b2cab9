//! End-to-end test of the example chain: applies its folder, awaits the e-mail about a warm fridge, and then tests an
//! invalid Modbus map and moving a device.

use std::process::Command;

use twin_testkit::blocking::wait_for;

use crate::example_chain::ExampleChain;

#[test]
fn all_boxes_boot_from_one_invitation_and_a_warm_fridge_sends_its_e_mail() {
    let Some(example) = ExampleChain::start(&["3"]) else { return };
    let ExampleChain { chain, controllers: fridge, mailbox, bus, broker_port: port, .. } = &example;
    let edit = |name: &str, old: &str, new: &str| example.edit(name, old, new);
    let boot = |number| example.boot(number);
    let apply = |code| {
        let ran = example.apply("");
        assert!(
            ran.status.code() == Some(code) && !String::from_utf8_lossy(&ran.stderr).contains("warning"),
            "{ran:?}"
        );
        String::from_utf8(ran.stdout).unwrap()
    };

    apply(0);
    chain.run("gateway invite --count 5 --out invite.json");
    let _boxes = [1, 2, 3, 13].map(boot);
    chain.until_shown("site get store-3", "via bs-");
    let mut publish = Command::new("mosquitto_pub");
    publish.args(["-h", "127.0.0.1", "-p", port, "-t", "zigbee2mqtt/door-1", "-m", r#"{"contact": true}"#]);
    for store in 1..=3 {
        chain.until_shown(&format!("--json twin get store-{store}-fridge-1"), r#""temperature":4"#);
        // Publish repeatedly: only a live message creates the twin, and the box may not have subscribed yet.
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

    // No box allows this bus, so the rollout stops at the first box.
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

    // After a device's row is removed and the removal is confirmed, the device's twin does not count as a lapse.
    edit("devices.csv", "store-1,fridge-1,Dairy fridge,,cold,3,fridge,,,\n", "");
    let refused = example.apply("");
    assert!(
        !refused.status.success() && format!("{refused:?}").contains("its box would stop polling it"),
        "{refused:?}"
    );
    assert!(example.apply("--discard coverage").status.success());
    let pairs = || chain.run("coverage --all --site store-1");
    wait_for("the fridge to leave coverage", pairs, |pairs| !pairs.contains("store-1-fridge-1"));
}
