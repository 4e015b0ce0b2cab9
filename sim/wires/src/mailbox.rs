//! An SMTP server on loopback, without TLS, that records the messages it accepts.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;

/// A message that was accepted, decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mail {
    /// The recipient of the envelope.
    pub to: String,
    /// The header lines as received, with folded lines joined.
    pub head: Vec<String>,
    /// The subject.
    pub subject: String,
    /// The body.
    pub text: String,
}

impl Mail {
    /// Decodes a message with one part.
    pub fn parse(to: String, message: &str) -> Self {
        let (head, body) = message.split_once("\r\n\r\n").unwrap_or((message, ""));
        let head: Vec<String> = head.replace("\r\n ", " ").lines().map(str::to_owned).collect();
        let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        let base64 = |text: &str| STANDARD.decode(text.replace("\r\n", "")).unwrap_or_default();

        let text = match header("Content-Transfer-Encoding: ") {
            "base64" => base64(body),
            "quoted-printable" => {
                quoted_printable::decode(body, quoted_printable::ParseMode::Robust).unwrap_or_default()
            }
            _ => body.into(),
        };

        // RFC 2047: white space between two encoded words is ignored.
        let subject = header("Subject: ").replace("?= =?", "?==?");
        let decode = |part: &str| {
            part.split_once("?=").map_or_else(|| part.into(), |(word, rest)| [base64(word), rest.into()].concat())
        };
        let subject: Vec<u8> = subject.split("=?utf-8?b?").flat_map(decode).collect();

        Self {
            to,
            subject: String::from_utf8_lossy(&subject).into(),
            text: String::from_utf8_lossy(&text).into(),
            head,
        }
    }

    /// The first link in the text.
    pub fn link(&self) -> Option<&str> {
        self.text.split_whitespace().find(|word| word.starts_with("http"))
    }
}

/// The server. It rejects the recipients whose address begins with `unknown`, and runs until the process ends.
#[derive(Clone, Debug)]
pub struct Mailbox {
    /// The address.
    pub addr: SocketAddr,
    is_down: Arc<AtomicBool>,
    /// Scripted replies, keyed by command prefix.
    replies: Arc<Mutex<BTreeMap<String, &'static str>>>,
    received: Arc<Mutex<Vec<Mail>>>,
    tried: Arc<Mutex<Vec<String>>>,
}

impl Mailbox {
    /// Starts a server.
    pub fn start() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let mailbox = Self {
            addr: listener.local_addr()?,
            is_down: Arc::default(),
            replies: Arc::default(),
            received: Arc::default(),
            tried: Arc::default(),
        };
        let server = mailbox.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let server = server.clone();
                thread::spawn(move || server.serve(&stream));
            }
        });
        Ok(mailbox)
    }

    /// Takes the server down or brings it back up. While down, the server closes each connection.
    pub fn set_down(&self, is_down: bool) {
        self.is_down.store(is_down, Ordering::SeqCst);
    }

    /// Sets the reply to commands with this prefix; `None` restores the default. The longest matching prefix wins. `.`
    /// matches the end of a message.
    pub fn answer(&self, command: &str, reply: Option<&'static str>) {
        let mut replies = self.replies.lock();
        replies.remove(command);
        replies.extend(reply.map(|reply| (command.to_owned(), reply)));
    }

    fn reply_to(&self, line: &str) -> Option<&'static str> {
        self.replies.lock().iter().rfind(|(command, _)| line.starts_with(*command)).map(|(_, reply)| *reply)
    }

    /// The recipients of all delivery attempts so far, whether accepted or not.
    pub fn tried(&self) -> Vec<String> {
        self.tried.lock().clone()
    }

    /// The messages accepted so far, in order of arrival.
    pub fn received(&self) -> Vec<Mail> {
        self.received.lock().clone()
    }

    /// Removes and returns the messages received so far, in order of arrival.
    pub fn take(&self) -> Vec<Mail> {
        std::mem::take(&mut self.received.lock())
    }

    fn serve(&self, mut stream: &TcpStream) -> io::Result<()> {
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
        let mut to = String::new();
        let mut reply = "220 mailbox";
        while !self.is_down.load(Ordering::SeqCst) {
            stream.write_all(format!("{reply}\r\n").as_bytes())?;
            let Some(line) = lines.next() else { break };

            reply = self.reply_to(&line).unwrap_or("250 ok");
            if let Some(address) = line.strip_prefix("RCPT TO:") {
                address.trim_matches(['<', '>']).clone_into(&mut to);
                self.tried.lock().push(to.clone());
                reply = if to.starts_with("unknown") { "550 no such user" } else { reply };
            } else if line == "DATA" {
                stream.write_all(b"354 go on\r\n")?;
                let message =
                    lines.by_ref().take_while(|line| line != ".").map(|line| line.trim_prefix('.').to_owned());
                let mail = Mail::parse(to.clone(), &message.collect::<Vec<_>>().join("\r\n"));
                match self.reply_to(".") {
                    Some(refusal) => reply = refusal,
                    None => self.received.lock().push(mail),
                }
            } else if line == "QUIT" {
                return stream.write_all(b"221 bye\r\n");
            }
        }
        Ok(())
    }
}
