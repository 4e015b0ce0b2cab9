//! The interface through which a session uses the cluster.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use twin_core::command::{LatestAttachment, TwinCommand};
use twin_core::grain::ReplyHandle;
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::limits::{ADMITTED_BYTES_MAX, PAYLOAD_BYTES_MAX};
use twin_core::numbers::{Boot, OutboxId, OwnerOrder, Version, WallTime};
use twin_core::op::Op;
use twin_core::refusal::Refusal;
use twin_core::twin::{ConfirmedAttach, RepeatedAttach};

use crate::auth::GatewayKey;
use crate::credit::NodeLoad;
use crate::frames::device::Call;
use crate::frames::fleet::{Enrol, EnrolAnswer};
use crate::frames::session::Heartbeat;
use crate::frames::survey::{Survey, SurveyAnswer};
use crate::frames::uplink::{Claim, HolderAnswer, HolderAsked, LanStatus, Release, Uplink};
use crate::link::LinkRoute;

/// The refusal message sent to gateways when their node is no longer the active node.
pub(super) const ACTIVE_NODE_CHANGED: &str = "the active node changed: connect again";

/// The node's record of a gateway's credentials; never the secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayCredential {
    /// Product key.
    pub product_key: String,
    /// The gateway's public key or certificate fingerprint.
    pub key: GatewayKey,
    /// The previous key, while it is still accepted after a rotation.
    pub previous_key: Option<GatewayKey>,
    /// The time of the lookup. A certificate that had expired by then is refused. (As with tokens, the wall clock
    /// decides only whether a credential has expired.)
    pub now: WallTime,
}

/// A hello whose proof was verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedHello {
    /// The authenticated gateway.
    pub gateway: GatewayId,
    /// The id of the gateway's outbox.
    pub outbox: OutboxId,
    /// The outbox's boot number.
    pub boot: Boot,
    /// A random value that is new for each boot.
    pub boot_nonce: [u8; 16],
    /// Name and version of the gateway's software, for display.
    pub agent: String,
    /// The gateway's remote address, for display.
    pub peer: String,
    /// The route by which the gateway is connected.
    pub way: LinkRoute,
    /// The LAN address that the gateway announces for other gateways of its site.
    pub lan: Option<String>,
    /// Whether the gateway reports that it has been trying to connect for a while, which indicates an outage.
    pub follows_outage: bool,
    /// The key with which the gateway authenticated.
    pub key: GatewayKey,
    /// The expiry of the gateway's certificate; `None` if it used a secret, or the certificate never expires.
    pub ends_at: Option<WallTime>,
}

/// An open session, as the backend knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionGrant {
    /// The session's number on this node; unique until the node restarts.
    pub session: u64,
    /// The site epoch, lineage and term in which this node leads the site's cell. A later leader of the site has a
    /// higher value.
    pub owner: OwnerOrder,
    /// Whether the site's enrolment mode is `open`.
    pub enrolment_open: bool,
}

/// One command of a batch, addressed to a twin.
pub struct SubmittedMessage {
    /// The twin that the command is for.
    pub twin: TwinId,
    /// The command, such as a gateway's numbered message or a read.
    pub command: TwinCommand,
    /// The command's estimated memory use for admission control, in bytes.
    pub bytes: usize,
    /// The handle through which the command's answer is returned.
    pub reply: ReplyHandle,
}

/// A callback that receives the response to [`SessionBackend::ask_feature`].
pub type FeatureReply = Box<dyn FnOnce(Result<Bytes, Refusal>) + Send>;

