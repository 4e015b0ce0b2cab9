//! One-off HTTP requests to servers other than a sink's receiver, such as an identity provider. They use the same
//! allowed hosts, proxy and certificate trust as sinks.

use bytes::Bytes;
use http::{Request, header};
use http_body_util::Full;
use tokio::time::timeout;
use twin_automation::SinkFormat;
use twin_core::clock::Clock;

use crate::connect::{Route, TlsSettings};
use crate::endpoint::{AllowedHost, Endpoint};
use crate::error::SendError;
use crate::http::HttpClient;
use crate::limits::REQUEST_TIMEOUT;
use crate::proxy::{process_environment, proxy_for};
use crate::reason::Secrets;

/// The form fields of a POST, as pairs of name and value.
pub type Form<'a> = &'a [(&'a str, &'a str)];

/// Sends HTTP requests. TLS is required unless the server is on this machine.
#[derive(Clone, Copy)]
pub struct Fetcher<'a> {
    /// The hosts that may be reached.
    pub allowed: &'a [AllowedHost],
    /// The certificates to trust in place of the system's, in PEM format.
    pub ca: Option<&'a str>,
    /// A secret to mask in error messages.
    pub secret: Option<&'a str>,
    /// The node's clock.
    pub clock: &'a dyn Clock,
}

impl Fetcher<'_> {
    /// Checks a URL and the certificates, without connecting.
    ///
    /// # Errors
    /// Returns a message that describes the problem and how to fix it.
    pub fn check(&self, url: &str) -> Result<(), String> {
        self.route(url).map(drop)
    }

    /// Sends a GET, or a POST if there is a form. Returns the body of a successful response, truncated to
    /// [`RESPONSE_BYTES_MAX`](crate::limits::RESPONSE_BYTES_MAX).
    pub async fn fetch(
        &self,
        url: &str,
        authorization: Option<&str>,
        form: Option<Form<'_>>,
    ) -> Result<Vec<u8>, SendError> {
        let route = self.route(url).map_err(SendError::Configuration)?;

        let mut request = Request::builder()
            .uri(format!("{}{}", route.endpoint, route.endpoint.request_target(SinkFormat::Webhook)))
            .header(header::USER_AGENT, concat!("twinmesh/", env!("CARGO_PKG_VERSION")))
            .header(header::ACCEPT, "application/json");
        if let Some(authorization) = authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        if form.is_some() {
            request = request.method("POST").header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        }

        let body = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(form.unwrap_or_default()).finish();
        let request = request.body(Full::<Bytes>::from(body));
        let request =
            request.map_err(|error| SendError::Configuration(format!("cannot build the request: {error}")))?;

        let encoded = self.secret.map(|secret| url::form_urlencoded::byte_serialize(secret.as_bytes()).collect());
        let secrets =
            Secrets::new(self.secret.into_iter().chain(authorization).map(str::to_owned).chain(encoded).collect());

        let response = timeout(REQUEST_TIMEOUT, HttpClient::new(route).exchange(request, &secrets, self.clock)).await;
        Ok(response.map_err(|_| SendError::timed_out())??.1)
    }

    fn route(&self, url: &str) -> Result<Route, String> {
        let endpoint = Endpoint::parse(url, SinkFormat::Webhook)?;
        if !endpoint.is_protected() {
            return Err(format!("{endpoint} must use https://"));
        }
        endpoint.check_allowed(self.allowed)?;
        Ok(Route { proxy: proxy_for(&endpoint, &process_environment)?, tls: TlsSettings::trusting(self.ca)?, endpoint })
    }
}
