//! A scripted backend for tests that need responses which are hard to provoke in a real cluster.

use std::sync::Arc;
use std::time::Duration;

use tokio::io::{DuplexStream, duplex};
use tokio::sync::Semaphore;
use twin_core::clock::ManualClock;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::grain::ReplyHandle;
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::numbers::{OutboxId, Version, WallTime};
use twin_core::refusal::Refusal;
use twin_transports::frames::device::CallResult;
use twin_transports::frames::session::Heartbeat;
use twin_transports::server::{Downlink, GatewayCredential, SessionBackend, SessionGrant, VerifiedHello};

use crate::admission::LoginEvidence;
use crate::commands::TwinCommandSender;
use crate::listening::StoredSubscriptions;
use crate::login::{DeviceLogin, TopicDialect};
use crate::packet::MqttWill;
use crate::session::DeviceSession;
use crate::site::SiteGateway;
use crate::wire::PacketStream;

/// A backend that answers each command with the given function.
pub(crate) struct ScriptedBackend<F>(pub(crate) F);

impl<F: Fn(TwinCommand) -> Result<CommandAnswer, Refusal> + Send + Sync + 'static> SessionBackend
    for ScriptedBackend<F>
{
    async fn credential(&self, _: &GatewayId) -> Result<Option<GatewayCredential>, Refusal> {
        Ok(None)
    }

    async fn open_session(&self, _: VerifiedHello, _: Arc<dyn Downlink>) -> Result<SessionGrant, Refusal> {
        Err(Refusal::OutcomeUnknown)
    }

    fn close_session(&self, _: &GatewayId, _: u64) {}

    fn submit(&self, _: &TwinId, command: TwinCommand, _: usize, reply: ReplyHandle) {
        reply.send((self.0)(command));
    }

    fn call_answered(&self, _: &GatewayId, _: CallResult) {}

    fn heartbeat(&self, _: &GatewayId, _: u64, _: Heartbeat) {}
}

/// Creates a session of the plain MQTT device `lamp`, and returns it with the device's end of the connection.
pub(crate) fn session<F: Fn(TwinCommand) -> Result<CommandAnswer, Refusal> + Send + Sync + 'static>(
    answer: F,
    will: Option<MqttWill>,
) -> (DeviceSession<DuplexStream, ScriptedBackend<F>>, DuplexStream) {
    let (stream, device) = duplex(4096);
    let mut wire = PacketStream::new(stream);
    wire.signed_in();

    let lamp = TwinId::new("lamp").unwrap();
    let gateway = GatewayId { site: SiteId::default_site(), name: GatewayName::new("mqtt").unwrap() };
    let site = SiteGateway::new(gateway, OutboxId([7; 16]), Arc::new(Semaphore::new(0)));
    let (link, _) = site.enter(&lamp, ([10, 0, 0, 1], 1).into()).unwrap();
    let backend = Arc::new(ScriptedBackend(answer));
    let sender = site.sender(&link);
    let commands = TwinCommandSender { backend, device: lamp.clone(), link, sender };

    let silence_max = Duration::from_secs(60);
    let admission = LoginEvidence::default();
    let login = DeviceLogin {
        device: lamp,
        dialect: TopicDialect::Plain,
        clean: true,
        will,
        silence_max,
        admission,
        is_provisioning: false,
        model_id: String::new(),
    };

    let clock = Arc::new(ManualClock::new(WallTime::new(0)));
    (DeviceSession::new(wire, commands, login, clock, Version::default(), StoredSubscriptions::default()), device)
}
