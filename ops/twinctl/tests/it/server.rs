//! A scripted HTTP server that serves one request per connection.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use rustls::ServerConfig;
use twin_node_harness::http::{Listener, Received, response_text};

/// Timeout for one step of a test. It is reached only if something is broken.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// The probes with which `twinctl` checks several nodes. The server answers them without consuming a scripted
/// response.
const PROBES: [&str; 2] = ["HEAD /healthz", "HEAD /readyz"];

/// A request that a client sent.
#[derive(Debug)]
pub(crate) struct Asked {
    /// The request line as received, such as `GET /api/v1/...`.
    pub(crate) line: String,
    pub(crate) body: String,
    request: Received,
}

impl Asked {
    /// A header's value; empty if it isn't there.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.request.header(name).unwrap_or_default()
    }
}

/// A server that sends the scripted responses in order, and then stops.
pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    asked: Receiver<Asked>,
}

impl Server {
    pub(crate) fn start(answers: impl IntoIterator<Item = String>) -> Self {
        Self::run(answers, None)
    }

    /// Starts the server with TLS.
    pub(crate) fn start_tls(answers: impl IntoIterator<Item = String>, config: ServerConfig) -> Self {
        Self::run(answers, Some(config))
    }

    fn run(answers: impl IntoIterator<Item = String>, config: Option<ServerConfig>) -> Self {
        let listener = Listener::bind(config);
        let address = listener.addr;
        let (sender, asked) = channel();
        let answers: Vec<String> = answers.into_iter().collect();
        thread::spawn(move || {
            let mut answers = answers.iter().peekable();
            while let Some(&answer) = answers.peek() {
                let asked = serve(&mut listener.accept(), answer);
                if asked.as_ref().is_ok_and(|asked| PROBES.contains(&asked.line.as_str())) {
                    continue;
                }
                answers.next();
                // The client disconnected without sending a request.
                let Ok(asked) = asked else { continue };
                if sender.send(asked).is_err() {
                    break;
                }
            }
        });
        Self { address, asked }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Waits for the next request that the server has received.
    pub(crate) fn asked(&self) -> Asked {
        self.asked.recv_timeout(STEP_TIMEOUT).unwrap()
    }
}

/// A complete HTTP response.
pub(crate) fn answer(status: &str, headers: &str, body: &str) -> String {
    response_text(status, headers, Some(body))
}

/// A JSON response.
pub(crate) fn json(status: &str, body: &str) -> String {
    answer(status, "Content-Type: application/json\r\n", body)
}

/// A problem details response.
pub(crate) fn problem(status: &str, headers: &str, body: &str) -> String {
    answer(status, &format!("{headers}Content-Type: application/problem+json\r\n"), body)
}

/// An event stream response that sends the events in `text` and then ends.
pub(crate) fn events(text: &str) -> String {
    response_text("200 OK", "Content-Type: text/event-stream\r\n", None) + text
}

/// An NDJSON response that ends when the connection closes.
pub(crate) fn lines(text: &str) -> String {
    response_text("200 OK", "Content-Type: application/x-ndjson\r\n", None) + text
}

fn serve(stream: &mut (impl Read + Write), answer: &str) -> io::Result<Asked> {
    let request = Received::read(&mut *stream)?;
    let healthy = response_text("200 OK", "", None);
    stream.write_all(if PROBES.contains(&request.line.as_str()) { healthy.as_bytes() } else { answer.as_bytes() })?;
    stream.flush()?;
    Ok(Asked { line: request.line.clone(), body: String::from_utf8(request.body.clone()).unwrap(), request })
}

/// The response by which a node shows that it checks writes for losses.
pub(crate) fn checks_losses() -> String {
    json("200 OK", r#"{"definitions":[],"sites":[],"revision":1}"#)
}
