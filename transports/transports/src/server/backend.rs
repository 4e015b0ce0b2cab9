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
use crate::frames::uplink::{Claim, HolderAnswer, HolderAsked, Release, Uplink};
use crate::link::LinkRoute;

/// The message to gateways whose node is no longer the active one.
pub(super) const HANDED_ON: &str = "the active node changed: connect again";

/// The node's record of a gateway's credentials; never the secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayCredential {
    /// Product key.
    pub product_key: String,
    /// The gateway's public key or certificate fingerprint.
    pub key: GatewayKey,
    /// The key before it, while that still works.
    pub ending_key: Option<GatewayKey>,
    /// When this was looked up: a certificate that had ended by then is refused. (As with tokens, the wall clock decides about the end
    /// of a credential, and about nothing else.)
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
    /// New for each boot.
    pub boot_nonce: [u8; 16],
    /// Software, for people.
    pub agent: String,
    /// The gateway's remote address, for display.
    pub peer: String,
    /// The route by which the gateway is connected.
    pub way: LinkRoute,
    /// The LAN address that the gateway announces for other gateways of its site.
    pub lan: Option<String>,
    /// The gateway says that it has been trying to connect for a while.
    pub follows_outage: bool,
    /// The key that its proof was made with.
    pub key: GatewayKey,
    /// When the certificate ends that it showed, if it did and that has an end.
    pub ends_at: Option<WallTime>,
}

/// An open session, as the backend knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionGrant {
    /// Number of the session on this node; unique for the node's run.
    pub session: u64,
    /// Position of this owner among all owners.
    pub owner: OwnerOrder,
    /// The site's enrolment is open.
    pub enrolment_open: bool,
}

/// A numbered message on its way to its twin.
pub struct SubmittedMessage {
    /// The twin that the command is for.
    pub twin: TwinId,
    /// A [`TwinCommand::State`] or [`TwinCommand::Event`].
    pub command: TwinCommand,
    /// The command's weight for admission, in bytes.
    pub bytes: usize,
    /// The destination of the answer.
    pub reply: ReplyHandle,
}

/// Takes the response to [`SessionBackend::ask_feature`].
pub type FeatureReply = Box<dyn FnOnce(Result<Bytes, Refusal>) + Send>;

