//! A box that runs the agent, and a client of its local API.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use anyhow::ensure;
use serde_json::Value;
use twin_node::RunnerCommand;
use twin_node_harness::http::{Request, Response, unix};

use crate::limits::RESPONSE_TIMEOUT;
use crate::world::World;

pub(super) struct Agent {
    socket: PathBuf,
}

impl Agent {
    pub(super) fn start(world: &World, store: &str, name: &str) -> &'static Self {
        let machine = world.add_box(store, name, async |machine, nodes, credentials, stop| {
            // Written anew at each start, since no program syncs it.
            let file = machine.folder().with_extension("json");
            std::fs::write(&file, credentials)?;
            std::fs::set_permissions(&file, Permissions::from_mode(0o600))?;
            let flags = [
                format!("--nodes={nodes}"),
                format!("--credentials={}", file.display()),
                format!("--state-dir={}", machine.folder().display()),
                "--content-listen=".to_owned(),
            ];
            twin_agent::run(flags.into(), RunnerCommand::on_thread(), stop.cancelled_owned()).await
        });
        Box::leak(Box::new(Self { socket: machine.folder().join("agent.sock") }))
    }

    /// Sends a request below `/v1/`. A `null` body is none.
    pub(super) fn send(&self, method: &str, path: &str, body: Value) -> std::io::Result<Response> {
        let request = Request::new(format_args!("{method} /v1/{path}"));
        let request = if body.is_null() { request } else { request.json(&body) };
        request.send(unix(&self.socket, RESPONSE_TIMEOUT)?)
    }

    /// Like [`Self::send`], with an error for any status but a success.
    pub(super) fn attempt(&self, method: &str, path: &str, body: Value) -> anyhow::Result<Response> {
        let response = self.send(method, path, body)?;
        ensure!(response.status < 300, "{method} {path}: {} {}", response.status, response.text());
        Ok(response)
    }
}
