//! An in-memory test node with real frames, sessions and twins, but without storage or consensus.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use twin_core::clock::{Clock as _, SystemClock};
use twin_core::command::{
    ChangeKind, CommandAnswer, LatestAttachment, Precondition, SectionChange, StateBody, TwinCommand,
};
use twin_core::event::TwinEventKind;
use twin_core::grain::ReplyHandle;
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::json::to_compact;
use twin_core::numbers::{Boot, CallNo, Floor, OutboxId, OwnerOrder, WallTime};
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::twin::{StepContext, Twin};
use twin_core::value::Value;
use twin_gateway::{Credentials, Gateway, Options};
use twin_testkit::ports::free_local;
use twin_testkit::until;
use twin_transports::auth::{GatewayKey, GatewaySecret};
use twin_transports::entropy::SystemEntropy;
use twin_transports::frames::device::{Call, CallResult};
use twin_transports::frames::session::Heartbeat;
use twin_transports::server::{
    Downlink, GatewayCredential, GatewayServer, ServerHandle, ServerOptions, SessionBackend, SessionGrant,
    VerifiedHello,
};
use twin_transports::tls::{NodeCertificates, SERVER_NAME};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

type Refuse = Box<dyn FnMut(&TwinId, &TwinCommand) -> Option<Refusal> + Send>;

/// A command that the node received, and its result.
pub struct Done {
    pub command: TwinCommand,
    pub answer: Result<CommandAnswer, Refusal>,
}

#[derive(Default)]
struct State {
    twins: HashMap<TwinId, Twin>,
    sessions: HashMap<GatewayId, (u64, Arc<dyn Downlink>)>,
    boots: HashMap<(GatewayId, OutboxId), (Boot, [u8; 16])>,
    log: Vec<Done>,
    refuse: Option<Refuse>,
    results: Vec<CallResult>,
    heartbeat: Option<Heartbeat>,
    addresses: Vec<String>,
    owner: OwnerOrder,
}

/// The twins' state, which survives restarts of the server.
pub struct TwinBackend {
    state: Mutex<State>,
    pub enrolment_open: bool,
    secret: GatewaySecret,
    session: AtomicU64,
}

