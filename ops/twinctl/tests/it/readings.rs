//! `twinctl messages` and `twinctl coverage`.

use crate::live_node::LiveNode;

#[test]
fn doctor_suggests_coverage_until_it_is_enabled() {
    let node = LiveNode::start();
    let is_suggested = || node.run("doctor").stdout.contains("twinctl coverage enable");
    assert!(!is_suggested());
    node.succeed(r#"rule put fan {"when":"properties.reported.temperature>8","desired":{"fan":true}}"#);
    assert!(is_suggested() && node.succeed("coverage").starts_with("coverage is off"));
    assert!(node.succeed("coverage enable").starts_with("coverage is on"));
    assert!(!is_suggested());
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
