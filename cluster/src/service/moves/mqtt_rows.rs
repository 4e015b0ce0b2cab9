//! Rows of a site's MQTT devices whose keys do not name the site: they are found by looking at all of their kind.
//!
//! **Invariant:** a device that is locked out stays so wherever its site goes, also where its twin is deleted.

use bytes::Bytes;
use twin_consensus::LeaderHandle;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::Family;
use twin_storage::families::cluster::{self as cluster_family, ClusterRowKind};

use super::SiteRowKind;
use crate::FIRST_CELL;
use crate::directory::Directory;
use crate::directory::aws_certificates::AwsCertificateRow;
use crate::directory::aws_sessions::AwsSession;
use crate::limits::CERTIFICATES_PER_ENTRY;
use crate::refusals::unreadable;
use crate::rows::{decode, encode};
use crate::service::cluster::Cluster;

/// The prefix of all rows of a kind, of whichever site; `None` for kinds whose keys name the site.
pub(super) fn prefix(kind: SiteRowKind) -> Option<Bytes> {
    match kind {
        SiteRowKind::AwsSessions => Some(cluster_family::aws_sessions()),
        SiteRowKind::AwsCertificates => Some(cluster_family::aws_certificates()),
        SiteRowKind::Credentials => Some(cluster_family::device_certificates()),
        SiteRowKind::Gateways | SiteRowKind::Devices | SiteRowKind::Twins | SiteRowKind::Changes => None,
    }
}

/// Does a row behind such a prefix belong to the site? The credentials of a device that has a twin go with the twin's rows instead.
pub(super) fn is_of_site(directory: &Directory, site: &SiteId, key: &[u8], value: &Bytes) -> Result<bool, Refusal> {
    let broken = |error: &dyn std::fmt::Display| unreadable("a site that moves", error);
    Ok(match cluster_family::decode(key).map_err(|error| broken(&error))? {
        ClusterRowKind::AwsSession(..) => {
            decode::<AwsSession>("session", value).map_err(|error| broken(&error))?.site == *site
        }
        ClusterRowKind::AwsCertificate(_) => {
            decode::<AwsCertificateRow>("certificate", value).map_err(|error| broken(&error))?.site == *site
        }
        ClusterRowKind::DeviceCertificate(device) => directory.is_claimed_without_twin(site, &device)?,
        _ => false,
    })
}

impl Cluster {
    /// Deletes these rows of a site that has left, whose twins are deleted. The registry goes on saying which site a certificate has.
    pub(super) async fn forget_mqtt_rows(&self, lead: &LeaderHandle, site: &SiteId) -> Result<(), Refusal> {
        let stub = encode(&AwsCertificateRow { site: site.clone(), all_things: false, things: Vec::new() });
        for kind in [SiteRowKind::AwsSessions, SiteRowKind::AwsCertificates, SiteRowKind::Credentials] {
            let stays = kind == SiteRowKind::AwsCertificates && self.inner.id == FIRST_CELL;
            let mut after = None;
            loop {
                // A certificate that is revoked meanwhile gets no stub.
                let writing = self.inner.directory.writing_under(lead).await?;
                let (keys, next) = self.keys_of_site(site, kind, after).await?;
                let change = |key: &Bytes| {
                    if stays {
                        RowChange::put(Family::Cluster, key.clone(), stub.clone())
                    } else {
                        RowChange::delete(Family::Cluster, key.clone())
                    }
                };
                if !keys.is_empty() {
                    writing.commit(keys.iter().map(change).collect()).await?;
                }
                drop(writing);
                self.inner.cell.passivate(lead, &devices_of(keys.iter())).await?;
                if next.is_none() {
                    break;
                }
                after = next;
            }
        }
        Ok(())
    }

    /// Keys of the site's rows among a page of a kind, and the key behind which the next page begins.
    async fn keys_of_site(
        &self,
        site: &SiteId,
        kind: SiteRowKind,
        after: Option<Bytes>,
    ) -> Result<(Vec<Bytes>, Option<Bytes>), Refusal> {
        let (directory, reader, site) = (self.inner.directory.clone(), self.inner.cell.reader().clone(), site.clone());
        let read = move || {
            let Some(prefix) = prefix(kind) else { return Ok((Vec::new(), None)) };
            let scan = reader.scan(Family::Cluster, &prefix, after.as_deref(), CERTIFICATES_PER_ENTRY);
            let scan = scan.map_err(|error| unreadable("a site that has moved", error))?;
            let mut keys = Vec::new();
            for (key, value) in &scan.rows {
                if is_of_site(&directory, &site, key, value)? {
                    keys.push(key.clone());
                }
            }
            Ok((keys, scan.rows.into_iter().last().filter(|_| scan.more).map(|(key, _)| key)))
        };
        tokio::task::spawn_blocking(read).await.unwrap_or_else(|_| Err(owner_changed()))
    }
}

/// The devices whose credentials are among these keys of the family `Cluster`.
pub(super) fn devices_of<'a>(keys: impl Iterator<Item = &'a Bytes>) -> Vec<TwinId> {
    let device = |key: &Bytes| match cluster_family::decode(key) {
        Ok(ClusterRowKind::DeviceCertificate(device)) => Some(device),
        _ => None,
    };
    keys.filter_map(device).collect()
}