/// The node's side of things, as a session sees it. Implemented by the cluster.
pub trait SessionBackend: Send + Sync + 'static {
    /// The backend that serves the gateways of this site, where that is not this one.
    fn serving(&self, site: &SiteId) -> Option<Arc<Self>> {
        let _ = site;
        None
    }

    /// Credentials of a gateway; `None` if there is none (never existed, or revoked). Refused where that cannot be known now: a gateway that
    /// gets this comes back, and one whose credentials are wrong may not.
    fn credential(
        &self,
        gateway: &GatewayId,
    ) -> impl Future<Output = Result<Option<GatewayCredential>, Refusal>> + Send;

    /// The credentials in this node's replica, if it leads the gateway's cell. They may admit a gateway, since [`Self::open_session`] confirms the
    /// leadership. A refusal must rest on [`Self::credential`].
    fn local_credential(&self, gateway: &GatewayId) -> Option<GatewayCredential> {
        let _ = gateway;
        None
    }

    /// Confirms one gateway's attaches without loading their twins, as a linearizable read. Those without a result must be submitted.
    fn confirm_attached(
        &self,
        attaches: Vec<RepeatedAttach>,
    ) -> impl Future<Output = Vec<Option<ConfirmedAttach>>> + Send {
        drop(attaches);
        async { Vec::new() }
    }

    /// Decides on a box without credentials, which has proven that it holds the key in its request.
    fn enrol(&self, request: Enrol, peer: SocketAddr) -> impl Future<Output = Result<EnrolAnswer, Refusal>> + Send {
        let _ = (request, peer);
        async {
            Ok(EnrolAnswer {
                message: "this node does not support gateway enrolment".to_owned(),
                ..EnrolAnswer::default()
            })
        }
    }

    /// A proof did not hold, or there is no such gateway. `how` says what was shown. For the operators.
    fn credential_refused(&self, gateway: &GatewayId, peer: SocketAddr, how: &str) {
        let _ = (gateway, peer, how);
    }

    /// The other side ended the handshake because it does not trust the node's certificate. Who it is it has not said. For the operators.
    fn certificate_distrusted(&self, peer: SocketAddr, how: &str) {
        let _ = (peer, how);
    }

    /// Messages of a batch were refused that a gateway only sends if they are not its own: of a device that it did not attach, or that
    /// another site has. `how` says what was wrong with the first of them. For the operators.
    fn messages_refused(&self, gateway: &GatewayId, count: u64, how: &str) {
        let _ = (gateway, count, how);
    }

    /// Tells operators that an MQTT message was refused. `device` names the device, or a client that is not one.
    fn device_message_refused(&self, gateway: &GatewayId, device: &str, how: &str) {
        let _ = (gateway, device, how);
    }

    /// Commits the outbox and the boot of a verified hello and opens the session. A boot that is not above the committed one
    /// (or equal with the same nonce: a reconnect) is refused: the gateway needs a new outbox id. An older session of the same
    /// gateway is closed as replaced.
    fn open_session(
        &self,
        hello: VerifiedHello,
        downlink: Arc<dyn Downlink>,
    ) -> impl Future<Output = Result<SessionGrant, Refusal>> + Send;

    /// The session is over. Does nothing to a newer session of the same gateway.
    fn close_session(&self, gateway: &GatewayId, session: u64);

    /// The gateway ended its session at once, as it has reported to a later life of this cluster. For the operators.
    fn left_as_stale(&self, gateway: &GatewayId) {
        let _ = gateway;
    }

    /// Gives a command to a twin. `bytes` is what it weighs for admission (its encoded size); past the budget the answer is
    /// `Busy` at once. The commands that one session submits for one twin are carried out in the order of these calls.
    fn submit(&self, twin: &TwinId, command: TwinCommand, bytes: usize, reply: ReplyHandle);

    /// Submits, like [`SessionBackend::submit`], a command that alarms wait for: it may use the share of the budgets that
    /// is kept for them.
    fn submit_urgent(&self, twin: &TwinId, command: TwinCommand, bytes: usize, reply: ReplyHandle) {
        self.submit(twin, command, bytes, reply);
    }

    /// Gives the messages of one batch to their twins, in their order: [`SessionBackend::submit`] for each, at less cost.
    fn submit_all(&self, batch: Vec<SubmittedMessage>);

    /// Calls `watcher` at each committed change of a twin, until what this gives is dropped. `None`: as many watch as may.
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

    /// A device's answer to a method call.
    fn call_answered(&self, gateway: &GatewayId, result: crate::frames::device::CallResult);

    /// How full the node is: what credit goes by. Asked for every batch, so it must be cheap.
    fn load(&self) -> NodeLoad {
        NodeLoad { budget_bytes: ADMITTED_BYTES_MAX as u64, fill_permille: 0 }
    }

    /// The time on the node's wall clock. Gateways get it when a session begins.
    fn wall_time(&self) -> Option<WallTime> {
        None
    }

    /// The `host:port` addresses at which gateways reach the cluster's nodes, this one included. Gateways get them when a session begins,
    /// and keep them. If empty, they know only the nodes in their options.
    fn gateway_addresses(&self) -> Vec<String> {
        Vec::new()
    }

    /// A gateway wants to hold its store's uplink. [`Downlink::uplink`] answers it.
    fn uplink_claimed(&self, gateway: &GatewayId, claim: Claim) {
        let _ = (gateway, claim);
    }

    /// Called when the holder of a store's uplink stops. [`Downlink::uplink`] answers it.
    fn uplink_released(&self, gateway: &GatewayId, release: Release) {
        let _ = (gateway, release);
    }

    /// The holder of an uplink answers [`Downlink::ask_holder`].
    fn holder_answered(&self, gateway: &GatewayId, answer: HolderAnswer) {
        let _ = (gateway, answer);
    }

    /// Takes a gateway's answer to [`Downlink::survey`].
    fn survey_answered(&self, gateway: &GatewayId, answer: SurveyAnswer) {
        let _ = (gateway, answer);
    }

    /// A heartbeat arrived.
    fn heartbeat(&self, gateway: &GatewayId, session: u64, heartbeat: Heartbeat);
}

