//! Upgrades a 0.3.0 cluster, configured from that release's example folder, to a release that supports limits.

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use twin_testkit::blocking::wait_for;
use twin_wires::mailbox::Mailbox;

use super::three::{Three, answer, twinctl};
use crate::process::{program, released_programs};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../twinctl/tests/chain-0.3.0");
/// How long the test waits before asserting that nobody was paged: three coverage audit periods. With limits enabled,
/// the alarm would open after two periods.
const SILENCE: Duration = Duration::from_secs(30);

#[test]
fn released_example_chain_upgrades_node_by_node_and_pages_nobody_until_limits_are_enabled() {
    let Some(released) = released_programs("645a0f67") else { return };
    let mailbox = Mailbox::start().unwrap();
    let host = mailbox.addr.to_string();
    let options = ["--sink-hosts", &host];
    let mut three = Three::start_program(&released.join("twind"), None, &options);

    let folder = three.folder.path().join("chain");
    std::fs::create_dir(&folder).unwrap();
    for file in std::fs::read_dir(FOLDER).unwrap().flatten() {
        let text = std::fs::read_to_string(file.path()).unwrap().replace("127.0.0.1:2525", &host);
        std::fs::write(folder.join(file.file_name()), text).unwrap();
    }
    let run = |three: &Three, words: &[&str]| twinctl(three.folder.path(), three.any(), words);
    let apply = |three: &Three, folder: &Path| run(three, &["config", "apply", folder.to_str().unwrap(), "--yes"]);
    let is_unchanged = |shown: &String| shown.contains("matches the folder") || shown.contains("no changes to apply");
    let matches = |three: &Three| wait_for("the folder", || apply(three, &folder), is_unchanged);
    matches(&three);

    // The rules trust the twin's `limit` tag. Only the coverage audit detects that a limit of 80 is outside the allowed
    // range.
    let probe = json!({"messages": {"twin": "{/id}", "reported": {"temperature": "/t"}}});
    answer(three.any(), "PUT", "templates/probe", Some(probe));
    answer(three.any(), "PATCH", "twins/store-1-fridge-1", Some(json!({"tags": {"limit": 80}})));
    answer(three.any(), "POST", "templates/probe/messages", Some(json!({"id": "store-1-fridge-1", "t": 20})));

    let put_watch = |three: &Three| {
        let template = json!({"id": "oven-*", "properties": {"heat": {"max": 200, "watch": true}}});
        answer(three.any(), "PUT", "templates/oven", Some(template))
    };
    let token = three.token.clone();
    for at in 0..3 {
        assert!(put_watch(&three).0 >= 400);
        three.members[at].stop();
        program().clone_into(&mut three.members[at].program);
        three.members[at].start_again_with(&token, &options);
        three.wait_until_healthy();
        matches(&three);
    }
    assert!(put_watch(&three).1["detail"].to_string().contains("twinctl coverage enable"));

    std::thread::sleep(SILENCE);
    assert!(run(&three, &["coverage"]).contains("tags.limit is 80, which is outside its limitRange"));
    assert_eq!(answer(three.any(), "GET", "alarms", None).1["items"], json!([]));
    assert!(mailbox.received().is_empty());

    let preview = run(&three, &["coverage", "enable"]);
    assert!(preview.contains("1 site would get the major alarm unwatched-unreadable for 1 twin"), "{preview}");
    let mails = wait_for("the e-mail", || mailbox.received(), |mails| !mails.is_empty());
    assert_eq!(mails[0].to, "store-1@chain.example");
    assert_eq!(put_watch(&three).0, 201);
    matches(&three);
}
