//! `twinctl gateway logs` and `forward`: remote access to a box over its existing connection to the cluster.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize, Serialize};
use serde_json::json;
use twin_api::fleet::{self, TunnelData};
use twin_api::twins::MethodCall;
use twin_client::{ApiPath, Method, Request};

use crate::client::{Client, SuccessResponse};
use crate::failure::CommandError;
use crate::limits::{BOX_CALL_TIMEOUT, TUNNEL_CHUNK_BYTES};
use crate::output::{self, ResultPrinter};
use crate::table::printable;

#[derive(Deserialize)]
struct LogAnswer {
    payload: LogPage,
}

#[derive(Deserialize)]
struct LogPage {
    /// The line number of the first entry in `lines`.
    first: u64,
    lines: Vec<String>,
}

fn post(client: &Client, path: ApiPath, body: &impl Serialize) -> Result<SuccessResponse, CommandError> {
    client.ask(Request::new(Method::POST, path).json_of(body).wait_longer(BOX_CALL_TIMEOUT))
}

/// Prints the last `wanted` lines of the agent's log. The lines are fetched in pages, newest page first.
pub(super) fn logs(
    client: &Client,
    output: ResultPrinter,
    site: &str,
    name: &str,
    wanted: u16,
) -> Result<(), CommandError> {
    let mut newest_first = Vec::new();
    let mut before = None::<u64>;
    let wanted = usize::from(wanted);

    while newest_first.len() < wanted {
        let path = ApiPath::new("twins").segment(&format!("{name}@{site}"))?.segment("methods")?.segment("logs")?;
        let body = MethodCall {
            payload: Some(json!({ "lines": wanted - newest_first.len(), "before": before })),
            timeout_seconds: None,
        };
        let answer = post(client, path, &body).map_err(|error| match error {
            CommandError::Refused(mut problem) if problem.is("twin-not-found") => {
                problem.detail = Some(format!(
                    "site {site} has no gateway {name}, or that gateway does not run twin-agent; see `twinctl gateway list --site {site}`"
                ));
                CommandError::Refused(problem)
            }
            error => error,
        })?;

        let LogPage { first, lines } = answer.read::<LogAnswer>()?.payload;
        if lines.is_empty() {
            break;
        }
        newest_first.extend(lines.into_iter().rev());
        before = Some(first);
    }

    let shown = |line: &String| if output.json { json!({ "line": line }).to_string() } else { printable(line) };
    newest_first.iter().rev().try_for_each(|line| output::line(&shown(line)))
}

/// Opens a tunnel for each local connection, until the command is interrupted. The box limits the number of tunnels.
pub(super) fn forward(
    client: &Client,
    output: ResultPrinter,
    (site, name, target): (&str, &str, &str),
    listen: SocketAddr,
) -> Result<(), CommandError> {
    if !listen.ip().is_loopback() {
        return Err(CommandError::Usage(format!(
            "--listen {listen} would open the tunnel's target to other machines: use a loopback address"
        )));
    }

    let gateway = ApiPath::new("sites").segment(site)?.segment("gateways")?.segment(name)?;
    let open_path = gateway.clone().segment("tunnels")?;
    let use_path = gateway.segment("tunnels")?.segment("io")?;
    let open = || -> Result<Tunnel<'_>, CommandError> {
        let fleet::Tunnel { tunnel: id } =
            post(client, open_path.clone(), &fleet::TunnelPost { target: target.to_owned() })?.read()?;
        Ok(Tunnel { client, path: &use_path, id })
    };

    let cannot_listen = |error: std::io::Error| CommandError::Usage(format!("can't listen on {listen}: {error}"));
    let listener = TcpListener::bind(listen).map_err(cannot_listen)?;
    let address = listener.local_addr().map_err(cannot_listen)?;
    // Open a test tunnel, so that a wrong token, name or target is reported once at startup, not for each connection.
    drop(open()?);

    if output.json {
        output::line(&json!({ "listening": address.to_string() }).to_string())?;
    } else {
        output::line(&printable(&format!("forwarding {address} to {target} of gateway {site}/{name}")))?;
    }

    std::thread::scope(|scope| {
        loop {
            let (socket, _) = listener.accept().map_err(cannot_listen)?;
            match open() {
                Ok(tunnel) => drop(scope.spawn(move || tunnel.relay(&socket))),
                Err(error) => eprintln!("can't open a tunnel for a new connection: {}", printable(&error.to_string())),
            }
        }
    })
}

/// An open tunnel, which is closed when dropped.
struct Tunnel<'a> {
    client: &'a Client,
    path: &'a ApiPath,
    id: String,
}

impl Tunnel<'_> {
    fn act(&self, action: &str, data: &[u8]) -> Result<TunnelData, String> {
        let body =
            fleet::TunnelUse { tunnel: self.id.clone(), action: action.to_owned(), data: Some(BASE64.encode(data)) };
        post(self.client, self.path.clone(), &body).and_then(|answer| answer.read()).map_err(|error| error.to_string())
    }

    /// Relays bytes between `socket` and the tunnel. **Invariant:** a failed request ends the connection, so no bytes
    /// are skipped or repeated.
    fn relay(&self, socket: &TcpStream) {
        let end_on_error = |result: Result<(), String>| {
            if let Err(error) = result {
                eprintln!("connection ended: {}", printable(&error));
                drop((socket.shutdown(Shutdown::Both), self.act("close", &[])));
            }
        };
        drop(socket.set_nodelay(true));
        std::thread::scope(|scope| {
            scope.spawn(|| end_on_error(self.send_from(socket)));
            end_on_error(self.receive_into(socket));
        });
    }

    fn send_from(&self, mut socket: &TcpStream) -> Result<(), String> {
        let mut chunk = vec![0; TUNNEL_CHUNK_BYTES];
        loop {
            match socket.read(&mut chunk).map_err(|error| error.to_string())? {
                0 => return self.act("finish", &[]).map(drop),
                length => drop(self.act("write", &chunk[..length])?),
            }
        }
    }

    fn receive_into(&self, mut socket: &TcpStream) -> Result<(), String> {
        loop {
            let TunnelData { data, ended } = self.act("read", &[])?;
            let data = BASE64.decode(data).map_err(|error| error.to_string())?;
            socket.write_all(&data).map_err(|error| error.to_string())?;
            if ended {
                return socket.shutdown(Shutdown::Write).map_err(|error| error.to_string());
            }
        }
    }
}

impl Drop for Tunnel<'_> {
    fn drop(&mut self) {
        // If this fails, the box closes the tunnel by itself.
        drop(self.act("close", &[]));
    }
}
