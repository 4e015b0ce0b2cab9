//! Enrolment: a box with an invitation generates its own key, and polls the nodes until an operator has accepted its
//! serial number.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_small_file::read_small_text;
use twin_transports::auth::{Credentials, GatewaySecret};
use twin_transports::codec::Frame;
use twin_transports::entropy::SystemEntropy;
use twin_transports::frames::fleet::{Enrol, EnrolAnswer, check_serial, enrolment_proof_input};
use twin_transports::frames::session::StreamClass;
use twin_transports::http_proxy::HttpProxy;
use twin_transports::limits::{CREDENTIALS_BYTES_MAX, SELF_TEST_BYTES_MAX};
use twin_transports::link::Link;
use twin_transports::private_file;

use crate::limits::{ADDRESSES_MAX, CONNECT_TIMEOUT, FAREWELL_TIMEOUT};
use crate::nodes::NodeList;
use crate::session::address::NodeAddress;
use crate::session::attempt::reach;
use crate::session::end::SessionEnd;
use crate::session::transport_choice::TransportChoice;

const FORMAT: u32 = 1;
const KEY_FILE: &str = "box-key.json";
const CREDENTIALS_FILE: &str = "credentials.json";

/// The file that `twinctl gateway invite` writes.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct InvitationFile {
    version: u32,
    invitation: String,
    ca: String,
    server_name: String,
}

/// The box's key, and the serial number for which it was generated.
#[derive(Deserialize, Serialize)]
struct KeyFile {
    version: u32,
    serial: String,
    secret: Vec<u8>,
}

/// An enrolment error: a file or the serial number is unusable. The message names the cause.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct EnrolmentError(String);

/// A box that an operator has accepted.
#[derive(Debug)]
#[non_exhaustive]
pub struct EnrolledBox {
    /// The gateway's credentials, for [`Enrolment::store`].
    pub credentials: Credentials,
    /// The devices that the gateway last served on its previous box.
    pub devices: Vec<TwinId>,
}

/// A box's invitation and key. The key and the credentials are kept in the state directory.
pub struct Enrolment {
    invitation: InvitationFile,
    serial: String,
    secret: GatewaySecret,
    credentials_path: PathBuf,
    transport_choice: Arc<Mutex<TransportChoice>>,
    http_proxy: Option<Arc<HttpProxy>>,
}

fn in_file(path: &Path, error: impl Display) -> EnrolmentError {
    EnrolmentError(format!("{}: {error}", path.display()))
}

fn read<T: DeserializeOwned>(path: &Path) -> Result<T, EnrolmentError> {
    let text = read_small_text(path, CREDENTIALS_BYTES_MAX).map_err(|error| in_file(path, error))?;
    serde_json::from_str(&text).map_err(|error| in_file(path, error))
}

impl Enrolment {
    /// Reads the invitation and the box's key. Generates the key if it does not exist yet.
    ///
    /// # Errors
    /// Fails if a file is unusable, the serial number is invalid, or the state directory belongs to a box with another
    /// serial number.
    pub fn open(invitation_path: &Path, serial: &str, state_dir: &Path) -> Result<Self, EnrolmentError> {
        check_serial(serial).map_err(|rule| EnrolmentError(format!("{rule}, not {serial:?}")))?;
        let invitation: InvitationFile = read(invitation_path)?;
        if invitation.version != FORMAT {
            return Err(in_file(
                invitation_path,
                "the invitation file has a format that this release cannot read: upgrade the gateway software",
            ));
        }

        let path = state_dir.join(KEY_FILE);
        if !path.try_exists().map_err(|error| in_file(&path, error))? {
            let secret = GatewaySecret::generate(&SystemEntropy::new()).map_err(|error| in_file(&path, error))?;
            let key = KeyFile { version: FORMAT, serial: serial.to_owned(), secret: secret.as_bytes().to_vec() };
            let text = serde_json::to_vec(&key).map_err(|error| in_file(&path, error))?;
            std::fs::create_dir_all(state_dir).map_err(|error| in_file(state_dir, error))?;
            private_file::write(&path, &text).map_err(|error| in_file(&path, error))?;
        }

        let key: KeyFile = read(&path)?;
        if key.version != FORMAT {
            return Err(in_file(
                &path,
                "the key file has a format that this release cannot read: run the newer release that wrote it",
            ));
        }
        if key.serial != serial {
            let why = format!(
                "the key file was created for serial number {}, but this box (store computer) has {serial}: if the disk was cloned from another box, empty \
                 the state directory",
                key.serial
            );
            return Err(in_file(&path, why));
        }

        let secret = GatewaySecret::from_bytes(&key.secret).map_err(|error| in_file(&path, error))?;
        let credentials_path = state_dir.join(CREDENTIALS_FILE);
        Ok(Self {
            invitation,
            serial: key.serial,
            secret,
            credentials_path,
            transport_choice: Arc::default(),
            http_proxy: None,
        })
    }

