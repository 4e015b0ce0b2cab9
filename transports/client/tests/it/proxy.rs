//! A proxy in front of the test's node, which spoils requests by a script. Each connection carries one request.

use std::collections::VecDeque;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Instant;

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

/// A request that came.
#[derive(Clone)]
pub struct Asked {
    pub at: Instant,
    head: String,
    pub body: String,
}

impl Asked {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }
}

struct State {
    node: SocketAddr,
    script: VecDeque<Fault>,
    asked: Vec<Asked>,
    connections: Vec<TcpStream>,
}

pub struct Proxy {
    pub url: String,
    state: Arc<Mutex<State>>,
}

impl Proxy {
    pub fn start(node: SocketAddr, script: impl IntoIterator<Item = Fault>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let state = State { node, script: script.into_iter().collect(), asked: Vec::new(), connections: Vec::new() };
        let state = Arc::new(Mutex::new(state));
        let shared = Arc::clone(&state);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let state = Arc::clone(&shared);
                thread::spawn(move || {
                    // Either side may go at any time.
                    let _ = serve(&client, &state);
                    let _ = client.shutdown(Shutdown::Both);
                });
            }
        });
        Self { url, state }
    }

    pub fn asked(&self) -> Vec<Asked> {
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

fn serve(mut client: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let asked = read_request(client)?;
    let (node, fault) = {
        let mut state = state.lock().unwrap();
        state.asked.push(asked.clone());
        state.connections.push(client.try_clone()?);
        (state.node, state.script.pop_front())
    };
    let forward = || {
        let mut node = TcpStream::connect(node)?;
        node.write_all(format!("{}connection: close\r\n\r\n{}", asked.head, asked.body).as_bytes())?;
        io::Result::Ok(node)
    };
    match fault {
        None => io::copy(&mut forward()?, &mut client).map(drop),
        Some(Fault::LoseAnswer) => io::read_to_string(forward()?).map(drop),
        Some(Fault::CutBehindFirstResult) => {
            let answer = io::read_to_string(forward()?)?;
            client.write_all(&answer.as_bytes()[..answer.find("}\n").unwrap() + 2])
        }
        Some(Fault::Refuse(status, code, seconds)) => {
            let head = format!("HTTP/1.1 {status} No\r\nretry-after: {seconds}\r\nconnection: close\r\n\r\n");
            client.write_all(format!("{head}{{\"code\":\"{code}\"}}").as_bytes())
        }
        Some(Fault::EmptyStream) => {
            client.write_all(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\nconnection: close\r\n\r\n")
        }
    }
}

fn read_request(client: &TcpStream) -> io::Result<Asked> {
    let (mut reader, mut head) = (BufReader::new(client), String::new());
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    head.truncate(head.len() - 2);
    let mut asked = Asked { at: Instant::now(), head, body: String::new() };
    let length = asked.header("content-length").map_or(0, |length| length.parse().unwrap());
    reader.take(length).read_to_string(&mut asked.body)?;
    Ok(asked)
}