impl TwinBackend {
    pub fn new(enrolment_open: bool) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            enrolment_open,
            secret: GatewaySecret::generate(&SystemEntropy::new()).unwrap(),
            session: AtomicU64::new(0),
        })
    }

    /// Makes the node refuse the commands that `refuse` selects.
    pub fn refuse(&self, refuse: impl FnMut(&TwinId, &TwinCommand) -> Option<Refusal> + Send + 'static) {
        self.state.lock().refuse = Some(Box::new(refuse));
    }

    pub fn command(&self, twin: &TwinId, command: TwinCommand) -> Result<CommandAnswer, Refusal> {
        let mut state = self.state.lock();
        if let Some(refusal) = state.refuse.as_mut().and_then(|refuse| refuse(twin, &command)) {
            state.log.push(Done { command, answer: Err(refusal.clone()) });
            return Err(refusal);
        }
        let entry = state.twins.entry(twin.clone()).or_insert_with(|| Twin::absent(twin.clone()));
        let step = entry.step(
            command.clone(),
            StepContext { observed: true, ..StepContext::new(SystemClock::new().wall(), Floor::new(0)) },
        );
        let told: Vec<Arc<dyn Downlink>> = step
            .events
            .iter()
            .filter_map(|event| match &event.kind {
                TwinEventKind::Desired { gateway: Some(gateway), .. } => state.sessions.get(gateway),
                _ => None,
            })
            .map(|(_, downlink)| Arc::clone(downlink))
            .collect();
        let roamed: Vec<(Arc<dyn Downlink>, LatestAttachment)> = step
            .events
            .iter()
            .filter_map(|event| match &event.kind {
                TwinEventKind::Attached { gateway, attachment, before: Some(before) } => {
                    let (_, downlink) = state.sessions.get(before)?;
                    Some((Arc::clone(downlink), LatestAttachment { last: *attachment, gateway: gateway.clone() }))
                }
                _ => None,
            })
            .collect();
        state.log.push(Done { command, answer: step.answer.clone() });
        drop(state);
        for downlink in told {
            downlink.desired_changed(twin);
        }
        for (downlink, held) in roamed {
            downlink.roamed(twin, held);
        }
        step.answer
    }

    pub fn put(&self, twin: &TwinId, desired: &str) {
        let desired = twin_core::json::parse(desired.as_bytes(), "desired").unwrap();
        let command = TwinCommand::put(None, Value::empty_object(), desired);
        self.command(twin, command).unwrap();
    }

    pub fn patch_desired(&self, twin: &TwinId, patch: &str) {
        let patch = twin_core::json::parse(patch.as_bytes(), "desired").unwrap();
        let desired = Some(SectionChange { at: Path::root(), kind: ChangeKind::Merge(patch) });
        self.command(twin, TwinCommand::Steer { tags: None, desired, precondition: Precondition::None }).unwrap();
    }

    /// Returns `reported` without its metadata, as JSON text.
    pub fn reported(&self, twin: &TwinId) -> String {
        self.with_document(twin, |document| {
            let Value::Object(mut members) = document.reported else { panic!("reported is an object") };
            members.retain(|key, _| !key.starts_with('$'));
            to_compact(&Value::Object(members))
        })
        .unwrap_or_default()
    }

    pub fn reported_version(&self, twin: &TwinId) -> u64 {
        self.with_document(twin, |document| document.reported_version.get()).unwrap_or(0)
    }

    pub fn convergence(&self, twin: &TwinId) -> String {
        self.with_document(twin, |document| to_compact(&document.convergence)).unwrap_or_default()
    }

    fn with_document<T>(&self, twin: &TwinId, read: impl FnOnce(twin_core::document::TwinDocument) -> T) -> Option<T> {
        self.state.lock().twins.get(twin).and_then(|twin| twin.document().ok()).map(read)
    }

    /// Returns the commands that the node has received, filtered and mapped by `pick`.
    pub fn log<T>(&self, pick: impl FnMut(&Done) -> Option<T>) -> Vec<T> {
        self.state.lock().log.iter().filter_map(pick).collect()
    }

    pub fn call(&self, gateway: &str, call: u64, twin: &TwinId, method: &str) -> bool {
        self.downlink(gateway).is_some_and(|downlink| {
            downlink.call(Call {
                twin: twin.clone(),
                owner: OwnerOrder::default(),
                call: CallNo::new(call),
                method: method.into(),
                payload: "please".into(),
                timeout_ms: 2000,
            })
        })
    }

    pub fn call_results(&self) -> Vec<CallResult> {
        self.state.lock().results.clone()
    }

    pub fn heartbeat(&self) -> Option<Heartbeat> {
        self.state.lock().heartbeat.clone()
    }

    /// Sets the node list that gateways get in the welcome.
    pub fn tell_nodes(&self, nodes: &[&Node]) {
        self.state.lock().addresses = nodes.iter().map(|node| node.addr().to_string()).collect();
    }

    /// Sets the `OwnerOrder` that the node announces to new sessions.
    pub fn owned_by(&self, owner: OwnerOrder) {
        self.state.lock().owner = owner;
    }

    /// Closes a gateway's session from the node's side.
    pub fn cut(&self, gateway: &str) {
        if let Some(downlink) = self.downlink(gateway) {
            downlink.close("unavailable", "cut by the test");
        }
    }

    /// Ends a gateway's session with a redirect to another node.
    pub fn hand_on(&self, gateway: &str, next: &Node) {
        if let Some(downlink) = self.downlink(gateway) {
            downlink.hand_on(Some(&next.addr().to_string()));
        }
    }

    fn downlink(&self, gateway: &str) -> Option<Arc<dyn Downlink>> {
        self.state.lock().sessions.get(&gateway_id(gateway)).map(|(_, downlink)| Arc::clone(downlink))
    }
}

pub fn gateway_id(name: &str) -> GatewayId {
    GatewayId { site: SiteId::default_site(), name: GatewayName::new(name).unwrap() }
}

impl SessionBackend for TwinBackend {
    async fn credential(&self, _: &GatewayId) -> Result<Option<GatewayCredential>, Refusal> {
        let (key, now) = (GatewayKey::Secret(self.secret.public_key()), WallTime::default());
        Ok(Some(GatewayCredential { product_key: "pk".into(), key, previous_key: None, now }))
    }

    async fn open_session(&self, hello: VerifiedHello, downlink: Arc<dyn Downlink>) -> Result<SessionGrant, Refusal> {
        let mut state = self.state.lock();
        let key = (hello.gateway.clone(), hello.outbox);
        if let Some((committed, nonce)) = state.boots.get(&key)
            && (hello.boot < *committed || (hello.boot == *committed && hello.boot_nonce != *nonce))
        {
            return Err(Refusal::StaleBoot { boot: hello.boot, committed: *committed });
        }
        state.boots.insert(key, (hello.boot, hello.boot_nonce));
        let session = self.session.fetch_add(1, Ordering::Relaxed) + 1;
        state.sessions.insert(hello.gateway, (session, downlink));
        Ok(SessionGrant { session, owner: state.owner, enrolment_open: self.enrolment_open })
    }

    fn close_session(&self, gateway: &GatewayId, session: u64) {
        let mut state = self.state.lock();
        if state.sessions.get(gateway).is_some_and(|(open, _)| *open == session) {
            state.sessions.remove(gateway);
        }
    }

