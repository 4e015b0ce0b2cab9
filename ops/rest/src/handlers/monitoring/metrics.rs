//! `/metrics`, for Prometheus: OpenMetrics if the client prefers it, and the Prometheus text format otherwise.

use actix_web::http::header::{ACCEPT, VARY};
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};

use crate::RestState;
use crate::declaration::routes;
use crate::metrics::MetricsFormat;
use crate::request::problem::HttpProblem;

routes! {
    GET "/metrics" => metrics {
        scope: Public, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "health", operation_id = "metrics", summary = "Returns this node's Prometheus metrics, which docs/metrics.md describes",
            description = "The format is OpenMetrics if `Accept` prefers it, and Prometheus text format 0.0.4 otherwise",
            responses((status = 200, description = "The metrics", content((String = "text/plain"), (String = "application/openmetrics-text")))),
            security(()),
        )
    }
}

/// The media type of OpenMetrics, without its parameters.
const OPEN_METRICS: &str = "application/openmetrics-text";
const PLAIN: &str = "text/plain";

async fn metrics(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let accepts = request.headers().get_all(ACCEPT).filter_map(|value| value.to_str().ok());
    let format = preferred(&accepts.collect::<Vec<_>>().join(","));
    let text = rest.metrics.text(format).await.map_err(|_| HttpProblem::internal("failed to encode the metrics"))?;
    let content_type = match format {
        MetricsFormat::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        MetricsFormat::Plain => "text/plain; version=0.0.4; charset=utf-8",
    };
    Ok(HttpResponse::Ok().content_type(content_type).insert_header((VARY, "Accept")).body(text))
}

/// Chooses the format from an `Accept` header. OpenMetrics is used only if it is listed explicitly, with a quality no
/// lower than that of plain text. Wildcards get plain text, which every client can parse.
fn preferred(accept: &str) -> MetricsFormat {
    let mut open = 0.0_f32;
    let mut plain = 0.0_f32;
    for range in accept.split(',') {
        let mut parts = range.split(';').map(str::trim);
        let media_type = parts.next().unwrap_or_default();
        let quality = parts
            .filter_map(|parameter| parameter.split_once('='))
            .find(|(name, _)| name.trim().eq_ignore_ascii_case("q"))
            .map_or(1.0, |(_, value)| value.trim().parse().unwrap_or(0.0));
        if media_type.eq_ignore_ascii_case(OPEN_METRICS) {
            open = open.max(quality);
        } else if media_type.eq_ignore_ascii_case(PLAIN) {
            plain = plain.max(quality);
        }
    }
    if open > 0.0 && open >= plain { MetricsFormat::OpenMetrics } else { MetricsFormat::Plain }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_metrics_is_chosen_only_if_accept_prefers_it() {
        for accept in [
            "application/openmetrics-text",
            "Application/OpenMetrics-Text; version=1.0.0; charset=utf-8",
            "text/plain;q=0.5, application/openmetrics-text;version=1.0.0",
            // The `Accept` header of Prometheus 3.
            "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.5,application/openmetrics-text;version=0.0.1;\
             q=0.4,text/plain;version=1.0.0;escaping=allow-utf-8;q=0.3,text/plain;version=0.0.4;q=0.2,*/*;q=0.1",
        ] {
            assert_eq!(preferred(accept), MetricsFormat::OpenMetrics, "{accept}");
        }
        for accept in [
            "",
            "*/*",
            "text/html,*/*;q=0.1",
            "text/plain;version=0.0.4",
            "application/openmetrics-text;q=0",
            "application/openmetrics-text;q=much",
            "application/openmetrics-text;q=0.1, text/plain;q=0.9",
            ";;=,,",
        ] {
            assert_eq!(preferred(accept), MetricsFormat::Plain, "{accept}");
        }
    }
}