/// The node's services that a session uses. Implemented by the cluster.
pub trait SessionBackend: Send + Sync + 'static {
    /// Returns the backend that serves this site's gateways, or `None` if `self` serves them.
    fn serving(&self, site: &SiteId) -> Option<Arc<Self>> {
        let _ = site;
        None
    }

    /// Looks up a gateway's credentials. Returns `None` if they never existed or were revoked, and an error if the
    /// lookup is not possible right now. The difference matters: a gateway retries after this error, but may give up if
    /// told that its credentials are wrong.
    fn credential(
        &self,
        gateway: &GatewayId,
    ) -> impl Future<Output = Result<Option<GatewayCredential>, Refusal>> + Send;

    /// The gateway's credentials in this node's replica, if this node leads the gateway's cell. They may be stale, but
    /// are enough to admit the gateway, since [`Self::open_session`] confirms the leadership. To refuse a gateway, look
    /// it up with [`Self::credential`].
    fn local_credential(&self, gateway: &GatewayId) -> Option<GatewayCredential> {
        let _ = gateway;
        None
    }

    /// Confirms with a linearizable read, without loading the twins, attaches that a gateway has repeated. The caller
    /// must submit each unconfirmed attach as a command.
    fn confirm_attached(
        &self,
        attaches: Vec<RepeatedAttach>,
    ) -> impl Future<Output = Vec<Option<ConfirmedAttach>>> + Send {
        drop(attaches);
        async { Vec::new() }
    }

    /// Accepts or declines the enrolment of a box that has no credentials yet. The box has already proven that it holds
    /// the key in its request.
    fn enrol(&self, request: Enrol, peer: SocketAddr) -> impl Future<Output = Result<EnrolAnswer, Refusal>> + Send {
        let _ = (request, peer);
        async {
            Ok(EnrolAnswer {
                message: "this node does not support gateway enrolment".to_owned(),
                ..EnrolAnswer::default()
            })
        }
    }

    /// Tells operators that a gateway failed to authenticate, or does not exist. `how` describes the failure.
    fn credential_refused(&self, gateway: &GatewayId, peer: SocketAddr, how: &str) {
        let _ = (gateway, peer, how);
    }

    /// Tells operators that a client aborted the TLS handshake because it does not trust the node's certificate. Only
    /// the client's address is known.
    fn certificate_distrusted(&self, peer: SocketAddr, how: &str) {
        let _ = (peer, how);
    }

    /// Tells operators that messages of a batch were refused because they are for devices that the gateway did not
    /// attach, or that belong to another site. `how` describes the first refusal.
    fn messages_refused(&self, gateway: &GatewayId, count: u64, how: &str) {
        let _ = (gateway, count, how);
    }

    /// Tells operators that an MQTT message was refused. `device` is the device's id, or describes the client if it is
    /// not a device.
    fn device_message_refused(&self, gateway: &GatewayId, device: &str, how: &str) {
        let _ = (gateway, device, how);
    }

    /// Commits the outbox id and boot number of a verified hello, and opens the session. For the gateway's current
    /// outbox, the boot number must be greater than the committed number, or equal to it with the same nonce, which
    /// indicates a reconnect. Otherwise, or if the outbox was already replaced by another, the hello is refused and the
    /// gateway needs a new outbox id. An older session of the same gateway is closed as replaced.
    fn open_session(
        &self,
        hello: VerifiedHello,
        downlink: Arc<dyn Downlink>,
    ) -> impl Future<Output = Result<SessionGrant, Refusal>> + Send;

    /// Closes the session. A newer session of the same gateway is not affected.
    fn close_session(&self, gateway: &GatewayId, session: u64);

    /// Tells operators that the gateway ended its session immediately because this node is a stale leader: the gateway
    /// has already reported to a newer leader of its site, for example in a later lineage of this cluster.
    fn left_as_stale(&self, gateway: &GatewayId) {
        let _ = gateway;
    }

    /// Submits a command to a twin. `bytes` estimates the command's memory use for admission control; if the budget is
    /// exceeded, the answer is an immediate `Busy`. The commands that one session submits for one twin are executed in
    /// the order of these calls.
    fn submit(&self, twin: &TwinId, command: TwinCommand, bytes: usize, reply: ReplyHandle);

    /// Submits, like [`SessionBackend::submit`], a command that alarms wait for. It may use the share of the budgets
    /// that is reserved for alarms.
    fn submit_urgent(&self, twin: &TwinId, command: TwinCommand, bytes: usize, reply: ReplyHandle) {
        self.submit(twin, command, bytes, reply);
    }

    /// Submits the messages of one batch in order. A backend may do that more cheaply than one by one.
    fn submit_all(&self, batch: Vec<SubmittedMessage>) {
        for SubmittedMessage { twin, command, bytes, reply } in batch {
            self.submit(&twin, command, bytes, reply);
        }
    }

    /// Calls `watcher` on each committed change of a twin, until the returned guard is dropped. Returns `None` if the
    /// limit on watchers has been reached.
    fn watch(&self, twin: &TwinId, watcher: Arc<dyn TwinWatcher>) -> Option<WatchGuard> {
        let _ = (twin, watcher);
        None
    }

    /// Passes a gateway's request to a feature of the node. `reply` is called once, unless the node stops.
    fn ask_feature(&self, gateway: &GatewayId, feature: &str, body: Bytes, reply: FeatureReply) {
        let _ = (gateway, feature, body);
        reply(Err(Refusal::Invalid {
            message: "this node does not support gateway extensions, such as content downloads and local edits"
                .to_owned(),
        }));
    }

    /// Handles a device's response to a method call.
    fn call_answered(&self, gateway: &GatewayId, result: crate::frames::device::CallResult);

    /// The node's current load, which determines credit. Called for every batch, so it must be cheap.
    fn load(&self) -> NodeLoad {
        NodeLoad { budget_bytes: ADMITTED_BYTES_MAX as u64, fill_permille: 0 }
    }

    /// The approximate number of gateways that this backend serves when all are connected. Credit windows and the
    /// spread of reconnects are sized for that number from the first session on. Called for every batch, so it must be
    /// cheap.
    fn registered_gateways(&self) -> u64 {
        0
    }

    /// The time on the node's wall clock, which is sent to gateways when a session begins.
    fn wall_time(&self) -> Option<WallTime> {
        None
    }

    /// The `host:port` addresses at which gateways reach the cluster's nodes, including this node. Gateways receive and
    /// store the list when a session begins. If it is empty, gateways know only the nodes in their own options.
    fn gateway_addresses(&self) -> Vec<String> {
        Vec::new()
    }

    /// Handles a gateway's LAN status. The first status of a session is answered with [`Downlink::uplink`].
    fn lan_status(&self, gateway: &GatewayId, status: LanStatus) {
        let _ = (gateway, status);
    }

    /// Handles a gateway's claim to its site's uplink. The response is sent with [`Downlink::uplink`].
    fn uplink_claimed(&self, gateway: &GatewayId, claim: Claim) {
        let _ = (gateway, claim);
    }

    /// Handles the holder's release of its site's uplink. The response is sent with [`Downlink::uplink`].
    fn uplink_released(&self, gateway: &GatewayId, release: Release) {
        let _ = (gateway, release);
    }

    /// Handles the uplink holder's response to [`Downlink::ask_holder`].
    fn holder_answered(&self, gateway: &GatewayId, answer: HolderAnswer) {
        let _ = (gateway, answer);
    }

    /// Handles a gateway's response to [`Downlink::survey`].
    fn survey_answered(&self, gateway: &GatewayId, answer: SurveyAnswer) {
        let _ = (gateway, answer);
    }

    /// Handles a gateway's heartbeat.
    fn heartbeat(&self, gateway: &GatewayId, session: u64, heartbeat: Heartbeat);
}

