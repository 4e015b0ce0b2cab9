//! Leaving secrets out of rows, for backups that others may read.
//!
//! Gateways, nodes, AWS's certificates and admin tokens have public keys and hashes only. Secrets are the keys of MQTT devices and of policies.

use bytes::Bytes;
use twin_storage::families::{Family, cluster};

use crate::directory::ClusterRow;
use crate::directory::certificates::DeviceCertificateRow;
use crate::directory::tokens::TokenRow;
use crate::recovery::RecoveryError;
use crate::rows::{decode, encode};

/// The row without its secret; `None`: nothing would be left of use, as of a policy, which is its key.
pub fn without_secrets(family: Family, key: &[u8], value: Bytes) -> Result<Option<Bytes>, RecoveryError> {
    Ok(match family {
        Family::Token => {
            let row: TokenRow = decode("token", &value)?;
            row.policy.is_none().then_some(value)
        }
        Family::Cluster => match cluster::decode(key)? {
            cluster::About::Cluster => {
                let row: ClusterRow = decode("cluster", &value)?;
                Some(encode(&ClusterRow { device_master_key: None, former_device_key: None, ..row }))
            }
            cluster::About::DeviceCertificate(_) => {
                let row: DeviceCertificateRow = decode("certificate", &value)?;
                Some(encode(&DeviceCertificateRow { keys: Vec::new(), ..row }))
            }
            cluster::About::Claim(_)
            | cluster::About::AwsCertificate(_)
            | cluster::About::Event(..)
            | cluster::About::EventsGone
            | cluster::About::AwsSession(..)
            | cluster::About::SiteMove(_)
            | cluster::About::SiteMark(_)
            | cluster::About::SitePart(..)
            | cluster::About::Change(_)
            | cluster::About::ChangeSite(..)
            | cluster::About::ChangeTwin(..)
            | cluster::About::History(_)
            | cluster::About::Will(_) => Some(value),
        },
        _ => Some(value),
    })
}
