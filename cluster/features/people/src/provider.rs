//! Sign-in at an OpenID Connect provider: the authorization code flow with PKCE.
//!
//! **Invariant:** a sign-in in progress is stored only in its browser's signed cookie. State, nonce and verifier are
//! derived from the cookie by the cluster's key, so any node can finish the sign-in, and only for that browser.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::{digest, hmac};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use subtle::ConstantTimeEq as _;
use twin_automation_engine::AutomationSettings;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_sinks::{Fetcher, Form, SendError};
use url::{Url, form_urlencoded};

use crate::feature::People;
use crate::id_token::{Payload, has_group_overflow, identity, lacks_claims, validate};
use crate::limits::{DISCOVERY_LIFE, FLOW_LIFE, RETURN_BYTES_MAX, RETURN_LIFE};
use crate::role::Role;
use crate::settings::{Provider, SignIn};

/// The reason why a sign-in failed. The message is for operators; [`Self::code`] is for the person who is signing in.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SignInError {
    /// The provider is not configured, unreachable or unusable, too many sign-ins are waiting for it, or this node
    /// cannot store the person.
    #[error("{0}")]
    Unavailable(String),
    /// The provider rejected the sign-in, or its response failed validation or belongs to another browser's sign-in.
    #[error("{0}")]
    Refused(String),
    /// The person is known to the provider, but has no role.
    #[error("{0}")]
    NoRole(String),
}

impl SignInError {
    /// An error code for the console, which never displays text taken from a URL.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Unavailable(_) => "unavailable",
            Self::Refused(_) => "refused",
            Self::NoRole(_) => "no-role",
        }
    }
}

impl From<Refusal> for SignInError {
    fn from(refusal: Refusal) -> Self {
        Self::Unavailable(refusal.to_string())
    }
}

/// The redirect and cookie that start a sign-in.
#[derive(Debug)]
#[non_exhaustive]
pub struct SignInStart {
    /// The URL of the provider's sign-in page.
    pub location: String,
    /// The value of the browser's cookie.
    pub cookie: String,
    /// The parameter `state`, with which the browser returns.
    pub state: String,
}

/// The provider's configuration, as obtained by OpenID Connect Discovery.
#[derive(Deserialize)]
pub(crate) struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

pub(crate) struct CachedDiscovery {
    /// The issuer and the `ca` setting with which the configuration was fetched.
    source: (String, Option<String>),
    until: Duration,
    result: Result<Arc<Discovery>, String>,
}

#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    access_token: String,
}

/// A sign-in in progress. Its payload holds a random seed, the sign-in's expiry time, and the console address to return
/// to.
struct Flow {
    key: hmac::Key,
    payload: String,
}

impl Flow {
    fn new(provider: &Provider, payload: String) -> Result<Self, SignInError> {
        let missing = || {
            SignInError::Unavailable(
                "the client's secret was not in the backup: save the sign-in settings again".to_owned(),
            )
        };
        Ok(Self {
            key: hmac::Key::new(hmac::HMAC_SHA256, provider.cookie_key.as_ref().ok_or_else(missing)?.as_bytes()),
            payload,
        })
    }

    fn of_cookie(provider: &Provider, cookie: &str, now: WallTime) -> Result<Self, SignInError> {
        let (payload, signature) = cookie.rsplit_once('.').unwrap_or_default();
        let flow = Self::new(provider, payload.to_owned())?;
        let until = payload.split('.').nth(1).and_then(|until| until.parse::<i64>().ok());
        Some(flow).filter(|flow| flow.has("cookie", signature) && Some(now.get()) < until).ok_or_else(|| {
            SignInError::Refused("the browser has no valid cookie of this sign-in from the last ten minutes".to_owned())
        })
    }

    fn derive(&self, purpose: &str) -> String {
        URL_SAFE_NO_PAD.encode(hmac::sign(&self.key, format!("{purpose} {}", self.payload).as_bytes()))
    }

    fn has(&self, purpose: &str, given: &str) -> bool {
        self.derive(purpose).as_bytes().ct_eq(given.as_bytes()).into()
    }
}

impl SignIn {
    /// Returns true if a sign-in may return to `text`, which must be a screen of the console, such as `#/alarms`.
    pub fn is_return_address(text: &str) -> bool {
        text.starts_with("#/") && text.len() <= RETURN_BYTES_MAX && text.bytes().all(|byte| byte.is_ascii_graphic())
    }

    /// Extracts the return address from a sign-in's cookie, even if the sign-in has failed.
    pub fn return_address_in(cookie: &str) -> String {
        let back = cookie.split('.').nth(2).and_then(|back| String::from_utf8(URL_SAFE_NO_PAD.decode(back).ok()?).ok());
        back.filter(|back| Self::is_return_address(back)).unwrap_or_else(|| "#/".to_owned())
    }