    fn submit(&self, twin: &TwinId, mut command: TwinCommand, _: usize, reply: ReplyHandle) {
        // Unpack the report, so that tests can inspect it.
        if let TwinCommand::Report { sender, first, last, report } = command {
            command = TwinCommand::State { sender, first, last, body: StateBody::Report(report.unpack()) };
        }
        reply.send(self.command(twin, command));
    }

    fn call_answered(&self, _: &GatewayId, result: CallResult) {
        self.state.lock().results.push(result);
    }

    fn gateway_addresses(&self) -> Vec<String> {
        self.state.lock().addresses.clone()
    }

    fn heartbeat(&self, _: &GatewayId, _: u64, heartbeat: Heartbeat) {
        self.state.lock().heartbeat = Some(heartbeat);
    }
}

/// A gateway server backed by a `TwinBackend`.
pub struct Node {
    pub world: Arc<TwinBackend>,
    handle: ServerHandle,
    certificates: NodeCertificates,
    dir: Arc<tempfile::TempDir>,
}

impl Node {
    pub fn start(world: Arc<TwinBackend>) -> Self {
        Self::start_asking(world, HEARTBEAT_INTERVAL)
    }

    /// Starts a node that asks for heartbeats at this interval.
    pub fn start_asking(world: Arc<TwinBackend>, heartbeat_interval: Duration) -> Self {
        let dir = Arc::new(tempfile::tempdir().unwrap());
        Self::start_in(world, dir, free_local(), heartbeat_interval)
    }

    fn start_in(
        world: Arc<TwinBackend>,
        dir: Arc<tempfile::TempDir>,
        addr: SocketAddr,
        heartbeat_interval: Duration,
    ) -> Self {
        let certificates = NodeCertificates::load_or_create(dir.path(), SERVER_NAME, &[]).unwrap();
        let mut options = ServerOptions::new(addr, certificates.quic_server_config().unwrap());
        options.heartbeat_interval = heartbeat_interval;
        let server = GatewayServer::bind(options, Arc::clone(&world)).unwrap();
        let handle = server.handle();
        tokio::spawn(server.run());
        Self { world, handle, certificates, dir }
    }

    pub fn addr(&self) -> SocketAddr {
        self.handle.local_addr()
    }

    /// Starts another node in the same cluster, as a standby.
    pub fn standby(&self) -> Self {
        let (addr, dir) = (free_local(), Arc::clone(&self.dir));
        let node = Self::start_in(Arc::clone(&self.world), dir, addr, HEARTBEAT_INTERVAL);
        node.serve_gateways(false);
        node
    }

    pub fn serve_gateways(&self, serves: bool) {
        self.handle.serve_gateways(serves);
    }

    /// The number of connections that the node has refused as a standby.
    pub fn sent_on(&self) -> u64 {
        self.handle.stats().standby_refusals.get()
    }

    pub async fn stop(self) -> Stopped {
        let addr = self.addr();
        self.handle.shutdown().await;
        Stopped { world: self.world, dir: self.dir, addr }
    }

    pub fn credentials(&self, gateway: &str) -> Credentials {
        let id = gateway_id(gateway);
        Credentials {
            site: id.site,
            name: id.name,
            product_key: "pk".into(),
            identity: self.world.secret.clone().into(),
            ca: self.certificates.ca_pem(),
            server_name: self.certificates.server_name().into(),
            file: None,
        }
    }

    pub fn options(&self, gateway: &str, state_dir: &std::path::Path) -> Options {
        Options::new(self.addr().to_string(), self.credentials(gateway), state_dir)
    }

    pub fn gateway(&self, gateway: &str, state_dir: &std::path::Path) -> Gateway {
        Gateway::open(self.options(gateway, state_dir)).unwrap()
    }
}

/// A stopped node, which can be restarted on the same address.
pub struct Stopped {
    world: Arc<TwinBackend>,
    dir: Arc<tempfile::TempDir>,
    addr: SocketAddr,
}

impl Stopped {
    pub async fn start(self) -> Node {
        // Wait for the stopped node's socket to be released.
        let Self { world, dir, addr } = self;
        until("the port is free", || std::net::UdpSocket::bind(addr).is_ok()).await;
        Node::start_in(world, dir, addr, HEARTBEAT_INTERVAL)
    }
}

pub fn id(text: &str) -> TwinId {
    TwinId::new(text).unwrap()
}

/// The timeout of `within`.
const PATIENCE: Duration = Duration::from_secs(60);

pub async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(PATIENCE, future).await {
        Ok(value) => value,
        Err(tokio::time::error::Elapsed { .. }) => panic!("not in time: {what}"),
    }
}
