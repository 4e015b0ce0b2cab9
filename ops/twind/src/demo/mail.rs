//! The demo's users and their e-mail. E-mails go to a mail server in this process, and are displayed instead of
//! delivered.

use std::time::Duration;

use serde_json::json;
use twin_client::{ApiPath, Client, DefinitionKind, Method, Request};
use twin_wires::mailbox::{Mail, Mailbox};

use super::SITE;

const MANAGER: &str = "manager@chain.example";
const LINK_POLL: Duration = Duration::from_millis(20);
const LINK_POLLS: usize = 150;

/// Sets the mail sink and the sign-in URL, whose addresses change in each run, and creates the store manager's role and
/// policy. Does blocking I/O.
pub(crate) fn define(rest: &Client, mailbox: &Mailbox, http_url: &str) -> Result<(), twin_client::Error> {
    let sink = json!({"format": "email", "url": format!("smtp://{}", mailbox.addr), "from": "twinmesh@chain.example"});
    rest.put_definition(DefinitionKind::Sink, "mail", &sink)?;
    rest.send(&Request::new(Method::PUT, ApiPath::new("sign-in")).json(json!({"consoleUrl": http_url})))?;
    let role = json!({"scope": "steer", "sites": format!("site = '{SITE}'"), "members": [MANAGER]});
    let steps = json!([{"to": {"role": "store-manager"}}, {"after": "PT15M", "to": {"address": "area@chain.example"}}]);
    let policy = json!({"where": format!("site = '{SITE}'"), "severity": ["critical"], "steps": steps, "fallback": {"address": "office@chain.example"}});
    for (kind, name, body) in
        [(DefinitionKind::Role, "store-manager", role), (DefinitionKind::Policy, "critical", policy)]
    {
        if rest.definition(kind, name)?.is_none() {
            rest.put_definition(kind, name, &body)?;
        }
    }
    Ok(())
}

/// Requests a sign-in link as the store manager, and blocks until its e-mail arrives. Returns `None` if no link
/// arrives, as when the manager already has the maximum of three unused links.
pub(crate) fn manager_link(rest: &Client, mailbox: &Mailbox) -> Option<String> {
    rest.request_sign_in_link(MANAGER).ok()?;
    (0..LINK_POLLS).find_map(|_| {
        std::thread::sleep(LINK_POLL);
        mailbox.take().iter().filter_map(Mail::link).find(|link| link.contains("#link=")).map(str::to_owned)
    })
}

/// Whether an e-mail tells the manager of the open alarm of a device with this title.
pub(crate) fn alerts_manager(mail: &Mail, title: &str) -> bool {
    mail.to == MANAGER && mail.subject.contains(title) && mail.link().is_some()
}

/// Formats an e-mail for display, including its link if that is a sign-in link.
pub(crate) fn describe(mail: &Mail) -> String {
    let link = mail.link().filter(|link| link.contains("#link=")).map(|link| format!(" {link}"));
    format!("E-mail to {}: {}{}", mail.to, mail.subject, link.unwrap_or_default())
}