    /// Returns the `&back=…` parameter for a console URL, or an empty string if `back` is the console's first screen.
    pub fn return_parameter(back: &str) -> String {
        if back == "#/" {
            return String::new();
        }
        std::iter::once("&back=").chain(form_urlencoded::byte_serialize(back.as_bytes())).collect()
    }

    fn require_provider(&self) -> Result<&Provider, SignInError> {
        self.provider.as_ref().ok_or_else(|| SignInError::Unavailable("no identity provider is configured".to_owned()))
    }
}

impl People {
    /// Reads the provider's configuration, and checks that this node may reach its endpoints.
    pub async fn check_provider(&self, settings: &SignIn) -> Result<(), SignInError> {
        self.discover(settings.require_provider()?).await.map(drop)
    }

    /// Begins a sign-in that ends at `back`, which [`SignIn::is_return_address`] has accepted.
    pub async fn start_sign_in(&self, settings: &SignIn, back: &str) -> Result<SignInStart, SignInError> {
        let provider = settings.require_provider()?;
        let _permit = self.sign_in_permit()?;
        let discovery = self.discover(provider).await?;

        let until = self.cell.clock().wall().plus(FLOW_LIFE);
        let flow =
            Flow::new(provider, format!("{}.{}.{}", self.random_text()?, until.get(), URL_SAFE_NO_PAD.encode(back)))?;
        let challenge = URL_SAFE_NO_PAD.encode(digest::digest(&digest::SHA256, flow.derive("verifier").as_bytes()));

        let parameters = [
            ("response_type", "code"),
            ("client_id", &provider.client_id),
            ("redirect_uri", &settings.redirect_uri()),
            ("scope", &provider.scope),
            ("state", &flow.derive("state")),
            ("nonce", &flow.derive("nonce")),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ];
        let location = Url::parse_with_params(&discovery.authorization_endpoint, parameters).ok();
        let location = location
            .filter(|url| url.scheme() == "https" || provider.issuer.starts_with("http://") && url.scheme() == "http");
        let location = location.ok_or_else(|| {
            SignInError::Unavailable("the provider's authorization_endpoint is no https URL".to_owned())
        })?;

        Ok(SignInStart {
            location: location.into(),
            cookie: format!("{}.{}", flow.payload, flow.derive("cookie")),
            state: flow.derive("state"),
        })
    }

    /// Finishes a sign-in with the query of the provider's redirect, on the first cell's leader. Returns a one-time
    /// code for [`Self::exchange`].
    pub async fn finish_sign_in(&self, settings: &SignIn, cookie: &str, query: &str) -> Result<String, SignInError> {
        let provider = settings.require_provider()?;
        let parameter =
            |name: &str| form_urlencoded::parse(query.as_bytes()).find(|(own, _)| own == name).map(|(_, value)| value);
        let flow = Flow::of_cookie(provider, cookie, self.cell.clock().wall())?;
        if !flow.has("state", &parameter("state").unwrap_or_default()) {
            return Err(SignInError::Refused("the state belongs to another sign-in".to_owned()));
        }
        // Check the issuer, as RFC 9207 requires.
        if parameter("iss").is_some_and(|issuer| issuer != provider.issuer) {
            return Err(SignInError::Refused("the response is from another issuer".to_owned()));
        }
        let Some(code) = parameter("code") else {
            let error = twin_sinks::one_line(&parameter("error").unwrap_or_default(), 64);
            return Err(SignInError::Refused(format!("the provider sent no code: {error}")));
        };

        let _permit = self.sign_in_permit()?;
        let discovery = self.discover(provider).await?;
        let tokens = self.redeem(settings, &discovery, &code, &flow.derive("verifier")).await?;

        // Fetch the provider's keys for every sign-in, so that a rotated key is accepted immediately and a withdrawn
        // key is refused.
        let keys = self.fetch(provider, &discovery.jwks_uri, None, None).await?;
        let payload = validate(&tokens.id_token, &keys, provider, &flow.derive("nonce"), self.cell.clock().wall());
        let payload = payload.map_err(SignInError::Refused)?;
        let has_overflow = has_group_overflow(&payload);
        let user_info = self.user_info(provider, &discovery, &payload, &tokens.access_token).await?;
        let identity = identity(&payload, user_info.as_ref(), provider).map_err(SignInError::Refused)?;

        if self.directory()?.rights_of(&identity).is_none() {
            // Forget the person, whose sessions and notifications are based on claims that no longer hold.
            self.forget(&identity.id()).await?;
            let hint = match &identity.address {
                _ if has_overflow => "; the provider left out the groups, as there are too many: send only those assigned to the application".to_owned(),
                Some(_) => format!("; the claims are {}", identity.claims.keys().cloned().collect::<Vec<_>>().join(", ")),
                None => "; the provider sent no verified address".to_owned(),
            };
            return Err(SignInError::NoRole(twin_sinks::one_line(
                &format!("{} has no role{hint}", identity.name()),
                400,
            )));
        }

        let until = self.cell.clock().wall().plus(RETURN_LIFE);
        Ok(self.issue_code(identity, until, WallTime::new(i64::MAX)).await?.unwrap_or_default())
    }