/// Hears that twins changed, and looks for itself what did. Called with locks held: it only takes a note.
pub trait TwinWatcher: Send + Sync {
    /// Notes that `twin` changed.
    fn changed(&self, twin: &TwinId);
}

/// Keeps a [`TwinWatcher`] in its place until it is dropped.
pub type WatchGuard = Box<dyn Send + Sync>;

/// Payloads of method calls that a session's devices take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallPayloadLimits {
    /// Largest, in bytes of JSON.
    pub bytes_max: usize,
    /// Whether any JSON text is taken as written, also one that no value stands for.
    pub any_json: bool,
}

/// The backend's handle for sending to a session. Calls never block and never queue without bound: a desired change is only a note that
/// there is something newer to fetch.
pub trait Downlink: Send + Sync {
    /// `desired` of a twin is (being) newer than before; the session fetches the delta and sends it if the twin is attached
    /// through it.
    fn desired_changed(&self, twin: &TwinId);

    /// Notes a change like [`Downlink::desired_changed`], with what changed: `desired` became `version`, which is one above what
    /// it was, by these operations. Called in the order of the commits. A session that knows the version before sends them as
    /// they are; any other takes it for the note that it is.
    fn desired_became(&self, twin: &TwinId, version: Version, ops: &[Op]) {
        let _ = (version, ops);
        self.desired_changed(twin);
    }

    /// The twin is no longer attached through this session, but as `held` says. The gateway hears of it.
    fn roamed(&self, twin: &TwinId, held: LatestAttachment);

    /// The twin was deleted while it was attached through this session. A gateway learns it from the refusal of what it sends next.
    fn deleted(&self, twin: &TwinId) {
        let _ = twin;
    }

    /// Is this twin's device there, as far as the session can tell? A gateway says by its attachments which devices it serves.
    fn serves(&self, twin: &TwinId) -> bool {
        let _ = twin;
        true
    }

    /// Has the session attached this device? Unlike [`Self::serves`], that is not so for a device that a gateway has yet to attach again.
    fn has_attached(&self, twin: &TwinId) -> bool {
        self.serves(twin)
    }

    /// Payloads of calls that the session's devices take.
    fn call_payloads(&self) -> CallPayloadLimits {
        CallPayloadLimits { bytes_max: PAYLOAD_BYTES_MAX, any_json: false }
    }

    /// Sends a method call now; `false` if the session is closing or its queue of calls is full (then it was not sent).
    fn call(&self, call: Call) -> bool;

    /// Sends the gateway a notice for its people; the session goes on. Lost where the session cannot take it.
    fn notice(&self, code: &'static str, message: &str) {
        let _ = (code, message);
    }

    /// Sends the gateway the state of its store's uplink: the latest, if it reads slowly.
    fn uplink(&self, uplink: Uplink) {
        let _ = uplink;
    }

    /// Asks the gateway whether it still holds its store's uplink.
    fn ask_holder(&self, asked: HolderAsked) {
        let _ = asked;
    }

    /// Asks the gateway how far some nodes are. `false`: it was not asked, as the session is busy or none of a gateway.
    fn survey(&self, survey: Survey) -> bool {
        let _ = survey;
        false
    }

    /// Ends the session with this code and message for the gateway.
    fn close(&self, code: &'static str, message: &str);

    /// Ends the session, as another node serves from now on: at `next`, where that is known.
    fn hand_on(&self, next: Option<&str>) {
        let _ = next;
        self.close("unavailable", HANDED_ON);
    }

    /// Like [`Self::hand_on`], for one of many sessions that end together and should not all reconnect at once.
    fn hand_on_among(&self, next: Option<&str>, sessions: u64) {
        let _ = sessions;
        self.hand_on(next);
    }
}
