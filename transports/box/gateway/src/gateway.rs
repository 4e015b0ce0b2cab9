//! The application's handle: opening and shutting down the gateway, and attaching devices. [`reporting`] sends messages
//! to the node, [`reading`] reads twins, and [`desired`] delivers desired changes.

mod desired;
mod reading;
mod reporting;

use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use twin_core::clock::{Clock, SystemClock};
use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;
use twin_transports::entropy::{Entropy, SystemEntropy};
use twin_transports::frames::health::{Health, HealthError};
use twin_transports::http_proxy::HttpProxy;

use crate::core::attaching::TwinLink;
use crate::core::{CoreSettings, GatewayCore};
use crate::error::{OpenError, ReportError};
use crate::health::GatewayHealth;
use crate::lan::Neighbourhood;
use crate::limits::{FLASH_BYTES_PER_DAY_MIN, NODE_ADDRESS_BYTES_MAX, OUTBOX_BYTES_MIN};
use crate::method::{MethodAnswer, MethodCall};
use crate::nodes::NodeList;
use crate::options::{Extensions, Options, TraceBatch};
use crate::outbox::dead_letters::DeadLetter;
use crate::outbox::disk::{DirectoryDisk, OutboxDisk};
use crate::outbox::{file, writer};
use crate::session::connect::Connector;
use crate::session::transport_choice::QuicSettings;
use crate::shared::GatewayShared;
use crate::status::Status;

pub use desired::DesiredChanges;

/// A handle to a running gateway. Cheap to clone; all clones refer to the same gateway.
#[derive(Clone)]
pub struct Gateway {
    shared: Arc<GatewayShared>,
    running: Arc<GatewayTasks>,
}

struct GatewayTasks {
    wait_at_cap: bool,
    drain_timeout: Duration,
    session: Mutex<Option<tokio::task::JoinHandle<()>>>,
    writer: Mutex<Option<std::thread::JoinHandle<()>>>,
    shared: Arc<GatewayShared>,
}

/// The options that do not concern the connection to the node.
struct LocalOptions {
    disk: Arc<dyn OutboxDisk>,
    rules: CoreSettings,
    wait_at_cap: bool,
    drain_timeout: Duration,
    trace_batch: Option<TraceBatch>,
    lan: Option<Arc<Neighbourhood>>,
    http_proxy: Option<Arc<HttpProxy>>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
}

impl Drop for GatewayTasks {
    fn drop(&mut self) {
        // The last handle was dropped: stop sending and flush queued writes, without waiting for either.
        self.shared.stop.cancel();
        self.shared.with(|core, _| {
            core.closing = true;
            core.close();
        });
    }
}

impl Gateway {
    /// Opens the outbox, durably increments its boot number, and starts connecting in the background. The node need not
    /// be reachable: messages wait in the outbox until it is. Must be called within a tokio runtime.
    pub fn open(options: Options) -> Result<Self, OpenError> {
        Self::open_with_desired(options, Vec::new())
    }

    /// Like [`Gateway::open`], but resumes from the desired state that the application has stored: for each device, the
    /// version and value of its latest [`DesiredChange`](crate::DesiredChange). The node then sends only later changes.
    /// After a restore of the cluster, devices keep these values even if the gateway has restarted.
    pub fn open_with_desired(
        options: Options,
        stored: Vec<(TwinId, crate::Version, crate::Value)>,
    ) -> Result<Self, OpenError> {
        Self::open_with(options, Extensions { desired: stored, ..Extensions::default() })
    }

    /// Like [`Gateway::open`], with the additional settings in `extensions`.
    pub fn open_with(options: Options, extensions: Extensions) -> Result<Self, OpenError> {
        let Extensions { desired: stored, large_packets, http_proxy, endpoint } = extensions;
        if options.outbox_bytes_max < OUTBOX_BYTES_MIN {
            return Err(OpenError::Option {
                name: "outbox_bytes_max",
                value: options.outbox_bytes_max.to_string(),
                rule: format!("must be at least {OUTBOX_BYTES_MIN}"),
            });
        }
        if let Some(bytes) = options.flash_bytes_per_day.filter(|bytes| *bytes < FLASH_BYTES_PER_DAY_MIN) {
            return Err(OpenError::Option {
                name: "flash_bytes_per_day",
                value: bytes.to_string(),
                rule: format!("must be at least {FLASH_BYTES_PER_DAY_MIN}, or unset"),
            });
        }

        let nodes = NodeList::of_option(&options.node).map_err(|error| OpenError::Option {
            name: "node",
            value: options.node.chars().take(NODE_ADDRESS_BYTES_MAX).collect(),
            rule: error.to_string(),
        })?;
        let neighbourhood = |lan| Neighbourhood::open(lan, options.credentials.name.clone()).map(Arc::new);
        let lan = options.lan.as_ref().map(neighbourhood).transpose()?;

        let gateway = Self::begin(LocalOptions {
            disk: options.disk.clone().unwrap_or_else(|| Arc::new(DirectoryDisk::new(&options.state_dir))),
            rules: CoreSettings {
                cap_bytes: options.outbox_bytes_max,
                coalesce: options.coalesce,
                send_before_durable: options.send_before_durable,
                patience_max: options.patience_max,
                flash_bytes_per_day: options.flash_bytes_per_day,
            },
            wait_at_cap: options.wait_at_cap,
            drain_timeout: options.drain_timeout,
            trace_batch: options.trace_batch.clone(),
            lan,
            http_proxy: http_proxy.map(Arc::new),
            clock: Arc::clone(&options.clock),
            entropy: Arc::clone(&options.entropy),
        })?;

        for (twin, version, desired) in stored {
            gateway.shared.core.lock().resume_desired(&twin, version, desired);
        }

        let connector =
            Connector::new(options, QuicSettings { large_packets, endpoint }, nodes, Arc::clone(&gateway.shared))?;
        *gateway.running.session.lock() = Some(tokio::spawn(connector.run()));
        tokio::spawn(crate::availability::run(Arc::clone(&gateway.shared)));
        tokio::spawn(crate::unknown_devices::run(Arc::clone(&gateway.shared)));
        Ok(gateway)
    }

