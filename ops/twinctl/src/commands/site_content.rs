//! `twinctl site content`, and the content rate option of `twinctl site put`.

use twin_api::content::SiteContent;
use twin_client::{ApiPath, Method, Request};

use crate::cli::ContentRate;
use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::{TextTable, printable};

/// Shows the incomplete content downloads of a site's gateways.
pub(super) fn show(client: &Client, output: ResultPrinter, id: &str) -> Result<(), CommandError> {
    let answer = client.get(ApiPath::new("sites").segment(id)?.segment("content")?)?;
    if output.json {
        return output.document(&answer.body);
    }

    let site: SiteContent = answer.read()?;
    let mut table = TextTable::new(&["CONTENT", "SIZE", "GATEWAY", "HAS", "STATE"]);
    for item in site.items {
        let state = match (item.from, item.free_bytes) {
            (Some(neighbour), _) => format!("{} from {neighbour}", item.state),
            (None, Some(free_bytes)) => format!("{}: only {} of the cache can be freed", item.state, size(free_bytes)),
            (None, None) => item.state,
        };
        let percent =
            item.size_bytes.and_then(|size_bytes| item.have_bytes.saturating_mul(100).checked_div(size_bytes));
        table.row([
            item.name.unwrap_or(item.sha256),
            item.size_bytes.map_or_else(|| "-".to_owned(), size),
            item.gateway,
            format!("{} %", percent.unwrap_or(0)),
            if item.prefetch { format!("{state} (prefetch)") } else { state },
        ]);
    }
    output::text(&table.render())?;

    let since = printable(&site.since);
    let line = size(site.line_bytes);
    let copied = size(site.copied_bytes);
    let rate = rate_text(site.bytes_per_second);
    output::line(&format!(
        "since {since}: {line} downloaded from the cluster, {copied} from neighbouring gateways; content rate {rate}"
    ))
}

/// Sets a site's content rate, if one is given, and returns it formatted for display.
pub(super) fn set_rate(client: &Client, id: &str, rate: Option<ContentRate>) -> Result<String, CommandError> {
    let Some(ContentRate(rate)) = rate else { return Ok(String::new()) };
    let request = Request::new(Method::PUT, ApiPath::new("sites").segment(id)?.segment("content-rate")?);
    client.ask(request.json_of(&twin_api::content::ContentRate { bytes_per_second: rate }))?;
    Ok(format!("  content rate {}", rate_text(rate)))
}

fn rate_text(rate: Option<u64>) -> String {
    match rate {
        None => "auto".to_owned(),
        Some(0) => "0 (paused)".to_owned(),
        Some(rate) => format!("{}/s", size(rate)),
    }
}

fn size(bytes: u64) -> String {
    match bytes {
        0..1000 => format!("{bytes} B"),
        1000..1_000_000 => format!("{} kB", bytes / 1000),
        _ => format!("{:.1} MB", bytes as f64 / 1e6),
    }
}