/// A watcher that is notified when twins change, and reads the changes itself later. It is called with locks held, so
/// it must only record the twin's id.
pub trait TwinWatcher: Send + Sync {
    /// Notes that `twin` changed.
    fn changed(&self, twin: &TwinId);
}

/// Keeps a [`TwinWatcher`] registered until it is dropped.
pub type WatchGuard = Box<dyn Send + Sync>;

/// Limits on the payloads of method calls that a session's devices accept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallPayloadLimits {
    /// Largest payload, in bytes of JSON.
    pub bytes_max: usize,
    /// Whether any JSON text is forwarded verbatim, even text that a `Value` cannot represent.
    pub any_json: bool,
}

/// The backend's handle for sending to a session. Its methods never block, and never queue without bound: instead of
/// queueing a desired change, the session may only mark the twin as changed and fetch the delta later.
pub trait Downlink: Send + Sync {
    /// Notes that a twin's `desired` has changed, or is about to. If the twin is attached through this session, the
    /// session fetches the delta and sends it.
    fn desired_changed(&self, twin: &TwinId);

    /// Like [`Downlink::desired_changed`], but includes the change: `ops` advanced `desired` by one version, to
    /// `version`. Called in commit order. A session that has sent the previous version forwards `ops` unchanged; other
    /// sessions fetch the delta.
    fn desired_became(&self, twin: &TwinId, version: Version, ops: &[Op]) {
        let _ = (version, ops);
        self.desired_changed(twin);
    }

