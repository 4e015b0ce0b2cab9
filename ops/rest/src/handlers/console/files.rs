//! Serves the web console: the files of `ops/console`, which are embedded in the binary.
//!
//! **Invariant:** because the page holds an admin token, it runs only this node's own scripts, loads nothing from other
//! origins, and cannot be embedded in a frame.

use std::io::Read as _;
use std::sync::{LazyLock, OnceLock};

use actix_web::http::StatusCode;
use actix_web::http::header::{self, AcceptEncoding, Encoding};
use actix_web::{HttpMessage as _, HttpRequest, HttpResponse};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use flate2::Compression;
use flate2::bufread::GzEncoder;
use ring::digest::{Context, SHA256};
use twin_words::Language;

use crate::declaration::routes;
use crate::request::conditional::{ConditionalRead, read_condition};
use crate::request::problem::HttpProblem;

routes! {
    GET "/" => page {
        scope: Public, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
        traits: [IgnoresQuery],
    }

    GET "/console/{file:.*}" => asset {
        scope: Public, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
        traits: [IgnoresQuery],
    }
}

/// The page's Content Security Policy. Its Trusted Types directives forbid parsing strings as HTML, so elements can be
/// created only through the DOM API.
const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; base-uri 'none'; \
                              form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

macro_rules! modules {
    ($($name:literal)*) => {
        [$((concat!($name, ".js"), include_str!(concat!("../../../../console/", $name, ".js"))),)*]
    };
}

/// The file name and source of each JavaScript module.
const MODULES: &[(&str, &str)] = &modules! {
    "alarm" "alarm-test" "alarm-words" "alarms" "ask" "audit" "audit-words" "availability" "bar" "boxes" "change"
    "changes" "chart" "cluster" "cluster-map" "columns" "connection" "coverage" "csv" "definition-editor"
    "definition-forms" "definitions" "device" "device-list" "device-pages" "firmware" "first-steps" "frame" "kinds"
    "layout" "limits" "list-memory" "live" "mutes" "node" "now" "open-alarms" "overruled-edits" "parts" "people"
    "placements" "preferences" "preview" "price-check" "price-list" "progress" "report" "report-chart" "report-events"
    "rules" "search" "sentences" "series" "session" "settings-head" "sign-in" "slow-part" "steady" "store"
    "store-problems" "stores" "swap" "ticks" "timeline" "transfers" "trouble" "value-field" "values" "vocabulary"
    "wave-gates" "words"
};

struct ConsoleFile {
    name: String,
    media_type: &'static str,
    content: &'static str,
    /// The compressed content, which the first request for it computes.
    gzipped: OnceLock<Vec<u8>>,
}

impl ConsoleFile {
    fn new(name: &str, media_type: &'static str, content: &'static str) -> Self {
        Self { name: name.to_owned(), media_type, content, gzipped: OnceLock::new() }
    }

    fn gzipped(&self) -> &[u8] {
        self.gzipped.get_or_init(|| {
            let mut gzipped = Vec::new();
            let mut encoder = GzEncoder::new(self.content.as_bytes(), Compression::default());
            encoder.read_to_end(&mut gzipped).expect("compressing in memory cannot fail");
            gzipped
        })
    }
}

static FILES: LazyLock<Vec<ConsoleFile>> = LazyLock::new(|| {
    let page = [
        ConsoleFile::new("index.html", "text/html; charset=utf-8", include_str!("../../../../console/index.html")),
        ConsoleFile::new("style.css", "text/css; charset=utf-8", include_str!("../../../../console/style.css")),
    ];
    let modules = MODULES.iter().map(|(name, source)| ConsoleFile::new(name, "text/javascript; charset=utf-8", source));
    let catalogues = Language::all().map(|language| {
        ConsoleFile::new(&format!("{}.json", language.code()), "application/json", language.catalogue())
    });
    page.into_iter().chain(modules).chain(catalogues).collect()
});

/// One hash for the ETags of all files, so that a page never mixes files of two releases.
static HASH: LazyLock<String> = LazyLock::new(|| {
    let mut digest = Context::new(&SHA256);
    for file in &*FILES {
        digest.update(file.content.as_bytes());
    }
    URL_SAFE_NO_PAD.encode(&digest.finish().as_ref()[..12])
});

/// Serves `index.html`.
async fn page(request: HttpRequest) -> Result<HttpResponse, HttpProblem> {
    file(&request, "index.html")
}

/// Serves a file under `/console/`.
async fn asset(request: HttpRequest) -> Result<HttpResponse, HttpProblem> {
    file(&request, request.path().trim_prefix("/console/"))
}

fn file(request: &HttpRequest, name: &str) -> Result<HttpResponse, HttpProblem> {
    let Some(file) = FILES.iter().find(|file| file.name == name) else {
        return Err(HttpProblem::new(
            StatusCode::NOT_FOUND,
            "route-not-found",
            format!("console file {name:?} not found"),
        ));
    };

    let offered = [Encoding::gzip(), Encoding::identity()];
    let encoding = request.get_header::<AcceptEncoding>().and_then(|accepted| accepted.negotiate(offered.iter()));
    let is_gzip = encoding == Some(Encoding::gzip());
    let etag = format!("\"{}{}\"", *HASH, if is_gzip { "-gzip" } else { "" });

    let is_known = read_condition(request, &etag)? == ConditionalRead::NotModified;
    let mut response = HttpResponse::build(if is_known { StatusCode::NOT_MODIFIED } else { StatusCode::OK });
    response
        .insert_header((header::ETAG, etag))
        .insert_header((header::VARY, "Accept-Encoding"))
        .insert_header((header::CACHE_CONTROL, "no-cache"))
        .insert_header((header::CONTENT_SECURITY_POLICY, CONTENT_POLICY))
        .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .insert_header((header::REFERRER_POLICY, "no-referrer"))
        .insert_header(("cross-origin-opener-policy", "same-origin"))
        .insert_header(("cross-origin-resource-policy", "same-origin"));
    Ok(if is_known {
        response.finish()
    } else if is_gzip {
        response.content_type(file.media_type).insert_header((header::CONTENT_ENCODING, "gzip")).body(file.gzipped())
    } else {
        response.content_type(file.media_type).body(file.content)
    })
}
