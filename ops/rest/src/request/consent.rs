//! The query parameters by which a caller accepts a loss.

use actix_web::{HttpMessage as _, HttpRequest};
use twin_core::loss::{Consent, LossKind};

use super::problem::HttpProblem;
use super::query::{QueryParameters, parameters};

/// `discard` lists the accepted kinds of loss. `checked` is the revision at which `config:test` checked the plan that
/// the request belongs to.
pub(crate) const CONSENT_PARAMETERS: [&str; 2] = ["discard", "checked"];

/// Parses a request's consent, and stores it for [`consent`].
pub(crate) fn read_consent(request: &HttpRequest) -> Result<(), HttpProblem> {
    // Only a price list's `column` may be repeated.
    let query = QueryParameters::with_repeatable(request, "column")?;
    let mut consent = Consent::default();
    consent.checked_at = query.number("checked", 0..=u64::MAX)?;

    for name in query.get("discard").into_iter().flat_map(|names| names.split(',')) {
        let kind = LossKind::ALL.into_iter().find(|kind| kind.name() == name).ok_or_else(|| {
            let known = LossKind::ALL.map(LossKind::name).join(", ");
            HttpProblem::bad_request("bad-parameter", format!("discard takes a list of {known}, not {name:?}"))
        })?;
        consent = consent.with(kind);
    }

    request.extensions_mut().insert(consent);
    Ok(())
}

/// The losses that a request accepts.
pub(crate) fn consent(request: &HttpRequest) -> Consent {
    request.extensions().get().copied().unwrap_or_default()
}

/// A request's path, with only its consent as the query. For the parts of a batch that go to other cells.
pub(crate) fn path_with_consent(request: &HttpRequest) -> String {
    let given = parameters(request.query_string())
        .filter(|(_, parameter)| parameter.as_ref().is_ok_and(|(name, _)| CONSENT_PARAMETERS.contains(&&**name)));
    let query = given.map(|(text, _)| text).collect::<Vec<_>>().join("&");
    if query.is_empty() { request.path().to_owned() } else { format!("{}?{query}", request.path()) }
}
