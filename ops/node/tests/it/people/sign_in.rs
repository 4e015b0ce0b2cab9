//! Edge cases of sign-in: ID tokens that lack claims, withdrawn trust, two tabs, and lost links.

use std::io::Write as _;
use std::net::SocketAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};
use twin_node_harness::http::{Listener, response_text};
use twin_wires::mailbox::Mailbox;

use super::{code_for, person, post_without_token, set_up};
use crate::automation::allowing;
use crate::http::Client;
use crate::polling::until;
use crate::temp_node::TempNode;

const ANNA: &str = "anna@chain.example";

/// The value of a parameter in a URL or a form.
fn parameter<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.split(['?', '&', '#']).find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

/// Starts a mock OpenID provider. Its authorization code encodes both the ID token's payload and the UserInfo response,
/// so that a test can make the two disagree.
fn start_provider() -> SocketAddr {
    let key = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap();
    Listener::serve(move |request, mut stream| {
        let issuer = format!("http://{}", stream.local_addr()?);
        let body = match request.line.as_str() {
            "GET /keys" => json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(key.public_key())}]}),
            "POST /token" => {
                let code = parameter(str::from_utf8(&request.body).unwrap(), "code").unwrap();
                let (payload, user_info) = code.split_once('.').unwrap();
                let signed = format!("{}.{payload}", BASE64.encode(r#"{"alg": "EdDSA"}"#));
                json!({"id_token": format!("{signed}.{}", BASE64.encode(key.sign(signed.as_bytes()))), "access_token": user_info})
            }
            "GET /info" => serde_json::from_slice(
                &BASE64.decode(&request.header("authorization").unwrap()["Bearer ".len()..]).unwrap(),
            )?,
            _ => json!({
                "issuer": issuer, "authorization_endpoint": issuer, "token_endpoint": format!("{issuer}/token"),
                "jwks_uri": format!("{issuer}/keys"), "userinfo_endpoint": format!("{issuer}/info"),
            }),
        };
        stream.write_all(response_text("200 OK", "", Some(&body.to_string())).as_bytes())
    })
}

/// A node with the test's OpenID provider, and a role for Anna's address.
struct Office {
    world: TempNode,
    issuer: String,
}

impl Office {
    async fn start() -> Self {
        let provider = start_provider();
        let world = TempNode::start_with(|options| allowing(provider, options)).await;
        world.client().put("roles/office", json!({"scope": "read", "sites": "all", "members": [ANNA]})).expect(201);
        Self { world, issuer: format!("http://{provider}") }
    }

    fn trust_addresses(&self, trusts: bool) -> Value {
        let settings =
            json!({"consoleUrl": "http://console", "issuer": self.issuer, "clientId": "c", "trustAddresses": trusts});
        crate::cells::answered(|| self.world.client().put("sign-in", settings.clone()), &[200, 201])
    }

    /// Starts a sign-in, and returns the URL of the provider's page and the cookie.
    fn begin(&self) -> (String, String) {
        let start = self.world.client().send_bare("GET", "/sign-in/start?back=%23/alarms", &[], None).expect(303);
        let cookie = start.header("set-cookie").unwrap().split(';').next().unwrap();
        (start.header("location").unwrap().to_owned(), cookie.to_owned())
    }

