//! Sites and their gateways.

use serde::{Deserialize, Serialize};
use twin_api::sites::GatewayPost;
use ureq::http::{Method, StatusCode};

use super::{Pages, found};
use crate::{ApiPath, Client, Error, Key, Request};

/// A site, such as a store.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Site {
    /// The site's id.
    pub id: String,
    /// The display name.
    pub title: Option<String>,
    /// The enrolment policy: which devices may have a twin in the site.
    pub enrolment: Enrolment,
    /// Whether the site is being deleted.
    pub deleting: bool,
    /// The site's gateways.
    pub gateways: Vec<SiteGateway>,
}

/// A site's policy for admitting devices that have no twin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Enrolment {
    /// No unregistered device is admitted.
    Registered,
    /// Any device is admitted, and gets a twin.
    Open,
    /// A device on the site's list is admitted.
    List,
    /// A policy that this version does not know. Nodes refuse this value.
    #[serde(other)]
    Other,
}

/// A gateway of a site.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SiteGateway {
    /// The name within its site.
    pub name: String,
    /// The display name.
    pub title: Option<String>,
    /// Whether the gateway has a session; `None` if the node cannot tell.
    pub connected: Option<bool>,
    /// How the gateway connects to the cluster: `direct`, `tcp` or `via NAME`.
    pub link: Option<String>,
    /// When the gateway was last seen, in RFC 3339.
    pub last_seen: Option<String>,
}

/// The settings of a site. Fields that are `None` are not sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SiteSettings {
    /// The display name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// The enrolment policy: which devices may have a twin in the site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enrolment: Option<Enrolment>,
}

impl Client {
    /// Reads a site. Returns `None` if it does not exist.
    pub fn site(&self, id: &str) -> Result<Option<Site>, Error> {
        found(self.send(&Request::get(path(id)?)).and_then(|response| response.json()), "site-not-found")
    }

    /// Lists all sites.
    pub fn sites(&self) -> Pages<Site> {
        let path = ApiPath::new("sites").query("limit", "1000");
        Pages::new(self, "sites", move |cursor| Request::get(path.clone().query_if("cursor", cursor)))
    }

    /// Creates a site or updates its settings.
    pub fn put_site(&self, id: &str, settings: &SiteSettings) -> Result<Site, Error> {
        self.send(&Request::new(Method::PUT, path(id)?).json_of(settings).key(&Key::Generated))?.json()
    }

    /// Deletes a site and, with `cascade`, its gateways and twins. Succeeds if the site does not exist. Returns `false`
    /// if the deletion is still running in the background.
    pub fn delete_site(&self, id: &str, cascade: bool) -> Result<bool, Error> {
        let request = Request::new(Method::DELETE, path(id)?.query_if("cascade", cascade.then_some("true")));
        Ok(found(self.send(&request), "site-not-found")?.is_none_or(|response| response.status != StatusCode::ACCEPTED))
    }

    /// Creates a gateway and returns the contents of its credentials file. Credentials are returned only once: if that
    /// response is lost, the call fails with `idempotency-key-spent`. In that case, remove the gateway and add it
    /// again.
    pub fn add_gateway(&self, site: &str, name: &str) -> Result<String, Error> {
        let body = GatewayPost { name: name.to_owned(), ..GatewayPost::default() };
        let request = Request::new(Method::POST, path(site)?.segment("gateways")?).json_of(&body);
        Ok(self.send(&request.key(&Key::Generated))?.json::<serde_json::Value>()?.to_string())
    }

    /// Revokes a gateway's credentials and keeps its twins. Succeeds if the gateway does not exist.
    pub fn remove_gateway(&self, site: &str, name: &str) -> Result<(), Error> {
        let request = Request::new(Method::DELETE, path(site)?.segment("gateways")?.segment(name)?);
        found(self.send(&request), "gateway-not-found").map(drop)
    }
}

fn path(id: &str) -> Result<ApiPath, Error> {
    ApiPath::new("sites").segment(id)
}
