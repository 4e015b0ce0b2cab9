//! Paths under `/api/v1`, built from names that may contain any character.

use crate::error::Error;

const HEX: &[u8; 16] = b"0123456789ABCDEF";

/// A path and query string under `/api/v1`.
///
/// **Invariant:** a name is always one path segment. The server percent-decodes a segment exactly once, so every
/// character that is not unreserved in RFC 3986 is percent-encoded exactly once here: `50%` is sent as `50%25`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiPath {
    text: String,
    has_query: bool,
}

impl ApiPath {
    /// Starts a path at a collection, such as `twins`. `collection` is not percent-encoded, so add names with
    /// [`Self::segment`] or [`Self::query`].
    pub fn new(collection: &str) -> Self {
        Self { text: format!("/api/v1/{collection}"), has_query: collection.contains('?') }
    }

    /// Creates a path outside `/api/v1` from an absolute path, such as `/console/token`.
    pub(crate) fn public(path: &str) -> Self {
        Self { text: path.to_owned(), has_query: false }
    }

    /// Creates a path outside `/api/v1` from a name without a leading slash, such as `healthz`.
    pub fn root(name: &str) -> Self {
        Self { text: format!("/{name}"), has_query: name.contains('?') }
    }

    /// Appends a name as one segment. Refuses an empty name, and also `.` and `..`, which would be resolved as relative
    /// paths even when encoded.
    pub fn segment(mut self, name: &str) -> Result<Self, Error> {
        if matches!(name, "" | "." | "..") {
            return Err(Error::Invalid(format!("{name:?} is not a valid name: it can't be a URL path segment")));
        }
        self.text.push('/');
        encode_into(name, &mut self.text);
        Ok(self)
    }

    /// Appends a path within a twin, such as `desired` or `desired/price/amount`. Segments are JSON pointer tokens
    /// (`~1` is a slash within a key).
    pub fn place(self, place: &str) -> Result<Self, Error> {
        place.trim_start_matches('/').split('/').try_fold(self, Self::segment)
    }

    /// Adds a query parameter.
    pub fn query(mut self, key: &str, value: &str) -> Self {
        self.text.push(if self.has_query { '&' } else { '?' });
        self.has_query = true;
        encode_into(key, &mut self.text);
        self.text.push('=');
        encode_into(value, &mut self.text);
        self
    }

    /// Adds a query parameter if it has a value.
    pub fn query_if(self, key: &str, value: Option<&str>) -> Self {
        match value {
            Some(value) => self.query(key, value),
            None => self,
        }
    }

    /// The path and query string as sent in the request line.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

fn encode_into(name: &str, text: &mut String) {
    for byte in name.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            text.push(char::from(byte));
        } else {
            text.push('%');
            text.push(char::from(HEX[usize::from(byte >> 4)]));
            text.push(char::from(HEX[usize::from(byte & 0xF)]));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn twin(id: &str) -> String {
        ApiPath::new("twins").segment(id).unwrap().as_str().to_owned()
    }

    #[test]
    fn every_character_of_a_twin_id_stays_within_one_segment() {
        assert_eq!(twin("a%20#?*b"), "/api/v1/twins/a%2520%23%3F%2Ab");
        assert_eq!(twin("!(),:=@$'+"), "/api/v1/twins/%21%28%29%2C%3A%3D%40%24%27%2B");
        assert_eq!(twin("A-z.0_9"), "/api/v1/twins/A-z.0_9");
    }

    #[test]
    fn names_that_a_server_could_not_allow_still_reach_it_as_one_segment() {
        assert_eq!(twin("a/b c"), "/api/v1/twins/a%2Fb%20c");
        assert_eq!(twin("ü"), "/api/v1/twins/%C3%BC");
    }

    #[test]
    fn folders_are_not_names() {
        for name in ["", ".", ".."] {
            let refusal = ApiPath::new("twins").segment(name).unwrap_err();
            assert!(matches!(refusal, Error::Invalid(_)), "{name:?}");
        }
    }

    #[test]
    fn a_place_is_a_section_and_pointer_tokens() {
        let path = ApiPath::new("twins").segment("a").unwrap().place("desired/price~1old/50%").unwrap();
        assert_eq!(path.as_str(), "/api/v1/twins/a/desired/price~1old/50%25");
    }

    #[test]
    fn query_values_are_encoded() {
        let path = ApiPath::new("twins").query("site", "a&b").query("cursor", "x=+/");
        assert_eq!(path.as_str(), "/api/v1/twins?site=a%26b&cursor=x%3D%2B%2F");
    }
}
