//! Sends e-mail by SMTP.
//!
//! **Invariant:** credentials and messages leave this machine only within TLS. A server that does not offer STARTTLS gets neither.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, UNIX_EPOCH};
use std::{fmt, io};

use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::message::{Mailbox, Message};
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::{AsyncSmtpConnection, AsyncTokioStream};
use lettre::transport::smtp::extension::ClientId;
use ring::digest::{SHA256, digest};
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, ReadBuf,
};
use tokio::time::timeout;
use twin_automation::{Sink, SinkFormat};
use twin_core::clock::Clock;

use crate::connect::{Route, Stream, TlsSettings};
use crate::endpoint::{AllowedHost, Endpoint};
use crate::error::SendError;
use crate::limits::{ADDRESS_BYTES_MAX, REQUEST_TIMEOUT, SMTP_GREETING_BYTES_MAX, SUBJECT_CHARS_MAX};
use crate::reason::Secrets;

/// A message in plain text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mail {
    /// The recipient's address.
    pub to: String,
    /// The subject, which may contain any text.
    pub subject: String,
    /// The body.
    pub text: String,
}

/// Checks a bare e-mail address, and returns it with ASCII letters in lower case. Folding other letters could merge different addresses.
pub fn mail_address(text: &str) -> Option<String> {
    let is_plain =
        text.len() <= ADDRESS_BYTES_MAX && !text.contains(|c: char| c.is_whitespace() || c.is_control() || c == '"');
    (is_plain && text.parse::<lettre::Address>().is_ok()).then(|| text.to_ascii_lowercase())
}

/// Shortens untrusted text to one line that can neither reorder its neighbours, be decoded as a header's encoded word, nor be shown as a URL.
pub fn one_line(text: &str, chars_max: usize) -> String {
    let is_control = |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let mut line: String = text.chars().take(chars_max).map(|c| if is_control(c) { ' ' } else { c }).collect();
    line.extend(text.chars().nth(chars_max).map(|_| '…'));
    line.replace("=?", "= ?").replace("://", ": //")
}

/// A client of the mail server of an e-mail sink.
pub struct MailClient {
    route: Route,
    from: Mailbox,
    secrets: Secrets,
    clock: Arc<dyn Clock>,
}

/// An open connection. It is unusable after an error.
pub struct MailConnection<'a> {
    client: &'a MailClient,
    smtp: AsyncSmtpConnection,
}

impl MailClient {
    /// Creates a client.
    ///
    /// # Errors
    /// [`SendError::Configuration`] if the sink has no URL or no valid sender, or its host is not allowed.
    pub fn new(sink: &Sink, allowed: &[AllowedHost], clock: Arc<dyn Clock>) -> Result<Self, SendError> {
        let configured = || {
            let target = sink.target.as_ref().ok_or("the sink has no url; update the sink with a url")?;
            let endpoint = Endpoint::parse(&target.url, SinkFormat::Email)?;
            endpoint.check_allowed(allowed)?;
            let secrets = Secrets::new(endpoint.secrets());
            let tls = TlsSettings::parse(&sink.tls, target).map_err(|(_, why)| why)?;
            let from = sender(sink.from.as_deref().unwrap_or_default())?;
            Ok(Self { route: Route { endpoint, proxy: None, tls }, from, secrets, clock })
        };
        configured().map_err(SendError::Configuration)
    }

    /// Checks the member `from` of a sink.
    ///
    /// # Errors
    /// A message with an example.
    pub fn check_sender(from: &str) -> Result<(), String> {
        sender(from).map(drop)
    }

