//! `/openapi.json`, and `/docs`, a page to try the API.

use std::sync::{Arc, LazyLock};

use actix_web::http::{StatusCode, header};
use actix_web::{HttpRequest, HttpResponse};
use serde_json::json;
use utoipa_swagger_ui::Config;

use super::description::description;
use crate::declaration::routes;
use crate::request::body::JSON;
use crate::request::problem::HttpProblem;
use crate::request::segments::percent_decode;

routes! {
    GET "/openapi.json" => get {
        scope: Public, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "health", operation_id = "openapi", summary = "Returns this OpenAPI description",
            responses((status = 200, description = "OpenAPI 3.1", body = serde_json::Value)), security(()),
        )
    }

    GET "/docs" => docs_root {
        scope: Public, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
        traits: [IgnoresQuery],
    }

    GET "/docs/{file:.*}" => docs {
        scope: Public, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
        traits: [IgnoresQuery],
    }
}

static DOCUMENT: LazyLock<String> = LazyLock::new(|| description().to_string());

/// The name of [`DOCS_DOCUMENT`] under `/docs/`.
const DOCS_DOCUMENT_FILE: &str = "openapi.json";

/// The OpenAPI description for the page at `/docs/`. Its server URL is relative, so that the page's requests keep a
/// reverse proxy's path prefix. `/openapi.json` names no server, so a saved copy can be used with any base URL.
static DOCS_DOCUMENT: LazyLock<String> = LazyLock::new(|| {
    let mut description = description();
    description["servers"] = json!([{"url": ".."}]);
    description.to_string()
});

/// The OpenAPI description that `/openapi.json` serves, for tools that need it without a running node.
pub fn openapi_json() -> String {
    DOCUMENT.clone()
}

async fn get(_: HttpRequest) -> Result<HttpResponse, HttpProblem> {
    Ok(HttpResponse::Ok().content_type(JSON).body(DOCUMENT.as_str()))
}

/// Redirects `/docs` to `/docs/`, because the page's relative URLs need the trailing slash. The `Location` is relative
/// too, to keep a reverse proxy's path prefix.
async fn docs_root(_: HttpRequest) -> Result<HttpResponse, HttpProblem> {
    Ok(HttpResponse::PermanentRedirect().insert_header((header::LOCATION, "docs/")).finish())
}

/// Content security policy of the vendored Swagger UI, whose scripts set inline styles.
const DOCS_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; connect-src 'self'; img-src 'self' data:; \
                           base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// Serves a file of the vendored Swagger UI.
async fn docs(request: HttpRequest) -> Result<HttpResponse, HttpProblem> {
    let file = percent_decode(request.uri().path().trim_start_matches("/docs/"))?;
    if file == DOCS_DOCUMENT_FILE {
        return Ok(HttpResponse::Ok().content_type(JSON).body(DOCS_DOCUMENT.as_str()));
    }
    // By default the page loads a badge from an online validator, which the content policy blocks.
    let config = Arc::new(Config::new([DOCS_DOCUMENT_FILE]).validator_url("none"));
    match utoipa_swagger_ui::serve(&file, config) {
        Ok(Some(file)) => Ok(HttpResponse::Ok()
            .insert_header((header::CONTENT_SECURITY_POLICY, DOCS_POLICY))
            .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
            .content_type(file.content_type)
            .body(file.bytes.into_owned())),
        Ok(None) => Err(HttpProblem::new(
            StatusCode::NOT_FOUND,
            "route-not-found",
            format!("file {file:?} not found in the API documentation"),
        )),
        Err(error) => Err(HttpProblem::internal(format!("failed to serve the API documentation: {error}"))),
    }
}
