//! A node's storage and cluster in a temporary directory.

use std::sync::Arc;

use twin_automation_engine::Automation;
use twin_changes::Changes;
use twin_cluster::feature::Features;
use twin_cluster::{CellHandle, ClusterOptions, NodeHandle};
use twin_content::{ContentSettings, Contents};
use twin_content_delivery::ContentDelivery;
use twin_core::clock::SystemClock;
use twin_core::command::{CommandAnswer, MessageSender, Precondition, StateBody, TwinCommand};
use twin_core::document::TwinDocument;
use twin_core::grain::ReplyHandle;
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::numbers::{AttachmentNo, OutboxId, Seq, Stay};
use twin_core::op::Op;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_storage::{Storage, StorageOptions};

/// A single node.
pub struct World {
    /// The node's data directory.
    pub directory: tempfile::TempDir,
    /// The node's replica of the first cell.
    pub cluster: CellHandle,
}

impl World {
    /// Starts a node with the default options.
    pub async fn new() -> Self {
        Self::with(ClusterOptions::default()).await
    }

    /// Starts a node with these options. Enables the default test features if the options specify none.
    pub async fn with(options: ClusterOptions) -> Self {
        Self::open(tempfile::tempdir().unwrap(), options).await
    }

    /// Starts a node in this directory.
    pub async fn open(directory: tempfile::TempDir, options: ClusterOptions) -> Self {
        let storage = StorageOptions::in_directory(directory.path());
        Self::on(storage, directory, options).await
    }

    /// Starts a node on this storage.
    pub async fn on(storage: StorageOptions, directory: tempfile::TempDir, options: ClusterOptions) -> Self {
        let cluster = start(storage, options, content_settings(directory.path())).await;
        Self { directory, cluster }
    }

    /// Stops the node, and starts it again with the default options.
    pub async fn restart(self) -> Self {
        self.restart_with(ClusterOptions::default()).await
    }

    /// Stops the node, and starts it again with these options.
    pub async fn restart_with(self, options: ClusterOptions) -> Self {
        let Self { directory, cluster } = self;
        cluster.node().shutdown().await;
        drop(cluster);
        Self::open(directory, options).await
    }

    /// Puts an empty twin, replacing any existing twin with this id.
    pub async fn put(&self, id: &str) -> TwinDocument {
        document(self.call(id, &put(Precondition::None)).await)
    }

    /// Carries out a command on a twin.
    pub async fn call(&self, id: &str, command: &TwinCommand) -> Result<CommandAnswer, Refusal> {
        self.cluster.call(&twin(id), command.clone(), 10).await
    }

    /// Reads a twin.
    pub async fn read(&self, id: &str) -> Result<TwinDocument, Refusal> {
        match self.call(id, &TwinCommand::Read).await? {
            CommandAnswer::Document { document, .. } => Ok(*document),
            other => panic!("{other:?}"),
        }
    }

    /// Submits a command the way a gateway session does, and waits for the answer.
    pub async fn submit(&self, id: &str, command: TwinCommand) -> Result<CommandAnswer, Refusal> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.cluster.submit(&twin(id), command, 100, ReplyHandle::once(move |answer| sender.send(answer).unwrap()));
        receiver.await.expect("every command is answered")
    }

    /// Attaches a device, as a session does.
    pub async fn attach(&self, id: &str, sender: &MessageSender, saw: u64) -> Result<CommandAnswer, Refusal> {
        let sender = sender.clone();
        self.submit(id, TwinCommand::attach(sender, AttachmentNo::new(saw))).await
    }

    /// Submits a report, as a session does.
    pub async fn report(
        &self,
        id: &str,
        sender: &MessageSender,
        number: u64,
        value: u64,
    ) -> Result<CommandAnswer, Refusal> {
        self.submit(id, report(sender, number, value)).await
    }
}

/// The features that test nodes run, unless a test specifies its own.
pub fn features() -> Features {
    Features::default().with::<Changes>().with::<Automation>().with::<Contents>().with::<ContentDelivery>()
}

/// Each node's storage quota for uploaded contents, in bytes.
pub const QUOTA_BYTES: u64 = 64 << 20;

pub(crate) fn content_settings(directory: &std::path::Path) -> ContentSettings {
    ContentSettings { bytes_max: Some(QUOTA_BYTES), ..ContentSettings::new(directory) }
}

async fn start(storage: StorageOptions, options: ClusterOptions, content: ContentSettings) -> CellHandle {
    // `RUST_LOG=twin_cluster=debug` shows what a failing test did; without `RUST_LOG`, only errors are logged.
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).try_init();
    let storage = Storage::open(storage).unwrap();
    let features = if options.features.is_empty() { features() } else { options.features.clone() };
    NodeHandle::start(
        storage,
        ClusterOptions { features: features.with_settings(content), ..options },
        Arc::new(SystemClock::new()),
    )
    .await
    .unwrap()
    .first_cell()
}

/// Parses a twin id.
pub fn twin(id: &str) -> TwinId {
    TwinId::new(id).unwrap()
}

/// The command that puts an empty twin.
pub fn put(precondition: Precondition) -> TwinCommand {
    TwinCommand::Put {
        site: None,
        tags: Some(Value::empty_object()),
        desired: Some(Value::empty_object()),
        precondition,
    }
}

/// Unwraps the document in an answer.
pub fn document(answer: Result<CommandAnswer, Refusal>) -> TwinDocument {
    match answer {
        Ok(CommandAnswer::Document { document, .. }) => *document,
        other => panic!("{other:?}"),
    }
}

/// Builds the `MessageSender` of the named gateway in the default site.
pub fn sender(gateway: &str) -> MessageSender {
    MessageSender {
        gateway: GatewayId { site: SiteId::default_site(), name: GatewayName::new(gateway).unwrap() },
        outbox: OutboxId([gateway.len() as u8; 16]),
        stay: Stay { boot: twin_core::numbers::Boot::new(1), counter: 1 },
    }
}

/// The command that sets the reported property `value`, in a message with sequence number `number`.
pub fn report(sender: &MessageSender, number: u64, value: u64) -> TwinCommand {
    TwinCommand::State {
        sender: sender.clone(),
        first: Seq::new(number),
        last: Seq::new(number),
        body: StateBody::Report(vec![Op::Set { path: Path::from_keys(["value"]), value: value.cast_signed().into() }]),
    }
}

/// Returns the twin's reported property `value`.
pub fn reported(document: &TwinDocument) -> Option<&Value> {
    document.reported.as_object().unwrap().get("value")
}
