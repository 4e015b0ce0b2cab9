//! A node with the site `store`, for tests that manage the credentials of its gateways.

use std::path::{Path, PathBuf};

use serde_json::Value;
use tempfile::TempDir;
use twin_gateway::{Credentials, Gateway, Options};

use crate::http::Client;
use crate::pki::Pki;
use crate::temp_node::TempNode;

pub struct Site {
    pub world: TempNode,
    pub client: Client,
    /// The PKI of the site's owner.
    pub pki: Pki,
    /// The folder for the gateways' files.
    pub folder: TempDir,
}

impl Site {
    pub async fn open(settings: Value) -> Self {
        let world = TempNode::start().await;
        let client = world.client();
        client.put("sites/store", settings).expect(201);
        Self { world, client, pki: Pki::new(), folder: tempfile::tempdir().unwrap() }
    }

    pub fn at(&self, name: impl AsRef<Path>) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Opens a gateway. A relative state directory is in the site's folder.
    pub fn gateway(&self, credentials: &Credentials, state: impl AsRef<Path>) -> Gateway {
        let node = self.world.node.quic_addr().to_string();
        Gateway::open(Options::new(node, credentials.clone(), self.at(state))).unwrap()
    }
}
