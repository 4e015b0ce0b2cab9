//! `twinctl messages` and `twinctl coverage`.

use crate::live_node::LiveNode;

#[test]
fn coverage_is_on_from_the_start_and_doctor_asks_for_recipients_once_an_alarm_can_open() {
    let node = LiveNode::start();
    for command in ["coverage", "coverage enable --dry-run", "coverage enable"] {
        assert!(node.succeed(command).starts_with("coverage is on"), "{command}");
    }

    let asks = || node.run("doctor").stdout.contains("no policy tells anybody of alarms");
    node.succeed(r#"rule put fan {"when":"properties.reported.temperature>8","desired":{"fan":true}}"#);
    assert!(!asks());
    node.succeed(r#"template put fridge {"properties":{"temperature":{"max":8,"watch":true}}}"#);
    assert!(asks());
}

#[test]
fn messages_names_the_template_of_a_twin() {
    let node = LiveNode::start();
    node.succeed("twin put fridge");
    assert!(node.succeed("messages twin fridge").starts_with("no template"));
    node.fail(r#"template put fridge {"messages":{"reported":{"t":"temp"}}}"#, 1, "not a JSON pointer");
    node.succeed(r#"template put fridge {"messages":{"reported":{"t":"/temp"}}}"#);
    assert_eq!(node.succeed("messages twin fridge"), "template fridge reads the messages of fridge; unreadable: 0\n");
    assert!(node.succeed("messages template fridge").starts_with("no message"));
}
