//! Runs the `back_office` example against a node.

use crate::world::TestNode;

#[allow(dead_code, reason = "its `main` is for the command line")]
#[path = "../../examples/back_office.rs"]
mod back_office;

#[test]
fn the_example_sets_prices_hears_of_them_and_finds_the_late_store() {
    let world = TestNode::start();
    let arguments = [world.node.http_url().to_owned(), world.file("admin.token").display().to_string()];
    let mut out = Vec::new();
    back_office::run(&arguments, &mut out).unwrap();
    let out = String::from_utf8(out).unwrap();
    for said in ["label-3: desired has version 2\n", "heard of \"label-", "store-1: 3 late\n"] {
        assert!(out.contains(said), "{said}: {out}");
    }
}
