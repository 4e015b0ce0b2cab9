//! Durable counters in Restate and in workerd's Durable Objects, both installed from npm. Each responds to a POST with
//! the counter's new value.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::json;
use twin_node_harness::http::{Request, tcp};

use super::process::{PeerProcess, find};

/// The environment variable that names the directory in which the peer systems were installed with `npm install`.
pub(crate) const FOLDER_VARIABLE: &str = "TWINMESH_NPM_PEERS";
const START_TIMEOUT: Duration = Duration::from_secs(60);

const RESTATE_SERVICE: &str = "import { createServer } from 'node:http2';
import * as restate from '@restatedev/restate-sdk';
const add = async (context) => {
  const count = ((await context.get('count')) ?? 0) + 1;
  context.set('count', count);
  return count;
};
const services = [restate.object({ name: 'counter', handlers: { add } })];
const logger = ({ level }, ...values) => level === 'error' && console.error(...values);
createServer(restate.createEndpointHandler({ services, logger })).listen(Number(process.argv[2]), '127.0.0.1');
";

const WORKER: &str = "import { DurableObject } from 'cloudflare:workers';
export class Counter extends DurableObject {
  async add() {
    const count = ((await this.ctx.storage.get('count')) ?? 0) + 1;
    await this.ctx.storage.put('count', count);
    return count;
  }
}
export default {
  async fetch(request, { counters }) {
    await request.arrayBuffer();
    return new Response(String(await counters.get(counters.idFromName(new URL(request.url).pathname)).add()));
  },
};
";

const WORKERD_CONFIG: &str = r#"using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [
    (name = "disk", disk = (path = "data", writable = true)),
    (name = "main", worker = (
      modules = [(name = "worker.js", esModule = embed "worker.js")],
      compatibilityDate = "2025-01-01",
      durableObjectNamespaces = [(className = "Counter", uniqueKey = "counters", enableSql = true)],
      durableObjectStorage = (localDisk = "disk"),
      bindings = [(name = "counters", durableObjectNamespace = "Counter")],
    )),
  ],
  sockets = [(name = "http", address = "ADDRESS", http = (), service = "main")],
);
"#;

/// A running peer system. A POST to `/counter/N/add` increments its counter `N`.
pub(crate) struct CounterPeer {
    pub(crate) addr: SocketAddr,
    /// The peer's version, and the durability guarantee of an answered call.
    pub(crate) about: String,
    _processes: Vec<PeerProcess>,
}

/// Returns the `node_modules` folder and the path of `program` in it, or `None` if the program is not installed.
fn installed(program: &str) -> Option<(PathBuf, PathBuf)> {
    let packages = std::path::absolute(std::env::var_os(FOLDER_VARIABLE)?).ok()?.join("node_modules");
    let program = packages.join(program);
    program.is_file().then_some((packages, program))
}

fn version(program: &Path) -> anyhow::Result<String> {
    Ok(String::from_utf8(Command::new(program).arg("--version").output()?.stdout)?
        .lines()
        .next()
        .unwrap_or_default()
        .to_owned())
}

/// Starts Restate. Returns `None` if Restate, its SDK or Node.js is not installed.
pub(crate) async fn restate(dir: &Path) -> anyhow::Result<Option<CounterPeer>> {
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "x64" };
    let found =
        installed(&format!("@restatedev/restate-server-linux-{architecture}/bin/restate-server")).zip(find("node"));
    let Some(((packages, program), node)) =
        found.filter(|_| installed("@restatedev/restate-sdk/package.json").is_some())
    else {
        return Ok(None);
    };
    let [ingress, admin, fabric, service] =
        [twin_ports::reserve()?, twin_ports::reserve()?, twin_ports::reserve()?, twin_ports::reserve()?];
    let config = format!(
        "disable-telemetry = true\nlisten-mode = 'tcp'\nlog-filter = 'error'\nbind-address = '{fabric}'\nadvertised-host = '127.0.0.1'\n\
         [ingress]\nbind-address = '{ingress}'\n[admin]\nbind-address = '{admin}'\n"
    );
    std::fs::write(dir.join("restate.toml"), config)?;
    let server =
        PeerProcess::start(Command::new(&program).args(["--config-file", "restate.toml"]), dir, ingress).await?;

    let service_dir = dir.join("service");
    std::fs::create_dir(&service_dir)?;
    std::os::unix::fs::symlink(packages, service_dir.join("node_modules"))?;
    std::fs::write(service_dir.join("counter.mjs"), RESTATE_SERVICE)?;
    let handler = PeerProcess::start(
        Command::new(node).arg("counter.mjs").arg(service.port().to_string()),
        &service_dir,
        service,
    )
    .await?;

    let register = Request::to_host(admin, "POST /deployments").json(&json!({"uri": format!("http://{service}")}));
    let first_call = Request::to_host(ingress, "POST /counter/first/add").json(&json!({}));
    let deadline = Instant::now() + START_TIMEOUT;
    for (addr, request) in [(admin, register), (ingress, first_call)] {
        loop {
            let response = tcp(addr, START_TIMEOUT)
                .and_then(|stream| request.send(stream))
                .map(|response| (response.status, response.text().into_owned()));
            if response.as_ref().is_ok_and(|(status, _)| *status < 300) {
                break;
            }
            ensure!(Instant::now() < deadline, "Restate does not start: {response:?}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
    let about = format!(
        "{}, one node with its defaults, which sync its log before the answer; the handler runs in Node.js",
        version(&program)?
    );
    Ok(Some(CounterPeer { addr: ingress, about, _processes: vec![server, handler] }))
}

/// Starts workerd. Returns `None` if it is not installed.
pub(crate) async fn workerd(dir: &Path) -> anyhow::Result<Option<CounterPeer>> {
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "64" };
    let Some((_, program)) = installed(&format!("@cloudflare/workerd-linux-{architecture}/bin/workerd")) else {
        return Ok(None);
    };
    let addr = twin_ports::reserve()?;
    std::fs::create_dir(dir.join("data"))?;
    std::fs::write(dir.join("worker.js"), WORKER)?;
    std::fs::write(dir.join("config.capnp"), WORKERD_CONFIG.replace("ADDRESS", &addr.to_string()))?;
    let process = PeerProcess::start(Command::new(&program).args(["serve", "config.capnp"]), dir, addr).await?;
    let about =
        format!("{}, a SQLite file on the local disk for each object, committed before the answer", version(&program)?);
    Ok(Some(CounterPeer { addr, about, _processes: vec![process] }))
}
