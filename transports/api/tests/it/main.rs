//! Tests that the API types deserialize the responses of later releases.

use serde_json::{from_value, json};
use twin_api::access::Token;
use twin_api::changes::{Change, ChangeState};
use twin_api::sites::Site;

#[test]
fn unknown_members_and_values_of_a_later_release_are_accepted() {
    let method = json!({"name": "reboot", "retries": 2});
    let change = json!({"id": "c", "state": "frozen", "by": "ci", "wave": 1, "twins": 0, "method": method, "new": 1});
    assert_eq!(from_value::<Change>(change).unwrap().state, "frozen");
    assert_eq!(from_value::<ChangeState>(json!("frozen")).unwrap(), ChangeState::Other);
    let token = json!({"name": "ci", "scope": "audit", "expired": false});
    assert_eq!(from_value::<Token>(token).unwrap().scope, "audit");
    let site = json!({"id": "s", "enrolment": "invited", "uplink": {"mode": "two"}, "gateways": []});
    assert_eq!(from_value::<Site>(site).unwrap().enrolment, "invited");
}
