//! Paginated lists and queries.

use std::{fmt, vec};

use serde::de::DeserializeOwned;
use serde_json::Value;
use twin_api::twins::QueryInput;
use ureq::http::Method;

use super::Twin;
use crate::limits::QUERY_TIMEOUT;
use crate::{ApiPath, Client, Error, Request};

/// Selects the twins to list. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TwinFilter {
    /// Selects the twins of this site.
    pub site: Option<String>,
    /// Selects twins that match this condition, such as `tags.kind = 'label'`.
    pub condition: Option<String>,
    /// Twins per page, 1 to 1,000. The node's default is 100.
    pub page_size: Option<u32>,
}

/// Builds the request for the page at a cursor.
type PageRequest = Box<dyn Fn(Option<&str>) -> Request + Send>;

/// An iterator over a paginated list that fetches pages on demand. It ends after an error.
pub struct Pages<T> {
    client: Client,
    request: PageRequest,
    /// The name of the response's JSON member that holds the items.
    member: &'static str,
    page: vec::IntoIter<T>,
    cursor: Option<String>,
    has_ended: bool,
}

impl<T: DeserializeOwned> Pages<T> {
    pub(super) fn new(
        client: &Client,
        member: &'static str,
        request: impl Fn(Option<&str>) -> Request + Send + 'static,
    ) -> Self {
        let request = Box::new(request);
        let page = Vec::new().into_iter();
        Self { client: client.clone(), request, member, page, cursor: None, has_ended: false }
    }

    fn fetch(&mut self) -> Result<(), Error> {
        let response = self.client.send(&(self.request)(self.cursor.as_deref()))?;
        let mut body: Value = response.json()?;
        let next = body["next"].as_str().map(str::to_owned);
        if next.is_some() && next == self.cursor {
            return Err(response.not_understood("the next-page cursor points to the same page"));
        }
        let items = body.get_mut(self.member).map_or_default(Value::take);
        let items: Vec<T> = serde_json::from_value(items).map_err(|error| response.not_understood(error))?;
        (self.page, self.has_ended, self.cursor) = (items.into_iter(), next.is_none(), next);
        Ok(())
    }
}

impl<T: DeserializeOwned> Iterator for Pages<T> {
    type Item = Result<T, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        // Loop, because an empty page is not necessarily the last page.
        while self.page.len() == 0 && !self.has_ended {
            if let Err(error) = self.fetch() {
                self.has_ended = true;
                return Some(Err(error));
            }
        }
        self.page.next().map(Ok)
    }
}

impl<T> fmt::Debug for Pages<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pages").field("of", &self.member).field("cursor", &self.cursor).finish_non_exhaustive()
    }
}

impl Client {
    /// Lists twins.
    pub fn twins(&self, filter: &TwinFilter) -> Pages<Twin> {
        let path = ApiPath::new("twins")
            .query_if("site", filter.site.as_deref())
            .query_if("where", filter.condition.as_deref())
            .query_if("limit", filter.page_size.map(|size| size.to_string()).as_deref());
        Pages::new(self, "twins", move |cursor| {
            Request::get(path.clone().query_if("cursor", cursor)).wait_longer(QUERY_TIMEOUT)
        })
    }

    /// Runs a query. Each row is deserialized as a `T`: a struct of the columns, a `serde_json::Value`, or a [`Twin`]
    /// for `SELECT *`.
    pub fn query<T: DeserializeOwned>(&self, query: &str) -> Pages<T> {
        let query = query.to_owned();
        Pages::new(self, "items", move |cursor| {
            let body = QueryInput { query: query.clone(), cursor: cursor.map(String::from), limit: None };
            Request::new(Method::POST, ApiPath::new("query")).json_of(&body).only_reads().wait_longer(QUERY_TIMEOUT)
        })
    }
}
