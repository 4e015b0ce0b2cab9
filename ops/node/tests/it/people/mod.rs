//! Tests people who sign in by e-mail: their rights, their notifications, and the record of their actions.

mod alarm_links;
mod delivery;
mod lapses;
mod limits;
mod losses;
mod notification;
mod postfix;
mod record;
mod record_model;
mod rights;
mod sign_in;
mod slips;

use serde_json::{Value, json};
use twin_wires::mailbox::{Mail, Mailbox};

use crate::cells::{answered, put};
use crate::http::{Client, Response};
use crate::polling::until;

/// Sets up e-mail, and sign-in by link.
fn set_up(admin: &Client, mailbox: &Mailbox) {
    let sink = json!({"format": "email", "url": format!("smtp://{}", mailbox.addr), "from": "twinmesh@chain.example"});
    put(admin, "sinks/mail", &sink);
    put(admin, "sign-in", &json!({"consoleUrl": "https://console.chain.example/", "contact": "the service desk"}));
}

fn post_without_token(client: &Client, path: &str, body: &Value) -> Response {
    client.send_bare("POST", path, &[("Content-Type", "application/json")], Some(body.to_string().as_bytes()))
}

/// Requests a sign-in link, and returns its code.
fn code_for(client: &Client, mailbox: &Mailbox, address: &str) -> Value {
    answered(|| post_without_token(client, "/sign-in/link", &json!({ "address": address })), &[204]);
    let mails = until(|| mailbox.take(), |mails| !mails.is_empty());
    assert_eq!(mails.iter().map(|mail| &mail.to).collect::<Vec<_>>(), [&address.to_lowercase()]);
    json!({ "code": mails.iter().find_map(Mail::link).unwrap().strip_prefix("https://console.chain.example/#link=").unwrap() })
}

/// Signs a person in by e-mail link, and returns a client with that person's token.
fn person(client: &Client, mailbox: &Mailbox, address: &str) -> Client {
    let exchange = || post_without_token(client, "/console/token", &code_for(client, mailbox, address));
    client.with_token(answered(exchange, &[201])["token"].as_str().unwrap())
}
