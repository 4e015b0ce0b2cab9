//! Tests the verbs that all nouns share, such as `get` and `delete`, against a real node.

use crate::live_node::LiveNode;

#[test]
fn get_shows_the_named_item_until_it_is_deleted() {
    let node = LiveNode::start();
    node.succeed("site set s");
    node.succeed("twin put t --site s");
    for name in ["a", "b"] {
        node.succeed(&format!("gateway create --site s --name {name} --out {name}.json"));
        node.succeed(&format!("token create {name} --scope read --out {name}.token"));
        node.succeed(&format!("reminder set t {name} --in 1h"));
    }
    for (noun, arguments) in [("gateway", "--site s --name b"), ("token", "b"), ("reminder", "t b")] {
        let get = format!("{noun} get {arguments}");
        assert_eq!(node.json(&get)["name"], "b", "{get}");
        node.succeed(&format!("{noun} delete {arguments}"));
        node.fail(&get, 1, "not found");
    }
    assert_eq!(node.json("node get node-1")["state"], "active");
    assert_eq!(node.json("cell show first")["leader"], "node-1");
    node.fail("node get n2", 1, "node n2 not found; see `twinctl node list`");
    node.fail("cell get berlin", 1, "cell berlin not found");
}

#[test]
fn a_guessed_verb_or_a_bare_id_registers_no_device() {
    let node = LiveNode::start();
    for words in ["list", "lamp", "add lamp", "lamp --site default", "--site default lamp"] {
        node.fail(&format!("device {words}"), 2, "`twinctl device put ID` registers");
    }
    node.fail("twin get list", 1, "404");
    node.fail("twin get lamp", 1, "404");
    assert_eq!(node.json("device set list")["id"], "list");
}

#[test]
fn store_is_accepted_for_site() {
    let node = LiveNode::start();
    node.succeed("store set s");
    node.succeed("twin put t --store s");
    assert_eq!(node.json("twin get t")["site"], "s");
}

#[test]
fn twin_has_the_bulk_commands() {
    let node = LiveNode::start();
    std::fs::write(node.operator.path("twins"), r#"{"id":"t","tags":{"a":1}}"#).unwrap();
    std::fs::write(node.operator.path("patches"), r#"{"id":"t","tags":{"b":2}}"#).unwrap();
    node.succeed("twin import twins");
    node.fail("apply patches", 2, "use `twinctl twin apply FILE`");
    node.succeed("twin apply patches");
    assert_eq!(node.json("twin export")["tags"], serde_json::json!({"a": 1, "b": 2}));
}
