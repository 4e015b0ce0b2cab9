//! Finds the sites that a recovery would empty, because the surviving replica lacks them.

use std::collections::BTreeSet;

use twin_consensus::refusals::owner_changed;
use twin_core::ids::SiteId;
use twin_core::loss::LossKind;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::families::{Family, site as site_family};

use super::recovery::CellRecovery;
use crate::node::member_request;
use crate::node::membership::ClusterMember;
use crate::refusals::unreadable;
use crate::registry::RegistryHandle;
use crate::registry::directory::moves::MoveStep;
use crate::registry::directory::{CellChangeError, SiteRow};
use crate::rows::decode;
use crate::run_blocking;

/// The number of sites that a refusal names.
const NAMED_MAX: usize = 10;

impl CellRecovery {
    /// The sites in this node's replica of a group, each with its epoch.
    pub(crate) async fn sites(&self, group: CellId) -> Result<BTreeSet<(SiteId, u64)>, Refusal> {
        let reader = self.node.storage.lock().as_ref().and_then(|storage| storage.reader().group(group).ok());
        let reader = reader.ok_or_else(owner_changed)?;
        run_blocking(move || {
            let sites = reader.rows(Family::Site, &[]).map(|row| {
                let (key, value) = row.map_err(|error| unreadable("sites", error))?;
                let site = site_family::decode(&key).map_err(|error| unreadable("sites", error))?;
                Ok((site, decode::<SiteRow>("site", &value).map_err(|error| unreadable("sites", error))?.epoch))
            });
            sites.collect()
        })
        .await
    }
}

impl RegistryHandle {
    /// Refuses to recover a cell from a replica that lacks some of the cell's sites.
    pub(super) async fn check_sites_of(&self, survivor: &ClusterMember, cell: CellId) -> Result<(), CellChangeError> {
        let node = &self.node;
        if self.runs_earlier_release(&survivor.name)? {
            return Err(CellChangeError::OldSurvivor(survivor.name.clone()));
        }
        let present = if survivor.replica == node.membership.own.replica {
            node.cell_recovery().sites(cell).await?
        } else {
            node.ask_node(survivor.replica, member_request::Sites(cell)).await?
        };

        let mut missing = Vec::new();
        for (site, stub) in node.registry.sites_in(cell)? {
            // The recovery copies such a site from the cell that it is leaving.
            let is_arriving = node.registry.latest_move(&site)?.is_some_and(|row| row.step == MoveStep::Opening);
            if !is_arriving && !present.contains(&(site.clone(), stub.epoch)) {
                missing.push(site.to_string());
            }
        }
        if missing.is_empty() {
            return Ok(());
        }

        let effect = format!(
            "the replica on {} lacks {} of the cell's sites, which would lose all twins, gateways and records: {}. Recover from \
             another node, or restore a backup",
            survivor.name,
            missing.len(),
            missing[..missing.len().min(NAMED_MAX)].join(", ")
        );
        Err(LossKind::Devices.refusal(effect).into())
    }
}