    /// Opens the outbox in `state_dir` without connecting to a node, for maintenance tools that run while the gateway
    /// is stopped. Dead letters replayed through this handle are sent when the gateway next runs.
    pub fn open_outbox(state_dir: impl Into<PathBuf>) -> Result<Self, OpenError> {
        Self::begin(LocalOptions {
            disk: Arc::new(DirectoryDisk::new(state_dir)),
            rules: CoreSettings {
                // Effectively unlimited, because the size limit with which the application filled the outbox is unknown
                // here.
                cap_bytes: 1 << 50,
                coalesce: false,
                send_before_durable: false,
                patience_max: Duration::ZERO,
                flash_bytes_per_day: None,
            },
            wait_at_cap: false,
            drain_timeout: Duration::ZERO,
            trace_batch: None,
            lan: None,
            http_proxy: None,
            clock: Arc::new(SystemClock::new()),
            entropy: Arc::new(SystemEntropy::new()),
        })
    }

    fn begin(local: LocalOptions) -> Result<Self, OpenError> {
        let LocalOptions { disk, rules, wait_at_cap, drain_timeout, trace_batch, lan, http_proxy, clock, entropy } =
            local;

        let opened = file::open(&*disk, &*entropy)?;
        // From now on, a write to a full disk waits for space instead of failing.
        opened.space.be_patient();

        let seed = u64::from_be_bytes(twin_transports::entropy::random_array(&*entropy)?);
        let core = GatewayCore::new(opened, rules, seed, &*clock);
        let shared = Arc::new(GatewayShared::new(core, clock, entropy, trace_batch, lan, http_proxy));

        let writer = {
            let shared = Arc::clone(&shared);
            std::thread::Builder::new()
                .name("twin-outbox".into())
                .spawn(move || writer::run(&shared))
                .map_err(OpenError::Thread)?
        };

        let running = Arc::new(GatewayTasks {
            wait_at_cap,
            drain_timeout,
            session: Mutex::new(None),
            writer: Mutex::new(Some(writer)),
            shared: Arc::clone(&shared),
        });
        Ok(Self { shared, running })
    }

    /// Starts serving a device. The node is notified once there is a session; see [`Gateway::link`]. Reporting for a
    /// device also attaches it.
    ///
    /// If another gateway serves the device, this gateway takes over when it hears the device, or when the other
    /// gateway has had no session for a minute. To signal that the device was heard, send a report, or call `attach`
    /// again while the device is in [`TwinLink::Conflict`].
    pub fn attach(&self, twin: &TwinId) -> Result<(), ReportError> {
        Ok(self.shared.with(|core, now| core.attach(twin, now))?)
    }

    /// Stops serving a device. Its messages in the outbox are still sent; those of a [refused](Gateway::refusal) device
    /// become dead letters.
    pub fn detach(&self, twin: &TwinId) {
        self.shared.with(|core, now| core.detach(twin, now));
    }

    /// Returns [`Status::session`]. Unlike [`Gateway::status`], this does not iterate over all devices.
    pub fn session(&self) -> Option<u64> {
        self.shared.core.lock().session.map(|session| session.number)
    }

    /// Returns [`Extensions::http_proxy`].
    pub fn http_proxy(&self) -> Option<&HttpProxy> {
        self.shared.http_proxy.as_deref()
    }

    /// Returns true if the attaches of idle devices are deferred because the node is busy with other gateways, as after
    /// a failover. Those devices remain [`TwinLink::Pending`].
    pub fn has_deferred_attaches(&self) -> bool {
        self.shared.core.lock().has_deferred_attaches()
    }

