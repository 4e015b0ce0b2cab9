//! Disconnects devices whose login is no longer valid, because their token has expired or their credentials have
//! changed.

use std::sync::Arc;

use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use twin_core::credentials::{AuthenticationMethod, DeviceCredentials, GroupCredential};
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_transports::auth::Thumbprints;
use twin_transports::server::SessionBackend;

use crate::ended::{DISABLED, GROUP_ENDED, KEY_REPLACED, OTHER_CREDENTIALS, TOKEN_ENDED};
use crate::groups::GroupEvidence;
use crate::keys::{DeviceKey, MasterKey};
use crate::limits::{LOGIN_CHECK_BATCH, LOGIN_CHECK_INTERVAL};
use crate::options::CredentialLookup;
use crate::serve::MqttServerState;

/// The credentials with which a device logged in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LoginEvidence {
    /// The device's own key, if the device sent the key as its password or used it to sign its token.
    pub(crate) key: Option<DeviceKey>,
    /// The thumbprints of the device's certificate, if any of them matches a thumbprint imported for the device.
    pub(crate) thumbprints: Option<Thumbprints>,
    /// The credentials that were registered for the device at login.
    pub(crate) credentials: DeviceCredentials,
    /// The expiry time of the device's SAS token; `None` if the device logged in without one.
    pub(crate) token_ends_at: Option<WallTime>,
    /// The evidence to check against a group credential, if the device's login depends on a group credential.
    pub(crate) group: Option<GroupEvidence>,
}

impl LoginEvidence {
    /// Returns the evidence that a group credential must accept, or `None` if the login does not depend on a group
    /// credential. Fails if the login needs a group credential but no group credential can admit the device.
    /// `following` lists the imported credentials of the device that depend on a group credential.
    pub(crate) fn group_needed(&self, following: &[Vec<u8>]) -> Result<Option<&GroupEvidence>, &'static str> {
        if matches!(self.credentials.proof, AuthenticationMethod::DerivedKey | AuthenticationMethod::Certificate(_)) {
            return Ok(self.group.as_ref());
        }

        let is_shown = |credential: &Vec<u8>| {
            self.key.as_ref().is_some_and(|key| key.as_bytes() == credential)
                || self.thumbprints.is_some_and(|thumbprints| thumbprints.has(credential))
        };
        if (self.key.is_some() || self.thumbprints.is_some()) && !following.iter().any(is_shown) {
            Ok(None)
        } else if following.is_empty() {
            Err("the device has credentials of its own, so no group credential admits it")
        } else {
            self.group
                .as_ref()
                .map(Some)
                .ok_or("the imported certificate follows a group, and no group's CA accepts it")
        }
    }

    /// Returns whether the login depends on a group credential that was deleted, or edited to exclude the device.
    fn has_lost_group(
        &self,
        groups: &[GroupCredential],
        following: &[Vec<u8>],
        device: &TwinId,
        site: &SiteId,
    ) -> bool {
        !self
            .group_needed(following)
            .is_ok_and(|needed| needed.is_none_or(|proof| proof.is_admitted(groups, device, site)))
    }

    /// Returns why the login is no longer valid, or `None` if it still is.
    fn ended(
        &self,
        device: &TwinId,
        registered: &dyn CredentialLookup,
        master: Option<&MasterKey>,
        now: WallTime,
    ) -> Option<&'static str> {
        if self.token_ends_at.is_some_and(|ends_at| ends_at <= now) {
            return Some(TOKEN_ENDED);
        }
        if let (Some(key), Some(master)) = (&self.key, master)
            && !master.accepted_keys_of(device, &self.credentials.proof).contains(key)
        {
            return Some(KEY_REPLACED);
        }
        match registered.of_device(device) {
            Some(credentials) if credentials.is_disabled => Some(DISABLED),
            Some(credentials) if credentials != self.credentials => Some(OTHER_CREDENTIALS),
            // Credentials that are temporarily unreadable do not end the login.
            _ => None,
        }
    }
}

