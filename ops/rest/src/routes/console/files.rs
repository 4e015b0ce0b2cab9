//! The console, a page for people: files of `ops/console`, which are in the program and served without their comments.
//!
//! **Invariant:** the page holds an admin token, so it runs this node's own scripts only, loads nothing from elsewhere, and stands in no other
//! site's frame.

use std::sync::LazyLock;

use actix_web::http::{StatusCode, header};
use actix_web::{HttpRequest, HttpResponse};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{Context, SHA256};

use crate::request::conditional::{ConditionalRead, read_condition};
use crate::request::problem::HttpProblem;
use crate::route::routes;

routes! {
    GET "/" => page {
        scope: Public, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
    }

    GET "/console/{file:.*}" => asset {
        scope: Public, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
    }
}

/// Content policy of the page. Texts become elements only through the DOM, never through a parser.
const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; base-uri 'none'; \
                              form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

/// A file: its name, media type and content.
type ConsoleAsset = (&'static str, &'static str, &'static str);

const SCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! files {
    ($($name:literal: $media_type:expr;)*) => {
        [$(($name, $media_type, include_str!(concat!("../../../../console/", $name))),)*]
    };
}

const FILES: &[ConsoleAsset] = &files! {
    "index.html": "text/html; charset=utf-8";
    "style.css": "text/css; charset=utf-8";
    "alarms.js": SCRIPT;
    "ask.js": SCRIPT;
    "availability.js": SCRIPT;
    "boxes.js": SCRIPT;
    "change.js": SCRIPT;
    "changes.js": SCRIPT;
    "cluster.js": SCRIPT;
    "columns.js": SCRIPT;
    "csv.js": SCRIPT;
    "definitions.js": SCRIPT;
    "device-list.js": SCRIPT;
    "device-pages.js": SCRIPT;
    "device.js": SCRIPT;
    "frame.js": SCRIPT;
    "live.js": SCRIPT;
    "mutes.js": SCRIPT;
    "node.js": SCRIPT;
    "open-alarms.js": SCRIPT;
    "overruled-edits.js": SCRIPT;
    "parts.js": SCRIPT;
    "people.js": SCRIPT;
    "preview.js": SCRIPT;
    "price-list.js": SCRIPT;
    "progress.js": SCRIPT;
    "report.js": SCRIPT;
    "rules.js": SCRIPT;
    "search.js": SCRIPT;
    "session.js": SCRIPT;
    "sign-in.js": SCRIPT;
    "store-picture.js": SCRIPT;
    "store-profile.js": SCRIPT;
    "store.js": SCRIPT;
    "stores.js": SCRIPT;
    "swap.js": SCRIPT;
    "series.js": SCRIPT;
    "timeline.js": SCRIPT;
    "transfers.js": SCRIPT;
    "trouble.js": SCRIPT;
    "value-field.js": SCRIPT;
    "wave-gates.js": SCRIPT;
};

/// The files as they are served. Comments and indentation are a fifth of the scripts' compressed size.
static SERVED: LazyLock<Vec<String>> = LazyLock::new(|| {
    let served = |&(_, media_type, content): &ConsoleAsset| {
        if media_type == SCRIPT { without_comments(content) } else { content.to_owned() }
    };
    FILES.iter().map(served).collect()
});

/// Removes indentation, and the comments that have their lines to themselves. Line numbers stay.
fn without_comments(script: &str) -> String {
    let (mut kept, mut rest) = (String::new(), script);
    while let Some(line) = rest.split_inclusive('\n').next() {
        let end = line.trim_start().starts_with("/**").then(|| rest.split_once("*/")).flatten();
        if let Some((comment, after)) = end.filter(|(_, after)| after.starts_with('\n')) {
            kept.extend(comment.matches('\n'));
            rest = after;
        } else {
            let code = line.trim_start_matches(' ');
            kept.push_str(if code.starts_with("//") { "\n" } else { code });
            rest = &rest[line.len()..];
        }
    }
    kept
}

/// The ETag of all files together: scripts of two releases never meet in a page.
static ETAG: LazyLock<String> = LazyLock::new(|| {
    let mut digest = Context::new(&SHA256);
    for (.., content) in FILES {
        digest.update(content.as_bytes());
    }
    format!("\"{}\"", URL_SAFE_NO_PAD.encode(&digest.finish().as_ref()[..12]))
});

/// The page itself.
async fn page(request: HttpRequest) -> Result<HttpResponse, HttpProblem> {
    file(&request, "index.html")
}

/// A file of the page.
async fn asset(request: HttpRequest) -> Result<HttpResponse, HttpProblem> {
    file(&request, request.path().trim_start_matches("/console/"))
}

fn file(request: &HttpRequest, name: &str) -> Result<HttpResponse, HttpProblem> {
    let Some(((_, media_type, _), content)) = FILES.iter().zip(SERVED.iter()).find(|((known, ..), _)| *known == name)
    else {
        return Err(HttpProblem::new(
            StatusCode::NOT_FOUND,
            "route-not-found",
            format!("console file {name:?} not found"),
        ));
    };
    let is_known = read_condition(request, &ETAG)? == ConditionalRead::NotModified;
    let mut response = HttpResponse::build(if is_known { StatusCode::NOT_MODIFIED } else { StatusCode::OK });
    response
        .insert_header((header::ETAG, ETAG.as_str()))
        .insert_header((header::CACHE_CONTROL, "no-cache"))
        .insert_header((header::CONTENT_SECURITY_POLICY, CONTENT_POLICY))
        .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .insert_header((header::REFERRER_POLICY, "no-referrer"))
        .insert_header(("cross-origin-opener-policy", "same-origin"))
        .insert_header(("cross-origin-resource-policy", "same-origin"));
    Ok(if is_known { response.finish() } else { response.content_type(*media_type).body(content.as_str()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_comments_on_lines_of_their_own_are_removed() {
        let script = "/** a */\n  /**\n   * b\n   */\nf(/** c */ x);\n/** @type {T} */ (y);\n  // d\n  g('//');\n";
        assert_eq!(without_comments(script), "\n\n\n\nf(/** c */ x);\n/** @type {T} */ (y);\n\ng('//');\n");
    }
}
