//! The sign-in settings, which are stored as a single definition.

use twin_automation::{Body, DefinitionKind, SinkTarget, StoredDefinition, invalid};
use twin_automation_engine::Destination;
use twin_automation_engine::{Automation, PutOutcome};
use twin_core::ids::DefinitionName;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use url::Url;

use crate::feature::People;
use crate::limits::TEXT_BYTES_MAX;

const MEMBERS: [&str; 9] =
    ["consoleUrl", "contact", "links", "issuer", "clientId", "clientSecret", "scopes", "trustAddresses", "ca"];
/// Google's issuer URL. Anybody can create an account there, with any e-mail address.
pub(crate) const GOOGLE: &str = "https://accounts.google.com";

/// How people sign in.
#[derive(Clone)]
#[non_exhaustive]
pub struct SignIn {
    /// The console's URL, without a trailing slash. Links and redirects use no other base URL.
    pub console_url: String,
    /// Whom a person without a role should ask.
    pub contact: Option<String>,
    /// Whether people whose addresses are listed in a role can sign in through an e-mailed link.
    pub has_links: bool,
    pub(crate) provider: Option<Provider>,
}

#[derive(Clone)]
pub(crate) struct Provider {
    pub(crate) issuer: String,
    pub(crate) client_id: String,
    pub(crate) client_secret: Option<String>,
    /// Signs the cookie of a sign-in in progress. `None` after a restore from a backup without keys.
    pub(crate) cookie_key: Option<String>,
    pub(crate) scope: String,
    pub(crate) trusts_addresses: bool,
    pub(crate) ca: Option<String>,
}

impl SignIn {
    /// The name of the definition.
    pub fn definition_name() -> DefinitionName {
        DefinitionName::new("default").unwrap_or_else(|error| unreachable!("the name is valid: {error}"))
    }

    /// Returns true if an identity provider is configured.
    pub const fn has_provider(&self) -> bool {
        self.provider.is_some()
    }

    /// The redirect URI to register at the provider.
    pub fn redirect_uri(&self) -> String {
        format!("{}/sign-in/callback", self.console_url)
    }

    pub(crate) fn parse(body: &Value, secrets: Option<&SinkTarget>) -> Result<Self, Refusal> {
        let body = Body::new(body, Path::root(), "sign-in", &MEMBERS)?;
        let console_url = url(&body, "consoleUrl")?.ok_or_else(|| body.missing("consoleUrl"))?;
        let console_url =
            Url::parse(console_url).map_or_else(|_| String::new(), String::from).trim_end_matches('/').to_owned();
        let provider = url(&body, "issuer")?.map(|issuer| provider(&body, issuer, secrets)).transpose()?;
        if let Some(member) = MEMBERS[4..].iter().find(|member| provider.is_none() && body.get(member).is_some()) {
            return Err(body.invalid(member, format!("{member} needs `issuer`")));
        }
        let has_links = flag(&body, "links")?.unwrap_or(provider.is_none());
        Ok(Self { console_url, contact: line(&body, "contact")?.map(str::to_owned), has_links, provider })
    }
}

fn provider(body: &Body<'_>, issuer: &str, secrets: Option<&SinkTarget>) -> Result<Provider, Refusal> {
    let mut scopes = vec!["openid", "email", "profile"];
    for scope in body.texts("scopes")?.unwrap_or_default() {
        if scope.is_empty() || !scope.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(body.invalid("scopes", "scopes must list single words, such as \"groups\""));
        }
        scopes.extend((!scopes.contains(&scope)).then_some(scope));
    }

    let trusts_addresses = flag(body, "trustAddresses")?.unwrap_or(false);
    if trusts_addresses && issuer == GOOGLE {
        return Err(body.invalid(
            "trustAddresses",
            "trustAddresses is for a provider of one organisation; Google marks verified addresses itself",
        ));
    }

    let ca = body.text("ca")?;
    if ca.is_some_and(|pem| pem.contains("PRIVATE KEY")) {
        return Err(body.invalid("ca", "ca is shown to readers, and must not contain a private key"));
    }
    line(body, "clientSecret")?;

    Ok(Provider {
        issuer: issuer.to_owned(),
        client_id: line(body, "clientId")?.ok_or_else(|| body.missing("clientId"))?.to_owned(),
        client_secret: secrets.and_then(|secrets| secrets.token.clone()),
        cookie_key: secrets.and_then(|secrets| secrets.secret.clone()),
        scope: scopes.join(" "),
        trusts_addresses,
        ca: ca.map(str::to_owned),
    })
}

