//! The way to an S3 server, on which a test sees every request and may answer some itself: as stores do that are busy, that know no
//! conditions, or whose keys may only write.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// A request that a client sent.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    /// `PUT /bucket/object?partNumber=1...`
    pub(crate) line: String,
    pub(crate) if_none_match: Option<String>,
    pub(crate) body_bytes: usize,
}

impl Request {
    /// The request that makes an object of its parts.
    pub(crate) fn completes(&self) -> bool {
        self.line.starts_with("POST") && self.line.contains("uploadId=")
    }
}

/// The value by which a door's `answer` lets the request reach the server, but drops the server's answer.
pub(crate) const LOST: &str = "";

pub(crate) struct ObjectStoreProxy {
    /// `127.0.0.1:PORT`
    pub(crate) address: String,
    seen: Arc<Mutex<Vec<Request>>>,
}

impl ObjectStoreProxy {
    /// Before the server at `store`. `answer` gives the status line of what does not reach it.
    pub(crate) fn before(
        store: &str,
        answer: impl Fn(&Request) -> Option<&'static str> + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let door = Self { address: listener.local_addr().unwrap().to_string(), seen: Arc::default() };
        let (store, seen, answer) = (store.to_owned(), Arc::clone(&door.seen), Arc::new(answer));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (store, seen, answer) = (store.clone(), Arc::clone(&seen), Arc::clone(&answer));
                // A client that leaves in the midst of a request asked nothing.
                std::thread::spawn(move || drop(pass(stream, &store, &seen, &*answer)));
            }
        });
        door
    }

    pub(crate) fn seen(&self) -> Vec<Request> {
        self.seen.lock().unwrap().clone()
    }
}

/// Serves the single request of a connection.
fn pass(
    mut client: TcpStream,
    store: &str,
    seen: &Mutex<Vec<Request>>,
    answer: &dyn Fn(&Request) -> Option<&'static str>,
) -> std::io::Result<()> {
    let mut reader = BufReader::new(client.try_clone()?);
    let mut line = String::new();
    reader.read_line(&mut line)?;
    let mut head = line.clone();
    let mut request = Request { line: line.trim_end().to_owned(), if_none_match: None, body_bytes: 0 };
    loop {
        let mut header = String::new();
        if reader.read_line(&mut header)? <= 2 {
            break;
        }
        let (name, value) = header.trim_end().split_once(": ").unwrap_or_default();
        match name.to_ascii_lowercase().as_str() {
            "content-length" => request.body_bytes = value.parse().unwrap(),
            "if-none-match" => request.if_none_match = Some(value.to_owned()),
            "connection" => continue,
            _ => {}
        }
        head += &header;
    }
    let mut body = vec![0; request.body_bytes];
    reader.read_exact(&mut body)?;
    let own = answer(&request);
    seen.lock().unwrap().push(request);
    if let Some(status) = own.filter(|status| *status != LOST) {
        return write!(client, "HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
    }
    let mut server = TcpStream::connect(store)?;
    write!(server, "{head}Connection: close\r\n\r\n")?;
    server.write_all(&body)?;
    if own == Some(LOST) {
        return std::io::copy(&mut server, &mut std::io::sink()).map(drop);
    }
    std::io::copy(&mut server, &mut client).map(drop)
}
