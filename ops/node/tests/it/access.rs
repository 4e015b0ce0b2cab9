//! Tests the admin token, and the routes that require no token.

use std::assert_matches;
use std::os::unix::fs::PermissionsExt as _;

use twin_node::{Node, NodeError, NodeOptions};

use crate::http::{Endpoint, Request};
use crate::temp_node::TempNode;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn api_routes_refuse_a_missing_or_wrong_token() {
    let world = TempNode::start().await;
    let client = world.client();
    let good = format!("Bearer {}", client.token);
    for path in ["twins", "twins/t", "twins/t/desired/a", "sites", "nodes", "events", "twins/t/events", "nothing"] {
        let refused = client.send_bare("GET", path, &[], None);
        assert_eq!(refused.problem(401), "unauthorized", "{path}");
        assert!(refused.header("www-authenticate").unwrap().starts_with("Bearer"));
    }
    let other = if good.ends_with('A') { 'B' } else { 'A' };
    let same_length = format!("{}{other}", &good[..good.len() - 1]);
    for wrong in [
        "",
        "Bearer",
        "Bearer ",
        "Bearer x",
        &same_length,
        "Basic abc",
        &good[..good.len() - 1],
        &format!("{good}x"),
        &client.token,
    ] {
        client.send_bare("GET", "twins", &[("Authorization", wrong)], None).problem(401);
    }
    client.send_bare("PUT", "twins/t", &[("Content-Type", "application/json")], Some(b"{}")).problem(401);
    client.send_bare("GET", "twins", &[("Authorization", &good), ("Authorization", "Bearer x")], None).problem(401);
    client.send_bare("GET", "twins", &[("Authorization", &good)], None).expect(200);
    client.send_bare("GET", "twins", &[("authorization", &format!("bearer {}", client.token))], None).expect(200);
    client.get("twins/t").problem(404);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn health_metrics_and_documentation_need_no_token() {
    let world = TempNode::start().await;
    let client = world.client();
    for path in
        ["/healthz", "/readyz", "/metrics", "/openapi.json", "/docs/", "/docs/index.html", "/docs/swagger-ui.css"]
    {
        let response = client.send_bare("GET", path, &[], None).expect(200);
        assert_eq!(response.header("x-content-type-options"), Some("nosniff"), "{path}");
        assert!(!response.body.is_empty());
    }
    assert_eq!(client.send_bare("GET", "/docs", &[], None).expect(308).header("location"), Some("docs/"));
    client.send_bare("GET", "/docs/nothing", &[], None).problem(404);
    let initializer = client.send_bare("GET", "/docs/swagger-initializer.js", &[], None).expect(200);
    assert!(String::from_utf8(initializer.body).unwrap().contains(r#""openapi.json""#));
    // All URLs are relative, so the docs page works under a reverse proxy's path prefix.
    let description = client.send_bare("GET", "/docs/openapi.json", &[], None).expect(200).json();
    assert_eq!(description["servers"][0]["url"], "..");
    assert_eq!(description["paths"], client.get("/openapi.json").expect(200).json()["paths"]);
    assert_eq!(client.get("nothing").header("x-content-type-options"), Some("nosniff"));
    assert_eq!(client.send_bare("GET", "twins", &[], None).header("x-content-type-options"), Some("nosniff"));
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn node_does_not_start_if_other_users_can_read_its_token_file() {
    let dir = tempfile::tempdir().unwrap();
    let token = dir.path().join("admin.token");
    std::fs::write(&token, "0123456789012345678901234567890123456789012\n").unwrap();
    std::fs::set_permissions(&token, std::fs::Permissions::from_mode(0o644)).unwrap();
    let error = Node::start(NodeOptions::local(dir.path())).await.unwrap_err();
    assert_matches!(error, NodeError::Token(_));
    std::fs::set_permissions(&token, std::fs::Permissions::from_mode(0o600)).unwrap();
    let node = Node::start(NodeOptions::local(dir.path())).await.unwrap();
    assert_eq!(node.admin_token(), "0123456789012345678901234567890123456789012");
    node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn rest_api_uses_tls_on_non_loopback_addresses() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = NodeOptions::local(dir.path());
    options.http = ([0, 0, 0, 0], 0).into();
    let node = Node::start(options).await.unwrap();
    assert!(node.http_url().starts_with("https://0.0.0.0:"), "{}", node.http_url());
    assert_eq!(std::fs::read_to_string(dir.path().join("ca.pem")).unwrap(), node.ca_pem());
    let stream = Endpoint::new(node.http_url(), &node.ca_pem()).unwrap().handshake("localhost").unwrap();
    assert_eq!(Request::api("GET", "nodes", node.admin_token()).open(stream).unwrap().status, 200);
    node.shutdown().await;
}