    /// Connects and signs in.
    pub async fn connect(&self) -> Result<MailConnection<'_>, SendError> {
        timeout(REQUEST_TIMEOUT, Box::pin(self.open())).await.map_err(|_| SendError::timed_out())?
    }

    /// Sends one message on a connection of its own.
    pub async fn send(&self, mail: &Mail) -> Result<(), SendError> {
        let mut connection = self.connect().await?;
        connection.send(mail).await?;
        connection.close().await;
        Ok(())
    }

    /// Sends a message to the sender's own address.
    pub(crate) async fn send_test(&self) -> Result<(), SendError> {
        let text = "Twinmesh can send e-mail through this server.\n".to_owned();
        self.send(&Mail { to: self.from.email.to_string(), subject: "Test message from Twinmesh".to_owned(), text })
            .await
    }

    async fn open(&self) -> Result<MailConnection<'_>, SendError> {
        let Route { endpoint, tls, .. } = &self.route;
        let hello = ClientId::Domain(self.from.email.domain().to_owned());
        let mut stream = SmtpStream { greeting: b"", inner: self.route.connect().await? };
        if !endpoint.is_tls() && (!endpoint.is_loopback() || tls.is_custom()) {
            let asked = ask_for_tls(&mut stream.inner, &hello).await;
            asked.map_err(|error| self.failed("the mail server did not start TLS", error))?;
            stream = SmtpStream { greeting: b"220 TLS\r\n", inner: self.route.start_tls(stream.inner).await? };
        }
        let connected = AsyncSmtpConnection::connect_with_transport(Box::new(stream), &hello).await;
        let mut smtp = connected.map_err(|error| self.failed("the mail server refused the connection", error))?;
        if let Some((user, password)) = endpoint.credentials() {
            let login = smtp.auth(&[Mechanism::Plain, Mechanism::Login], &Credentials::new(user, password)).await;
            login.map_err(|error| self.failed("the mail server refused the login", error))?;
        }
        Ok(MailConnection { client: self, smtp })
    }

    fn message(&self, mail: &Mail) -> Result<Message, String> {
        let now_ms = self.clock.wall().get();
        let hash = digest(&SHA256, format!("{now_ms} {mail:?}").as_bytes());
        let id = hash.as_ref()[..16].iter().fold(0_u128, |id, byte| id << 8 | u128::from(*byte));
        let message = Message::builder()
            .from(self.from.clone())
            .to(Mailbox::new(None, mail.to.parse().map_err(|_| "the address is invalid")?))
            .subject(one_line(&mail.subject, SUBJECT_CHARS_MAX))
            .date(UNIX_EPOCH + Duration::from_millis(now_ms.try_into().unwrap_or(0)))
            .message_id(Some(format!("<{id:032x}@{}>", self.from.email.domain())))
            // RFC 3834: no out-of-office replies.
            .raw_header(HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned()))
            .raw_header(HeaderValue::new(HeaderName::new_from_ascii_str("MIME-Version"), "1.0".to_owned()))
            .header(ContentType::TEXT_PLAIN);
        message.body(mail.text.clone()).map_err(|error| error.to_string())
    }

    fn failed(&self, what: &str, error: impl fmt::Display) -> SendError {
        SendError::Connection(format!("{what}{}", self.secrets.reason(&error.to_string())))
    }
}

impl MailConnection<'_> {
    /// Hands a message to the server.
    pub async fn send(&mut self, mail: &Mail) -> Result<(), SendError> {
        let failed = |error: &dyn fmt::Display| self.client.failed(&format!("cannot send to {}", mail.to), error);
        let message = self.client.message(mail).map_err(|error| failed(&error))?;
        let sent = timeout(REQUEST_TIMEOUT, Box::pin(self.smtp.send(message.envelope(), &message.formatted()))).await;
        sent.map_err(|_| failed(&SendError::timed_out()))?.map(drop).map_err(|error| failed(&error))
    }

    /// Ends the session politely.
    pub async fn close(mut self) {
        drop(timeout(Duration::from_secs(1), self.smtp.quit()).await);
    }
}

fn sender(from: &str) -> Result<Mailbox, String> {
    let parsed = from.parse().ok().filter(|_| from.len() <= ADDRESS_BYTES_MAX && !from.contains(char::is_control));
    parsed.ok_or_else(|| "from must be an address, such as \"Store alarms <alarms@chain.example>\"".to_owned())
}

/// The plain part of RFC 3207. Bytes that follow the server's last reply are discarded with the buffer, and so cannot be injected.
async fn ask_for_tls(stream: &mut Box<dyn Stream>, hello: &ClientId) -> io::Result<()> {
    let mut reader = BufReader::new(stream.take(SMTP_GREETING_BYTES_MAX));
    for (command, code) in
        [(String::new(), "220"), (format!("EHLO {hello}\r\n"), "250"), ("STARTTLS\r\n".to_owned(), "220")]
    {
        reader.get_mut().get_mut().write_all(command.as_bytes()).await?;
        loop {
            let mut line = String::new();
            reader.read_line(&mut line).await?;
            match line.strip_prefix(code) {
                None if line.is_empty() => return Err(io::ErrorKind::UnexpectedEof.into()),
                None => return Err(io::Error::other(line)),
                Some(rest) if rest.starts_with('-') => {}
                Some(_) => break,
            }
        }
    }
    Ok(())
}

/// A stream for lettre, which expects a greeting. After STARTTLS the server sends none.
struct SmtpStream {
    greeting: &'static [u8],
    inner: Box<dyn Stream>,
}

impl fmt::Debug for SmtpStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SmtpStream")
    }
}

impl AsyncTokioStream for SmtpStream {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl AsyncRead for SmtpStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.greeting.is_empty() {
            Pin::new(&mut self.inner).poll_read(cx, buffer)
        } else {
            Pin::new(&mut self.greeting).poll_read(cx, buffer)
        }
    }
}

impl AsyncWrite for SmtpStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