/// Checks the logins of all connected devices periodically, until the server stops.
pub(crate) async fn run<B: SessionBackend>(server: Arc<MqttServerState<B>>, stop: CancellationToken) {
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep_until(Instant::now() + LOGIN_CHECK_INTERVAL) => {}
        }

        let connected = server.sites.connected();
        for some in connected.chunks(LOGIN_CHECK_BATCH) {
            let now = server.options.clock.wall();
            let master = (server.options.master_key)();
            let groups = server.options.certificates.groups();
            let following = server.options.certificates.following();

            for (site, device, link) in some {
                let Some(evidence) = link.admission() else { continue };
                let following =
                    following.as_ref().and_then(|rule| rule(device, Some(site), &evidence.credentials.proof));
                let has_lost_group = groups
                    .as_ref()
                    .zip(following)
                    .is_some_and(|(groups, following)| evidence.has_lost_group(groups, &following, device, site));

                let ended = evidence
                    .ended(device, &*server.options.certificates, master.as_ref(), now)
                    .or(has_lost_group.then_some(GROUP_ENDED));
                if let Some(why) = ended {
                    link.end(why);
                }
            }

            tokio::task::yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Registered(Option<DeviceCredentials>);

    impl CredentialLookup for Registered {
        fn of_device(&self, _: &TwinId) -> Option<DeviceCredentials> {
            self.0.clone()
        }

        fn site_of_client(&self, _: &[u8; 32]) -> Option<SiteId> {
            None
        }

        fn may_access_thing(&self, _: &[u8; 32], _: &TwinId) -> bool {
            false
        }
    }

    #[test]
    fn an_imported_certificate_needs_a_group_only_if_it_follows_one() {
        let [primary, secondary] = [vec![1; 20], vec![2; 20]];
        let credentials = DeviceCredentials::from(AuthenticationMethod::Thumbprints(vec![primary.clone(), secondary]));
        let issued = GroupEvidence::Authorities(Vec::new());
        let needs_group = |shown: Option<u8>, group: Option<&GroupEvidence>, following: &[Vec<u8>]| {
            let thumbprints = shown.map(|shown| Thumbprints { sha1: [shown; 20], sha256: [shown; 32] });
            let credentials = credentials.clone();
            let evidence =
                LoginEvidence { thumbprints, credentials, group: group.cloned(), ..LoginEvidence::default() };
            evidence.group_needed(following).map(|needed| needed.is_some()).ok()
        };
        let following = [primary];
        assert_eq!(needs_group(Some(1), Some(&issued), &[]), Some(false));
        assert_eq!(needs_group(None, Some(&issued), &[]), None, "no group overrides a device's own certificate");
        assert_eq!(needs_group(None, Some(&issued), &following), Some(true), "a renewed certificate");
        assert_eq!(needs_group(Some(1), Some(&issued), &following), Some(true));
        assert_eq!(needs_group(Some(1), None, &following), None, "the CA was deleted");
        assert_eq!(needs_group(Some(2), None, &following), Some(false), "the other certificate is still its own");
    }

    #[test]
    fn login_ends_when_token_expires_or_credentials_change() {
        let (lamp, own) = (TwinId::new("lamp").unwrap(), DeviceCredentials::default());
        let why = |token_ends_at, registered| {
            let admission = LoginEvidence { token_ends_at, ..LoginEvidence::default() };
            admission.ended(&lamp, &Registered(registered), None, WallTime::new(100))
        };
        assert_eq!((why(None, Some(own.clone())), why(Some(WallTime::new(101)), None)), (None, None));
        assert!(why(Some(WallTime::new(100)), Some(own.clone())).unwrap().contains("token"));
        assert!(why(None, Some(DeviceCredentials { is_disabled: true, ..own.clone() })).unwrap().contains("disabled"));
        let other = DeviceCredentials { proof: AuthenticationMethod::Certificate([1; 32]), is_disabled: false };
        assert!(why(None, Some(other)).unwrap().contains("credentials have changed"));
        let (old, new) = ([1; 32], [2; 32]);
        let key = Some(MasterKey::new(&old).device(&lamp));
        let admission = LoginEvidence { key, ..LoginEvidence::default() };
        let rotated = |former| {
            let master = MasterKey::new(&new).with_previous(former);
            admission.ended(&lamp, &Registered(Some(own.clone())), Some(&master), WallTime::new(100))
        };
        assert_eq!((rotated(Some(&old)), rotated(None)), (None, Some(KEY_REPLACED)));
    }
}