    /// Returns a device's attachment state.
    pub fn link(&self, twin: &TwinId) -> TwinLink {
        self.shared.core.lock().link(twin)
    }

    /// Returns why the node refuses a device: it is not registered, or belongs to another site. The gateway keeps
    /// retrying the device.
    ///
    /// Refused devices share a sixteenth of the outbox. Once that share is full, a call whose messages all belong to
    /// refused devices fails with [`ReportError::Invalid`], and those devices' oldest messages become dead letters.
    /// Beyond 1,024 refused devices, the gateway forgets each additional device until its next message. Devices passed
    /// to [`Gateway::attach`] are forgotten only to make room for a new device.
    pub fn refusal(&self, twin: &TwinId) -> Option<Refusal> {
        self.shared.core.lock().twin(twin)?.registration.refusal().cloned()
    }

    /// Sets the handler for a method, for all devices. Each call is handled at most once. If the handler panics, the
    /// caller gets status 500.
    pub fn on_method<F, Fut, A>(&self, name: &str, handler: F)
    where
        F: Fn(MethodCall) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = A> + Send + 'static,
        A: Into<MethodAnswer>,
    {
        self.shared.methods.set(
            name,
            Arc::new(move |call| {
                let answer = handler(call);
                Some(Box::pin(async move { answer.await.into() }))
            }),
        );
    }

    /// Sets the fallback handler for methods without their own handler. The handler returns `None` if the device has no
    /// such method.
    pub fn on_other_methods<F, Fut>(&self, handler: F)
    where
        F: Fn(MethodCall) -> Option<Fut> + Send + Sync + 'static,
        Fut: Future<Output = MethodAnswer> + Send + 'static,
    {
        *self.shared.methods.fallback.write() = Some(Arc::new(move |call| Some(Box::pin(handler(call)?))));
    }

    /// Sets the gateway's signal strength and battery state. The values are sent to the node with the next heartbeat,
    /// and apply until they are set again. If a value is out of range, returns an error and changes nothing.
    pub fn set_health(&self, health: GatewayHealth) -> Result<(), HealthError> {
        let mut checked = Health::default();
        health.put_into(&mut checked);
        checked.check()?;
        self.shared.core.lock().health = health;
        Ok(())
    }

    /// Returns a snapshot of the gateway's status.
    pub fn status(&self) -> Status {
        let now = self.shared.clock.monotonic();
        let status = self.shared.core.lock().status(now);
        let Some(lan) = &self.shared.lan else { return status };
        Status { through: lan.through(), lan_address: lan.ip_address(), lan_failure: lan.failure(), ..status }
    }

    /// The state shared by all parts of the gateway.
    pub(crate) fn shared(&self) -> &Arc<GatewayShared> {
        &self.shared
    }

    /// Returns the messages that the node refused permanently, oldest first. Use [`Gateway::dead_letter_page`] to also
    /// get their ids and whether they can be replayed.
    pub fn dead_letters(&self) -> Vec<Arc<DeadLetter>> {
        self.shared.core.lock().dead.list()
    }

    /// Waits until the outbox is empty, that is, until every message is acknowledged or permanently refused.
    pub async fn drained(&self) -> Result<(), ReportError> {
        self.shared.until(|core, _| if core.messages() == 0 { Some(Ok(())) } else { core.failure().map(Err) }).await
    }

    /// Shuts the gateway down: stops accepting messages, waits up to [`Options::drain_timeout`] for the outbox to
    /// drain, and closes the session. Returns `true` if the outbox is empty. Remaining messages are sent when the
    /// gateway is next opened.
    ///
    /// A gateway that relays other gateways' sessions first hands them over to the next proxy, which takes at most a
    /// few seconds.
    pub async fn shutdown(&self) -> bool {
        let is_reachable = self.shared.with(|core, now| {
            core.closing = true;
            // The node counts as reachable if the session has only just ended: the cause may be that the relaying
            // gateway is stopping too. This gateway then soon finds another route, so draining is still worth trying.
            let has_just_left = |left_at| now.saturating_sub(left_at) < self.running.drain_timeout;
            core.session.is_some() || core.left_at.is_some_and(has_just_left)
        });
        let drained = is_reachable
            && tokio::time::timeout(self.running.drain_timeout, self.drained())
                .await
                .is_ok_and(|drained| drained.is_ok());

        if let Some(lan) = &self.shared.lan {
            lan.leave(&self.shared).await;
        }
        self.shared.stop.cancel();

        let session = self.running.session.lock().take();
        if let Some(session) = session {
            // The task ends on cancellation. If it panicked, the panic has already been reported.
            drop(session.await);
        }

        self.shared.with(|core, _| core.close());
        let writer = self.running.writer.lock().take();
        if let Some(writer) = writer {
            drop(tokio::task::spawn_blocking(move || writer.join()).await);
        }

        drained || self.shared.core.lock().messages() == 0
    }
}

impl std::fmt::Debug for Gateway {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gateway").finish_non_exhaustive()
    }
}