    /// Tells the session, and through it the gateway, that the twin has been attached elsewhere. `held` is the new
    /// attachment.
    fn roamed(&self, twin: &TwinId, held: LatestAttachment);

    /// Notes that the twin was deleted while attached through this session. A gateway finds out when its next message
    /// is refused.
    fn deleted(&self, twin: &TwinId) {
        let _ = twin;
    }

    /// Whether the session can reach this twin's device, as far as it knows. Defaults to `true`, since a gateway's
    /// attachments already say which devices it serves.
    fn serves(&self, twin: &TwinId) -> bool {
        let _ = twin;
        true
    }

    /// Whether the session has attached this device. Unlike [`Self::serves`], this is `false` for a device that a
    /// reconnected gateway has not attached again yet.
    fn has_attached(&self, twin: &TwinId) -> bool {
        self.serves(twin)
    }

    /// The limits on call payloads for this session's devices.
    fn call_payloads(&self) -> CallPayloadLimits {
        CallPayloadLimits { bytes_max: PAYLOAD_BYTES_MAX, any_json: false }
    }

    /// Sends a method call immediately. Returns `false`, and sends nothing, if the session is closing or its queue of
    /// calls is full.
    fn call(&self, call: Call) -> bool;

    /// Sends the gateway a notice for its operators; the session continues. The notice is dropped if the session's
    /// queue is full.
    fn notice(&self, code: &'static str, message: &str) {
        let _ = (code, message);
    }

    /// Sends the gateway the state of its site's uplink. A gateway that reads slowly gets only the latest state.
    fn uplink(&self, uplink: Uplink) {
        let _ = uplink;
    }

    /// Asks the gateway whether it still holds its site's uplink.
    fn ask_holder(&self, asked: HolderAsked) {
        let _ = asked;
    }

    /// Asks the gateway for its round-trip times to the survey's nodes. Returns `false` if nothing was sent, because
    /// the session is busy or is not a gateway session.
    fn survey(&self, survey: Survey) -> bool {
        let _ = survey;
        false
    }

    /// Ends the session with this code and message for the gateway.
    fn close(&self, code: &'static str, message: &str);

    /// Ends the session because another node now serves the gateway. `next` is that node's address, if known.
    fn hand_on(&self, next: Option<&str>) {
        let _ = next;
        self.close("unavailable", ACTIVE_NODE_CHANGED);
    }

    /// Like [`Self::hand_on`], when `sessions` sessions end together and their gateways should not all reconnect at
    /// once.
    fn hand_on_among(&self, next: Option<&str>, sessions: u64) {
        let _ = sessions;
        self.hand_on(next);
    }
}
