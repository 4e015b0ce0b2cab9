//! Disconnects devices whose login is no longer valid, because their token has expired or their credentials have
//! changed.

use std::sync::Arc;

use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use twin_core::credentials::{DeviceCredentials, GroupCredential};
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_transports::server::SessionBackend;

use crate::ended::{DISABLED, GROUP_ENDED, KEY_REPLACED, OTHER_CREDENTIALS, TOKEN_ENDED};
use crate::groups::GroupEvidence;
use crate::keys::{DeviceKey, MasterKey};
use crate::limits::{LOGIN_CHECK_BATCH, LOGIN_CHECK_INTERVAL};
use crate::options::CredentialLookup;
use crate::serve::MqttServerState;

/// The credentials with which a device logged in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LoginEvidence {
    /// The device's own key, if it sent that as its password or signed its token with it.
    pub(crate) key: Option<DeviceKey>,
    /// The credentials that were registered for the device at login.
    pub(crate) credentials: DeviceCredentials,
    /// The expiry time of the device's token.
    pub(crate) token_ends_at: Option<WallTime>,
    /// The device's proof, if a group credential admits it rather than its own.
    pub(crate) group: Option<GroupEvidence>,
}

impl LoginEvidence {
    /// Has the group credential that admitted the device been deleted, or edited to exclude it?
    fn has_lost_group(&self, groups: &[GroupCredential], device: &TwinId, site: &SiteId) -> bool {
        self.group.as_ref().is_some_and(|evidence| !evidence.is_admitted(groups, device, site))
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
            for (site, device, link) in some {
                let Some(evidence) = link.admission() else { continue };
                let has_lost_group =
                    groups.as_ref().is_some_and(|groups| evidence.has_lost_group(groups, device, site));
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
    use twin_core::credentials::AuthenticationMethod;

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
    fn login_ends_when_token_expires_or_credentials_change() {
        let (lamp, own) = (TwinId::new("lamp").unwrap(), DeviceCredentials::default());
        let why = |token_ends_at, registered| {
            let admission = LoginEvidence { key: None, credentials: own.clone(), token_ends_at, group: None };
            admission.ended(&lamp, &Registered(registered), None, WallTime::new(100))
        };
        assert_eq!((why(None, Some(own.clone())), why(Some(WallTime::new(101)), None)), (None, None));
        assert!(why(Some(WallTime::new(100)), Some(own.clone())).unwrap().contains("token"));
        assert!(why(None, Some(DeviceCredentials { is_disabled: true, ..own.clone() })).unwrap().contains("disabled"));
        let other = DeviceCredentials { proof: AuthenticationMethod::Certificate([1; 32]), is_disabled: false };
        assert!(why(None, Some(other)).unwrap().contains("credentials have changed"));
        let (old, new) = ([1; 32], [2; 32]);
        let key = Some(MasterKey::new(&old).device(&lamp));
        let admission = LoginEvidence { key, credentials: own.clone(), token_ends_at: None, group: None };
        let rotated = |former| {
            let master = MasterKey::new(&new).with_previous(former);
            admission.ended(&lamp, &Registered(Some(own.clone())), Some(&master), WallTime::new(100))
        };
        assert_eq!((rotated(Some(&old)), rotated(None)), (None, Some(KEY_REPLACED)));
    }
}