    fn finish(&self, (page, cookies): (String, String), claims: &Value, mut user_info: Value) -> Option<Client> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let mut token = json!({"iss": self.issuer, "aud": "c", "sub": "1", "iat": now, "exp": now + 600, "nonce": parameter(&page, "nonce")});
        token.as_object_mut().unwrap().extend(claims.as_object().unwrap().clone());
        user_info["sub"] = token["sub"].clone();
        let code = [token, user_info].map(|part| BASE64.encode(part.to_string())).join(".");
        let path = format!("/sign-in/callback?code={code}&state={}", parameter(&page, "state").unwrap());
        let client = self.world.client();
        let end = client.send_bare("GET", &path, &[("Cookie", &cookies)], None).expect(303);
        let location = end.header("location").unwrap();
        assert_eq!(parameter(location, "back"), Some("%23%2Falarms"), "also after a failure");
        let session = post_without_token(&client, "/console/token", &json!({"code": parameter(location, "code")?}));
        Some(Client { token: session.expect(201).json()["token"].as_str()?.to_owned(), ..client })
    }

    fn sign_in(&self, claims: &Value, user_info: Value) -> Option<Client> {
        self.finish(self.begin(), claims, user_info)
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn user_info_supplies_missing_claims_and_can_mark_an_email_as_unverified() {
    let office = Office::start().await;
    let thin = json!({ "email": ANNA });
    let verified = json!({"email": ANNA, "email_verified": true});
    office.trust_addresses(false);
    assert!(office.sign_in(&thin, json!({"email": "Anna@chain.example", "email_verified": true})).is_some());
    office.trust_addresses(true);
    assert!(office.sign_in(&thin, json!({"email": ANNA, "email_verified": false})).is_none());

    office
        .world
        .client()
        .put("roles/store", json!({"scope": "read", "sites": "all", "claims": {"staff.store": [12]}}))
        .expect(201);
    assert!(office.sign_in(&verified, json!({"email_verified": false})).is_none());
    let ben = json!({"email": "ben@chain.example", "email_verified": true, "staff": {"grade": 1}});
    assert_eq!([12, 13].map(|store| office.sign_in(&ben, json!({"staff": {"store": store}})).is_some()), [true, false]);
    office.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn sessions_end_permanently_when_address_trust_or_the_sign_in_settings_are_removed() {
    let office = Office::start().await;
    office.trust_addresses(true);
    let guest = office.sign_in(&json!({"sub": "guest", "email": ANNA}), json!({})).unwrap();
    let anna = office.sign_in(&json!({"email": ANNA, "email_verified": true}), json!({})).unwrap();
    for trusts in [false, true] {
        office.trust_addresses(trusts);
        assert_eq!([&guest, &anna].map(|person| person.get("token").status), [401, 200]);
    }
    office.world.client().delete("sign-in").expect(204);
    office.trust_addresses(true);
    anna.get("token").expect(401);
    office.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn saving_the_sign_in_settings_returns_no_secret() {
    let office = Office::start().await;
    assert_eq!(office.trust_addresses(false)["secret"], Value::Null);
    office.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn two_tabs_sign_in_side_by_side_and_cookies_do_not_pile_up() {
    let office = Office::start().await;
    office.trust_addresses(true);
    let (pages, cookies): (Vec<_>, Vec<_>) = (0..30).map(|_| office.begin()).unzip();
    for page in &pages[..2] {
        assert!(office.finish((page.clone(), cookies[..2].join("; ")), &json!({ "email": ANNA }), json!({})).is_some());
    }
    let start = office.world.client().send_bare("GET", "/sign-in/start", &[("Cookie", &cookies.join("; "))], None);
    let is_deleted = |cookie: &String| start.head.contains(&format!("{}=;", cookie.split('=').next().unwrap()));
    assert_eq!([&cookies[0], &cookies[29]].map(is_deleted), [true, false]);
    office.world.node.shutdown().await;
}

async fn start_with_links() -> (TempNode, Mailbox) {
    let mailbox = Mailbox::start().unwrap();
    let world = TempNode::start_with(|options| allowing(mailbox.addr, options)).await;
    set_up(&world.client(), &mailbox);
    world.client().put("roles/office", json!({"scope": "steer", "sites": "all", "members": [ANNA]})).expect(201);
    (world, mailbox)
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn links_from_before_a_restart_block_no_new_link_and_a_link_keeps_its_return_page() {
    let (world, mailbox) = start_with_links().await;
    for _ in 0..3 {
        code_for(&world.client(), &mailbox, ANNA);
    }
    let world = world.restart_with(|options| allowing(mailbox.addr, options)).await;
    let ask = |back| post_without_token(&world.client(), "/sign-in/link", &json!({"address": ANNA, "back": back}));
    ask("https://evil.example/").expect(400);
    ask("#/alarms").expect(204);
    let mails = until(|| mailbox.take(), |mails| !mails.is_empty());
    let link = mails[0].link().unwrap();
    assert_eq!(parameter(link, "back"), Some("%23%2Falarms"));
    post_without_token(&world.client(), "/console/token", &json!({"code": parameter(link, "link")})).expect(201);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_waiting_write_ends_when_its_person_is_deleted() {
    let (world, mailbox) = start_with_links().await;
    let admin = world.client();
    admin.put("twins/label", json!({})).expect(201);
    let anna = person(&admin, &mailbox, ANNA);
    let waiting =
        std::thread::spawn(move || anna.patch("twins/label?wait=applied&timeout=30", json!({"desired": {"price": 2}})));
    until(|| admin.get("twins/label/desired/price").status, |status| *status == 200);
    admin.delete(&format!("people/{}", admin.get("people").json()["items"][0]["id"].as_str().unwrap())).expect(204);
    assert_eq!(waiting.join().unwrap().problem(401), "unauthorized");
    world.node.shutdown().await;
}
