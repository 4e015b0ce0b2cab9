//! Tests gateway attachments to twins that are deleted, recreated in other sites, and moved between cells.

use std::assert_matches;

use twin_cluster_harness::cells::{add_cell, leader};
use twin_cluster_harness::moves::{Cells, new_site};
use twin_cluster_harness::nodes::Three;
use twin_core::command::{CommandAnswer, MessageSender, Precondition, TwinCommand};
use twin_core::ids::{GatewayId, GatewayName, SiteId};
use twin_core::numbers::{AttachmentNo, Boot, OutboxId, Stay};
use twin_core::refusal::Refusal;

use super::moves::Random;

/// The history of a twin id across all its incarnations.
#[derive(Clone, Copy, Default)]
struct IdHistory {
    /// The index of the site that currently has a twin with this id.
    owner: Option<usize>,
    attachment: u64,
    desired_version: u64,
}

/// Builds an attach command from a gateway that has seen no earlier attachment, so that attachment numbers increase
/// only if the cells remember them.
fn attach(site: &SiteId, stay: Stay) -> TwinCommand {
    let gateway = GatewayId { site: site.clone(), name: GatewayName::new("g1").unwrap() };
    let sender = MessageSender { gateway, outbox: OutboxId([1; 16]), stay };
    TwinCommand::attach(sender, AttachmentNo::new(0))
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn attachment_numbers_rise_across_deletions_site_changes_moves_and_failovers() {
    let three = Three::start().await;
    let leads = three.active(|_| true).await;
    add_cell(&three, "berlin", (leads + 1) % 3).await;
    let cells = Cells::of(&three).await;
    let sites = ["default", "store-1", "store-2"].map(|site| SiteId::new(site).unwrap());
    for site in &sites[1..] {
        new_site(&cells.first, site).await;
    }
    let mut is_in_berlin = [false; 3];
    let (mut ids, mut random) = ([IdHistory::default(); 6], Random(0x9e37_79b9));
    for counter in 1..=8 {
        let stay = Stay { boot: Boot::new(1), counter };
        for (number, history) in ids.iter_mut().enumerate() {
            let id = format!("id-{number}");
            let owner = history.owner.unwrap_or_else(|| random.below(sites.len()));
            let site = &sites[owner];
            if history.owner.is_none() {
                cells.set(site, &id, 1).await;
            }
            let answer = cells.ask(site, &id, || attach(site, stay)).await;
            let Ok(CommandAnswer::Attached { attachment, desired_version, .. }) = answer else {
                panic!("{id} in {site}, stay {counter}: {answer:?}");
            };
            let (attachment, desired_version) = (attachment.get(), desired_version.get());
            assert!(attachment > history.attachment, "{id} in {site}: {attachment} follows {}", history.attachment);
            let least = history.desired_version + u64::from(history.owner.is_none());
            assert!(desired_version >= least, "{id} in {site}: version {desired_version} is below {least}");
            *history = IdHistory { owner: Some(owner), attachment, desired_version };
            if random.below(2) == 0 {
                let deleted = cells.ask(site, &id, || TwinCommand::Delete { precondition: Precondition::None }).await;
                assert_matches!(deleted, Ok(_) | Err(Refusal::NotFound { .. }));
                history.owner = None;
            }
        }
        let moving = 1 + random.below(2);
        is_in_berlin[moving] = !is_in_berlin[moving];
        cells.move_to(&sites[moving], if is_in_berlin[moving] { "berlin" } else { "first" }).await;
        if counter % 3 == 0 {
            let parts = if counter == 3 { &cells.berlin } else { &cells.first };
            parts[leader(parts, |_| true).await].usurp().await;
        }
    }
    drop(cells);
    three.stop().await;
}
