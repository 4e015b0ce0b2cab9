//! Sites and their gateways.

use serde::{Deserialize, Serialize};
use serde_json::json;
use ureq::http::{Method, StatusCode};

use super::{Pages, found};
use crate::{ApiPath, Client, Error, Key, Request};

/// A site, such as a store.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Site {
    /// The site's id.
    pub id: String,
    /// The name for people.
    pub title: Option<String>,
    /// The rule by which devices get a twin.
    pub enrolment: Enrolment,
    /// The site is being deleted.
    pub deleting: bool,
    /// The site's gateways.
    pub gateways: Vec<SiteGateway>,
}

/// The rule by which a device without a twin is admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Enrolment {
    /// No unregistered device is admitted.
    Registered,
    /// Any device is admitted, and gets a twin.
    Open,
    /// A device on the site's list is admitted.
    List,
    /// A rule that this version does not know. A node refuses it.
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
    /// The name for people.
    pub title: Option<String>,
    /// Whether the gateway has a session; `None` where the node cannot know.
    pub connected: Option<bool>,
    /// The way to the cluster: `direct`, `tcp` or `via NAME`.
    pub link: Option<String>,
    /// The time at which it was last heard of, in RFC 3339.
    pub last_seen: Option<String>,
}

/// The settings of a site. `None` is not sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct SiteSettings {
    /// The name for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// The rule by which devices get a twin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enrolment: Option<Enrolment>,
}

impl Client {
    /// Reads a site. `None`: there is none of this id.
    pub fn site(&self, id: &str) -> Result<Option<Site>, Error> {
        found(self.send(&Request::get(path(id)?)).and_then(|response| response.json()), "site-not-found")
    }

    /// Lists all sites.
    pub fn sites(&self) -> Pages<Site> {
        let path = ApiPath::new("sites").query("limit", "1000");
        Pages::new(self, "sites", move |cursor| Request::get(path.clone().query_if("cursor", cursor)))
    }

    /// Makes a site, or changes its settings.
    pub fn put_site(&self, id: &str, settings: &SiteSettings) -> Result<Site, Error> {
        self.send(&Request::new(Method::PUT, path(id)?).json(json!(settings)).key(&Key::Generated))?.json()
    }

    /// Deletes a site, with `cascade` also its gateways and twins; one that is not there counts as deleted. `false`: the deletion goes on by itself.
    pub fn delete_site(&self, id: &str, cascade: bool) -> Result<bool, Error> {
        let request = Request::new(Method::DELETE, path(id)?.query_if("cascade", cascade.then_some("true")));
        Ok(found(self.send(&request), "site-not-found")?.is_none_or(|response| response.status != StatusCode::ACCEPTED))
    }

    /// Makes a gateway, and gives the contents of its file of credentials. They are shown once: where that answer is lost the call is
    /// refused with `idempotency-key-spent`. Then remove the gateway and make it again.
    pub fn add_gateway(&self, site: &str, name: &str) -> Result<String, Error> {
        let request = Request::new(Method::POST, path(site)?.segment("gateways")?).json(json!({ "name": name }));
        Ok(self.send(&request.key(&Key::Generated))?.json::<serde_json::Value>()?.to_string())
    }

    /// Revokes a gateway's credentials; one that is not there counts as removed. Its twins stay.
    pub fn remove_gateway(&self, site: &str, name: &str) -> Result<(), Error> {
        let request = Request::new(Method::DELETE, path(site)?.segment("gateways")?.segment(name)?);
        found(self.send(&request), "gateway-not-found").map(drop)
    }
}

fn path(id: &str) -> Result<ApiPath, Error> {
    ApiPath::new("sites").segment(id)
}