fn flag(body: &Body<'_>, member: &str) -> Result<Option<bool>, Refusal> {
    body.read(member, "true or false", |value| if let Value::Bool(flag) = value { Some(*flag) } else { None })
}

fn line<'a>(body: &Body<'a>, member: &str) -> Result<Option<&'a str>, Refusal> {
    body.read(member, &format!("one line of 1 to {TEXT_BYTES_MAX} bytes"), |value| {
        value.as_str().filter(|text| (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control))
    })
}

fn url<'a>(body: &Body<'a>, member: &str) -> Result<Option<&'a str>, Refusal> {
    let is_plain = |url: Url| {
        ["http", "https"].contains(&url.scheme())
            && url.query().or(url.fragment()).or(url.password()).is_none()
            && url.username().is_empty()
    };
    match line(body, member)? {
        Some(text) if !Url::parse(text).is_ok_and(is_plain) => Err(body.invalid(
            member,
            format!("{member} must be a URL without a query or fragment, such as https://name.chain.example"),
        )),
        text => Ok(text),
    }
}

impl People {
    /// Stores the sign-in settings. If `clientSecret` is omitted, and the client and issuer are unchanged, the stored
    /// secret is kept. Must run on the first cell's leader.
    pub async fn put_sign_in(&self, body: Value, destination: Destination<'_>) -> Result<PutOutcome, Refusal> {
        let provider = SignIn::parse(&body, None)?.provider;
        if let Some(provider) = &provider {
            let hosts = self.sink_hosts();
            self.fetcher(&hosts, provider).check(&provider.issuer).map_err(|why| invalid("/issuer", why))?;
        }

        let _putting = self.state.putting_settings.lock().await;
        if let Destination::Registry(terms) = &destination {
            // Check the terms first, so that a refused edit ends no session.
            let stored = self.cell.feature::<Automation>().definitions().await?;
            terms.check(&stored, DefinitionKind::SignIn, &SignIn::definition_name())?;
            self.drop_refused_sessions(provider.as_ref().is_some_and(|provider| provider.trusts_addresses)).await?;
        }

        let cookie_key = self.random_text()?;
        let take_secrets = |body: &mut Value, old: Option<&StoredDefinition>| {
            let (Some(provider), Value::Object(members)) = (&provider, body) else { return Ok(None) };
            let given = members.remove("clientSecret").and_then(|secret| secret.as_str().map(str::to_owned));
            let old = old.and_then(|old| SignIn::parse(&old.body, old.target.as_ref()).ok()?.provider);
            let kept = old.filter(|old| old.issuer == provider.issuer && old.client_id == provider.client_id);
            let (kept_secret, kept_key) = kept.map_or_default(|kept| (kept.client_secret, kept.cookie_key));
            Ok(Some(SinkTarget {
                endpoint: provider.issuer.clone(),
                url: provider.issuer.clone(),
                token: given.or(kept_secret),
                secret: Some(kept_key.unwrap_or_else(|| cookie_key.clone())),
                client_key: None,
                former_secrets: Vec::new(),
                has_typed_fields: false,
            }))
        };

        self.cell
            .feature::<Automation>()
            .put_with(DefinitionKind::SignIn, &SignIn::definition_name(), body, destination, take_secrets)
            .await
    }
}