    /// Sets the proxy through which [`Self::ask`] reaches the nodes, like
    /// [`Extensions::http_proxy`](crate::Extensions::http_proxy).
    #[must_use]
    pub fn with_http_proxy(self, proxy: Option<HttpProxy>) -> Self {
        Self { http_proxy: proxy.map(Arc::new), ..self }
    }

    /// Returns the stored credentials, or `None` if the box is not enrolled yet.
    pub fn credentials(&self) -> Result<Option<Credentials>, EnrolmentError> {
        let path = &self.credentials_path;
        if !path.try_exists().map_err(|error| in_file(path, error))? {
            return Ok(None);
        }
        Credentials::load(path).map(Some).map_err(|error| EnrolmentError(error.to_string()))
    }

    /// Stores the credentials of an accepted box. Until they are stored, [`Self::ask`] keeps returning the same result,
    /// including the list of devices.
    pub fn store(&self, credentials: &Credentials) -> Result<(), EnrolmentError> {
        credentials.save(&self.credentials_path).map_err(|error| EnrolmentError(error.to_string()))
    }

    /// Asks the cluster once whether an operator has accepted the box. `nodes` is a comma-separated list of node
    /// addresses. `former` holds the box's earlier credentials, which the cluster no longer accepts for sessions.
    /// Presenting them lets the box wait for acceptance even after its invitation has expired.
    ///
    /// # Errors
    /// Returns the reason why the box is not accepted yet. Retry after a few seconds.
    pub async fn ask(&self, nodes: &str, former: Option<&Credentials>, self_test: &str) -> Result<EnrolledBox, String> {
        let fits = |(at, character): &(usize, char)| at + character.len_utf8() <= SELF_TEST_BYTES_MAX;
        let request = Enrol {
            serial: self.serial.clone(),
            public_key: self.secret.public_key(),
            signature: Vec::new(),
            invitation: self.invitation.invitation.clone(),
            former: former.map(|former| (former.gateway(), former.product_key.clone())),
            self_test: self_test.char_indices().take_while(fits).map(|(_, character)| character).collect(),
        };

        let mut addresses = Vec::new();
        let mut failures = Vec::new();
        for node in NodeList::of_option(nodes).map_err(|error| error.to_string())?.into_addresses() {
            match timeout(CONNECT_TIMEOUT, NodeAddress::resolve(node.clone(), self.http_proxy.clone())).await {
                Ok(Ok(found)) => addresses.extend(found),
                _ => failures.push(format!("cannot resolve {node}")),
            }
        }
        addresses.truncate(ADDRESSES_MAX);

        let mut attempts: FuturesUnordered<_> = addresses.into_iter().map(|at| self.ask_at(at, &request)).collect();
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(EnrolAnswer { accepted: Some((gateway, product_key)), devices, .. }) => {
                    return Ok(EnrolledBox { credentials: self.credentials_of(gateway, product_key), devices });
                }
                Ok(answer) => return Err(answer.message),
                Err(end) => failures.push(end.to_string()),
            }
        }

        Err(failures.join("; "))
    }

    fn credentials_of(&self, GatewayId { site, name }: GatewayId, product_key: String) -> Credentials {
        let ca = self.invitation.ca.clone();
        let server_name = self.invitation.server_name.clone();
        Credentials { site, name, product_key, identity: self.secret.clone().into(), ca, server_name, file: None }
    }

    async fn ask_at(&self, address: NodeAddress, request: &Enrol) -> Result<EnrolAnswer, SessionEnd> {
        // Use placeholder credentials: connecting needs only the CA and the server's name.
        let name = GatewayName::new("unnamed").map_err(SessionEnd::failed)?;
        let trust = Arc::new(self.credentials_of(GatewayId { site: SiteId::default_site(), name }, String::new()));
        let reached = Box::pin(reach(&address, trust, CONNECT_TIMEOUT, Arc::clone(&self.transport_choice))).await?;
        let answer = timeout(CONNECT_TIMEOUT, self.exchange(&reached.link, request)).await;
        reached.link.close("");
        drop(timeout(FAREWELL_TIMEOUT, reached.gone()).await);
        answer.unwrap_or_else(|_| {
            Err(SessionEnd::Failed(format!("timed out waiting for {address} to respond to the enrolment request")))
        })
    }

    async fn exchange(&self, link: &Link, request: &Enrol) -> Result<EnrolAnswer, SessionEnd> {
        let (mut writer, mut reader) = link.open(StreamClass::Control).await?;
        let exporter = link.export().map_err(SessionEnd::failed)?;
        let signature = self.secret.sign(&enrolment_proof_input(&self.serial, &exporter));
        writer.send(Enrol { signature, ..request.clone() }).await?;
        match reader.next().await? {
            Some(Frame::EnrolAnswer(answer)) => Ok(answer),
            Some(Frame::Refused(refused)) => Err(refused.into()),
            _ => Err(SessionEnd::Failed("the node sent no valid response to the enrolment request".to_owned())),
        }
    }
}
