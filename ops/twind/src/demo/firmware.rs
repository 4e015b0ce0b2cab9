//! Rolls out a small firmware to the main store's screens.

use anyhow::Context as _;
use ring::digest::{SHA256, digest};
use serde_json::json;
use twin_client::{ApiPath, ChangePlan, Client, Method, Request};
use twin_core::content::ContentId;

use super::SITE;

const ROLLOUT: &str = "screen-firmware";
const FILE: &str = "screen-2.1.bin";
/// Number of lines in the firmware image, which makes it 36 KB.
const IMAGE_LINES: usize = 1_800;

/// Uploads the image and starts its rollout, unless an earlier run did. Does blocking I/O.
pub(crate) fn roll_out(rest: &Client) -> anyhow::Result<()> {
    if rest.change(ROLLOUT)?.is_some() {
        return Ok(());
    }

    let image = "screen firmware 2.1\n".repeat(IMAGE_LINES);
    let id = ContentId::from_slice(digest(&SHA256, image.as_bytes()).as_ref()).context("not a SHA-256 hash")?;
    let path = ApiPath::new("content").segment(&id.to_string())?.query("name", FILE);
    rest.send(&Request::new(Method::PUT, path).body("application/octet-stream", image).repeatable())?;

    let mut plan = ChangePlan::default();
    plan.id = ROLLOUT.into();
    plan.condition = Some(format!("site = '{SITE}' AND tags.kind = 'screen'"));
    plan.desired = Some(json!({"firmware": format!("content/{id}/{FILE}")}));
    plan.halt_rejected_percent = Some(2.0);
    plan.prefetch = Some(std::time::Duration::from_secs(30));
    rest.start_change(&plan)?;
    Ok(())
}
