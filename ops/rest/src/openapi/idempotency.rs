//! `Idempotency-Key` in the OpenAPI description.

use utoipa::openapi::header::HeaderBuilder;
use utoipa::openapi::path::{Operation, ParameterIn};
use utoipa::openapi::{RefOr, ResponseBuilder};

use super::description::text_parameter;

/// Describes the effect of an idempotency key on a write of a twin.
pub(crate) const TWIN_KEYS: &str = "A client-chosen key that makes this write safe to retry. A retry with the same key has no further effect and \
     gets the original response, with `Idempotency-Replayed: true`. Reusing the key with a different body or \
     precondition gets 422. A twin keeps eight keys for writes, each for at least five minutes; while all eight are \
     in use, a write with a new key gets 429. Deleting a twin deletes its keys, so a PUT that is retried after a \
     DELETE recreates the twin. Send an etag in `If-Match` so that a retry cannot affect a recreated twin";

/// Describes the effect of an idempotency key on a request that creates a secret.
pub(crate) const CREDENTIAL_KEYS: &str = "A client-chosen key that prevents duplicates. A retry creates nothing and gets 409 `idempotency-key-spent`, because \
     secrets are not stored and cannot be shown again; the response explains how to proceed. Reusing the key with a \
     different body gets 422 `idempotency-key-reused`. Eight keys are kept per gateway and 64 for tokens, each for at \
     least five minutes; while all are in use, a new key gets 429";

/// Adds the `Idempotency-Key` header to an operation, with the related responses. `what` describes the key's effect.
pub(super) fn describe_key(operation: &mut Operation, what: &str) {
    let pattern = r#"^(?!\.{1,2}$)([!#-\[\]-~]{1,64}|"[!#-\[\]-~]{1,64}")$"#;
    let parameter = text_parameter("Idempotency-Key", ParameterIn::Header, what, (1, 66, pattern));
    operation.parameters.get_or_insert_default().push(RefOr::T(parameter));
    let responses = &mut operation.responses.responses;
    for status in ["200", "201", "202"] {
        if let Some(RefOr::T(response)) = responses.get_mut(status) {
            let header = |text: &str| RefOr::T(HeaderBuilder::new().description(Some(text)).build());
            let outcome =
                "For a write with an idempotency key: the resulting versions and etag, as an RFC 9651 dictionary";
            response.headers.insert("Idempotency-Outcome".to_owned(), header(outcome));
            let replayed = "`true` if the write had already been applied and was not repeated; the body shows the twin's current state";
            response.headers.insert("Idempotency-Replayed".to_owned(), header(replayed));
        }
    }
    let reused = || {
        RefOr::T(
            ResponseBuilder::new().description("The idempotency key was already used for a different request").build(),
        )
    };
    responses.entry("422".to_owned()).or_insert_with(reused);
}
