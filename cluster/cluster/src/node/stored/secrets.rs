//! Removes secrets from rows, for backups that others may read.
//!
//! The rows of gateways, nodes, AWS certificates and admin tokens contain only public keys and hashes. The secrets are
//! the keys of MQTT devices and of policies, and the data that each feature removes from its own rows.

use bytes::Bytes;
use twin_storage::families::{Family, RowType, cluster};

use crate::feature::Features;
use crate::node::stored::recovery::RecoveryError;
use crate::registry::directory::ClusterRow;
use crate::registry::directory::certificates::DeviceCertificateRow;
use crate::registry::directory::tokens::TokenRow;
use crate::rows::{decode, encode};

/// Returns the row without its secrets; `None` for an Azure access policy's row, which is useless without its key.
pub fn without_secrets(
    features: &Features,
    family: Family,
    key: &[u8],
    value: Bytes,
) -> Result<Option<Bytes>, RecoveryError> {
    let row_type = RowType::of(family, key)?;
    let value = features.iter().try_fold(value, |value, feature| (feature.remove_secrets)(row_type, value))?;

    Ok(match family {
        Family::Token => {
            let row: TokenRow = decode("token", &value)?;
            row.policy.is_none().then_some(value)
        }
        Family::Cluster => match cluster::decode(key)? {
            cluster::ClusterRowKind::Cluster => {
                let row: ClusterRow = decode("cluster", &value)?;
                Some(encode(&ClusterRow { device_master_key: None, former_device_key: None, ..row }))
            }
            cluster::ClusterRowKind::DeviceCertificate(_) => {
                let row: DeviceCertificateRow = decode("certificate", &value)?;
                Some(encode(&DeviceCertificateRow { keys: Vec::new(), ..row }))
            }
            cluster::ClusterRowKind::Claim(_)
            | cluster::ClusterRowKind::AwsCertificate(_)
            | cluster::ClusterRowKind::Event(..)
            | cluster::ClusterRowKind::EventsGone
            | cluster::ClusterRowKind::AwsSession(..)
            | cluster::ClusterRowKind::SiteMove(_)
            | cluster::ClusterRowKind::SiteMark(_)
            | cluster::ClusterRowKind::SitePart(..)
            | cluster::ClusterRowKind::Change(_)
            | cluster::ClusterRowKind::ChangeSite(..)
            | cluster::ClusterRowKind::ChangeTwin(..)
            | cluster::ClusterRowKind::History(_)
            | cluster::ClusterRowKind::Will(_) => Some(value),
        },
        _ => Some(value),
    })
}
