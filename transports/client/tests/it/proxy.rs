//! A proxy in front of the test's node, which spoils requests by a script. Each connection carries one request.

use std::collections::VecDeque;
use std::io::{self, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};

use twin_node_harness::http::{Listener, Received, response_text};

/// The fate of one request. Those behind the script's end pass.
pub enum Fault {
    /// The node carries it out, and the client gets nothing.
    LoseAnswer,
    /// The node carries it out, and the answer breaks off behind its first line of NDJSON.
    CutBehindFirstResult,
    /// The node does not get it, and the client gets this status and code with this `Retry-After`.
    Refuse(u16, &'static str, u64),
    /// The node does not get it, and the client gets a stream of events that ends at once.
    EmptyStream,
}

struct State {
    node: SocketAddr,
    script: VecDeque<Fault>,
    asked: Vec<Received>,
    connections: Vec<TcpStream>,
}

pub struct Proxy {
    pub url: String,
    state: Arc<Mutex<State>>,
}

impl Proxy {
    pub fn start(node: SocketAddr, script: impl IntoIterator<Item = Fault>) -> Self {
        let state = State { node, script: script.into_iter().collect(), asked: Vec::new(), connections: Vec::new() };
        let state = Arc::new(Mutex::new(state));
        let shared = Arc::clone(&state);
        let addr = Listener::serve(move |request, client| serve(&request, client, &shared));
        Self { url: format!("http://{addr}"), state }
    }

    pub fn asked(&self) -> Vec<Received> {
        self.state.lock().unwrap().asked.clone()
    }

    /// Breaks all connections; later ones go to this node, by this script.
    pub fn cut(&self, node: SocketAddr, script: impl IntoIterator<Item = Fault>) {
        let mut state = self.state.lock().unwrap();
        (state.node, state.script) = (node, script.into_iter().collect());
        for connection in state.connections.drain(..) {
            let _ = connection.shutdown(Shutdown::Both);
        }
    }
}

fn serve(asked: &Received, mut client: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let (node, fault) = {
        let mut state = state.lock().unwrap();
        state.asked.push(asked.clone());
        state.connections.push(client.try_clone()?);
        (state.node, state.script.pop_front())
    };
    match fault {
        None => io::copy(&mut asked.forward(node)?, &mut client).map(drop),
        Some(Fault::LoseAnswer) => io::read_to_string(asked.forward(node)?).map(drop),
        Some(Fault::CutBehindFirstResult) => {
            let answer = io::read_to_string(asked.forward(node)?)?;
            client.write_all(&answer.as_bytes()[..answer.find("}\n").unwrap() + 2])
        }
        Some(Fault::Refuse(status, code, seconds)) => {
            let head = response_text(&format!("{status} No"), &format!("retry-after: {seconds}\r\n"), None);
            client.write_all(format!("{head}{{\"code\":\"{code}\"}}").as_bytes())
        }
        Some(Fault::EmptyStream) => {
            client.write_all(response_text("200 OK", "content-type: text/event-stream\r\n", None).as_bytes())
        }
    }
}
