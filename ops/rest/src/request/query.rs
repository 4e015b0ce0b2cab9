//! Query parameters. An unknown parameter is refused: if it were ignored, the typo `?sit=x` would list every site.

use actix_web::HttpRequest;

use super::problem::HttpProblem;
use super::segments::percent_decode;

/// The query parameters of a request. Each occurs at most once, unless it is repeatable.
#[derive(Debug, Default)]
pub(crate) struct QueryParameters(Vec<(String, String)>);

impl QueryParameters {
    /// Parses the request's query parameters. Routing has checked their names with [`check_names`].
    pub(crate) fn of(request: &HttpRequest) -> Result<Self, HttpProblem> {
        Self::with_repeatable(request, "")
    }

    /// Like [`Self::of`], but the parameter named `repeatable` may occur more than once.
    pub(crate) fn with_repeatable(request: &HttpRequest, repeatable: &str) -> Result<Self, HttpProblem> {
        let mut parameters: Vec<(String, String)> = Vec::new();
        for (_, parameter) in self::parameters(request.query_string()) {
            let (name, value) = parameter?;
            if name != repeatable && parameters.iter().any(|(before, _)| *before == name) {
                return Err(HttpProblem::bad_request(
                    "repeated-parameter",
                    format!("query parameter {name:?} must be given only once"),
                ));
            }

            // An empty value, as forms send it in `?site=&limit=10`, counts as absent.
            if !value.is_empty() {
                parameters.push((name, value));
            }
        }

        Ok(Self(parameters))
    }

    /// The value of a parameter.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// All values of a repeatable parameter.
    pub(crate) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Parses a parameter that must be `true` or `false`.
    pub(crate) fn flag(&self, name: &str) -> Result<Option<bool>, HttpProblem> {
        match self.get(name) {
            None => Ok(None),
            Some("true") => Ok(Some(true)),
            Some("false") => Ok(Some(false)),
            Some(text) => {
                let detail = format!("query parameter {name:?} must be true or false, not {text:?}");
                Err(HttpProblem::bad_request("bad-flag", detail))
            }
        }
    }

    /// Parses a parameter that names one of `choices`.
    pub(crate) fn choice<T: Copy>(&self, name: &str, choices: &[(&str, T)]) -> Result<Option<T>, HttpProblem> {
        let Some(text) = self.get(name) else { return Ok(None) };
        choices.iter().find(|(word, _)| *word == text).map(|(_, value)| Some(*value)).ok_or_else(|| {
            let words = choices.iter().map(|(word, _)| *word).collect::<Vec<_>>().join(" or ");
            HttpProblem::bad_request("bad-parameter", format!("query parameter {name:?} must be {words}, not {text:?}"))
        })
    }

    /// Parses a parameter that must be an integer within `range`.
    pub(crate) fn number(&self, name: &str, range: std::ops::RangeInclusive<u64>) -> Result<Option<u64>, HttpProblem> {
        let Some(text) = self.get(name) else { return Ok(None) };
        let digits = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        match text.parse::<u64>() {
            Ok(number) if digits && range.contains(&number) => Ok(Some(number)),
            _ => {
                let first = range.start();
                let last = range.end();
                let detail =
                    format!("query parameter {name:?} must be an integer from {first} to {last}, not {text:?}");
                Err(HttpProblem::bad_request("bad-number", detail).with_limit(*last))
            }
        }
    }
}

/// Refuses a query string that has a parameter which is not in `known`.
pub(crate) fn check_names(query: &str, known: &[String]) -> Result<(), HttpProblem> {
    for (_, parameter) in parameters(query) {
        let (name, _) = parameter?;
        if !known.contains(&name) {
            let allowed = if known.is_empty() {
                "this route takes no query parameters".to_owned()
            } else {
                format!("allowed parameters: {}", known.join(", "))
            };
            let detail = format!("unknown query parameter {name:?}; {allowed}");
            return Err(HttpProblem::bad_request("unknown-parameter", detail));
        }
    }
    Ok(())
}

/// Iterates over a query string's parameters, yielding each one's raw text and its decoded name and value.
pub(crate) fn parameters(query: &str) -> impl Iterator<Item = (&str, Result<(String, String), HttpProblem>)> {
    let decoded = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Ok((percent_decode(&name.replace('+', " "))?, percent_decode(&value.replace('+', " "))?))
    };
    query.split('&').filter(|pair| !pair.is_empty()).map(move |pair| (pair, decoded(pair)))
}

/// Whether the query string has this parameter with a non-empty value. The value is not validated.
pub(crate) fn names(query: &str, parameter: &str) -> bool {
    let is_it = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or_default();
        !value.is_empty() && percent_decode(name).is_ok_and(|name| name == parameter)
    };
    query.split('&').any(is_it)
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::test::TestRequest;

    fn read(query: &str, known: &[&str]) -> Result<QueryParameters, HttpProblem> {
        check_names(query, &known.iter().map(ToString::to_string).collect::<Vec<_>>())?;
        QueryParameters::of(&TestRequest::with_uri(&format!("/x?{query}")).to_http_request())
    }

    #[test]
    fn parameters_are_decoded() {
        let query = read("site=a%2Eb&limit=10", &["site", "limit"]).unwrap();
        assert_eq!(query.get("site"), Some("a.b"));
        assert_eq!(query.number("limit", 1..=1000).unwrap(), Some(10));
        assert_eq!(query.number("cursor", 1..=1000).unwrap(), None);
        assert_eq!(read("site=&limit=", &["site", "limit"]).unwrap().get("site"), None);
    }

    #[test]
    fn a_flag_is_true_or_false() {
        let flag = |query: &str| read(query, &["cascade"]).unwrap().flag("cascade");
        assert_eq!((flag("").unwrap(), flag("cascade=true").unwrap()), (None, Some(true)));
        assert_eq!(flag("cascade=false").unwrap(), Some(false));
        assert!(flag("cascade=yes").is_err() && flag("cascade=1").is_err());
    }

    #[test]
    fn unknown_repeated_and_malformed_parameters_are_refused() {
        assert!(read("sit=a", &["site"]).is_err());
        assert!(read("site=a&site=b", &["site"]).is_err());
        assert!(read("site=%zz", &["site"]).is_err());
        for bad in ["0", "1001", "+5", "-1", "1.0", "ten", "99999999999999999999"] {
            assert!(read(&format!("limit={bad}"), &["limit"]).unwrap().number("limit", 1..=1000).is_err(), "{bad}");
        }
    }
}