    async fn redeem(
        &self,
        settings: &SignIn,
        discovery: &Discovery,
        code: &str,
        verifier: &str,
    ) -> Result<Tokens, SignInError> {
        let provider = settings.require_provider()?;
        let redirect_uri = settings.redirect_uri();
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &redirect_uri),
            ("code_verifier", verifier),
        ];

        let methods = discovery.token_endpoint_auth_methods_supported.as_ref();
        let takes_basic = methods.is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic"));
        // Client credentials are form-encoded for Basic authentication (RFC 6749, 2.3.1).
        let encoded = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
        let basic = |secret| {
            format!("Basic {}", STANDARD.encode(format!("{}:{}", encoded(&provider.client_id), encoded(secret))))
        };
        let authorization = provider.client_secret.as_deref().filter(|_| takes_basic).map(basic);
        if authorization.is_none() {
            form.push(("client_id", &provider.client_id));
            form.extend(provider.client_secret.as_deref().map(|secret| ("client_secret", secret)));
        }

        self.fetch(provider, &discovery.token_endpoint, authorization.as_deref(), Some(&form)).await
    }

    /// Fetches the claims that the token lacks from the userinfo endpoint. Skips an endpoint that is not on the
    /// allowlist: Entra ID's endpoint has no further claims, so its host need not be listed.
    async fn user_info(
        &self,
        provider: &Provider,
        discovery: &Discovery,
        token: &Payload,
        access_token: &str,
    ) -> Result<Option<Payload>, SignInError> {
        let is_needed = lacks_claims(token, self.directory()?.roles.iter().flat_map(Role::claims));
        let hosts = self.sink_hosts();
        let endpoint = discovery
            .userinfo_endpoint
            .as_ref()
            .filter(|url| is_needed && self.fetcher(&hosts, provider).check(url).is_ok());
        let Some(endpoint) = endpoint else { return Ok(None) };
        self.fetch(provider, endpoint, Some(&format!("Bearer {access_token}")), None).await.map(Some)
    }

    async fn discover(&self, provider: &Provider) -> Result<Arc<Discovery>, SignInError> {
        let source = (provider.issuer.clone(), provider.ca.clone());
        let mut cached = self.state.discovery.lock().await;
        if let Some(cached) =
            cached.as_ref().filter(|cached| cached.source == source && self.cell.clock().monotonic() < cached.until)
        {
            return cached.result.clone().map_err(SignInError::Unavailable);
        }

        let url = format!("{}/.well-known/openid-configuration", provider.issuer.trim_end_matches('/'));
        let fetched = self.fetch::<Discovery>(provider, &url, None, None).await.map_err(|error| error.to_string());
        let result = fetched.and_then(|discovery| {
            if discovery.issuer != provider.issuer {
                let own: String = discovery.issuer.escape_debug().take(200).collect();
                return Err(format!(
                    "the provider calls itself {own}: use exactly that issuer, and that of a single tenant"
                ));
            }
            let hosts = self.sink_hosts();
            let fetcher = self.fetcher(&hosts, provider);
            fetcher
                .check(&discovery.token_endpoint)
                .and(fetcher.check(&discovery.jwks_uri))
                .map(|()| Arc::new(discovery))
        });

        *cached = Some(CachedDiscovery {
            source,
            until: self.cell.clock().monotonic() + DISCOVERY_LIFE,
            result: result.clone(),
        });
        result.map_err(SignInError::Unavailable)
    }

    async fn fetch<T: DeserializeOwned>(
        &self,
        provider: &Provider,
        url: &str,
        authorization: Option<&str>,
        form: Option<Form<'_>>,
    ) -> Result<T, SignInError> {
        let hosts = self.sink_hosts();
        let body =
            Box::pin(self.fetcher(&hosts, provider).fetch(url, authorization, form)).await.map_err(
                |error| match error {
                    SendError::Rejected(_) => SignInError::Refused(format!("{url}: {error}")),
                    _ => SignInError::Unavailable(format!("{url}: {error}")),
                },
            )?;
        // Discard the parser's error message, which could quote a token.
        serde_json::from_slice(&body)
            .map_err(|_| SignInError::Unavailable(format!("{url}: the response is not what OpenID Connect specifies")))
    }

    pub(crate) fn fetcher<'a>(&'a self, settings: &'a AutomationSettings, provider: &'a Provider) -> Fetcher<'a> {
        Fetcher {
            allowed: &settings.sink_hosts,
            ca: provider.ca.as_deref(),
            secret: provider.client_secret.as_deref(),
            clock: self.cell.clock(),
        }
    }

    fn sign_in_permit(&self) -> Result<tokio::sync::SemaphorePermit<'_>, SignInError> {
        self.state
            .sign_ins
            .try_acquire()
            .map_err(|_| SignInError::Unavailable("too many sign-ins wait for the provider".to_owned()))
    }
}
