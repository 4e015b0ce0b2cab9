//! A complete response, and the checks that tests make of it.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use serde_json::Value;

use super::head::header;

/// A complete response.
#[derive(Default)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The status line and the headers, as they were sent.
    pub head: String,
    /// The body, with any chunked encoding removed.
    pub body: Vec<u8>,
}

impl Response {
    /// The value of the header `name`, ignoring case.
    pub fn header(&self, name: &str) -> Option<&str> {
        header(&self.head, name)
    }

    /// The `ETag` header, which must be present.
    pub fn etag(&self) -> &str {
        self.header("etag").expect("an ETag")
    }

    /// The body as text, with invalid UTF-8 replaced.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }

    /// The body, which must be JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// The lines of the body, which must be NDJSON.
    pub fn json_lines(&self) -> Vec<Value> {
        self.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// The status, and the body parsed as JSON. The value is `null` if the body is not valid JSON.
    pub fn status_and_json(&self) -> (u16, Value) {
        (self.status, serde_json::from_slice(&self.body).unwrap_or_default())
    }

    /// Checks the status.
    #[track_caller]
    pub fn expect(self, status: u16) -> Self {
        assert_eq!(self.status, status, "{}", self.text());
        self
    }

    /// Asserts that the response is a well-formed `application/problem+json` error with this status, and returns its
    /// `code`.
    #[track_caller]
    pub fn problem(&self, status: u16) -> String {
        assert_eq!(self.status, status, "{}", self.text());
        assert_eq!(self.header("content-type"), Some("application/problem+json"));
        let body = self.json();
        assert_eq!(body["status"], status);
        for member in ["type", "title", "detail", "code"] {
            assert!(body[member].as_str().is_some_and(|text| !text.is_empty()), "{member} of {body}");
        }
        if status == 429 || status == 503 {
            assert!(self.header("retry-after").is_some());
        }
        body["code"].as_str().unwrap().to_owned()
    }

    /// The value of a sample in a response of `/metrics`. `name` includes the labels.
    #[track_caller]
    pub fn metric<T: FromStr>(&self, name: &str) -> T {
        let text = self.text();
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
        value.unwrap_or_else(|| panic!("{name} is not in\n{text}"))
    }
}

impl fmt::Debug for Response {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", self.head, self.text())
    }
}
