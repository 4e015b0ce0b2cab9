//! Sends e-mail by SMTP, with the timeouts of RFC 5321.
//!
//! **Invariant:** credentials and messages leave this machine only over TLS. A remote server that does not offer
//! STARTTLS is sent neither credentials nor messages.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lettre::message::Mailbox;
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::AsyncSmtpConnection;
use lettre::transport::smtp::extension::{ClientId, Extension, MailBodyParameter, MailParameter};
use lettre::transport::smtp::response::Response;
use lettre::transport::smtp::{Error as SmtpError, commands};
use tokio::time::timeout;
use twin_automation::{Sink, SinkFormat};
use twin_core::clock::Clock;

use super::failure::{MailError, MailFailure, Stage};
use super::message::{Mail, sender};
use super::oauth::Tokens;
use super::stream::{SmtpStream, ask_for_tls};
use crate::connect::{Route, Stream, TlsSettings};
use crate::endpoint::{AllowedHost, Endpoint};
use crate::error::SendError;
use crate::limits::{
    REQUEST_TIMEOUT, SMTP_COMMAND_BYTES_MAX, SMTP_COMMAND_TIMEOUT, SMTP_CONTENT_TIMEOUT, SMTP_DATA_TIMEOUT,
};
use crate::reason::Secrets;

/// A client of the mail server of an e-mail sink.
pub struct MailClient {
    route: Route,
    from: Mailbox,
    tokens: Option<Tokens>,
    secrets: Secrets,
    clock: Arc<dyn Clock>,
}

/// An open connection. After an error it can only be closed.
pub struct MailConnection<'a> {
    client: &'a MailClient,
    smtp: AsyncSmtpConnection,
}

impl MailClient {
    /// Creates a client.
    ///
    /// # Errors
    /// [`SendError::Configuration`] if the sink's URL or sender is missing or invalid, its TLS settings are invalid, or
    /// its host is not allowed.
    pub fn new(sink: &Sink, allowed: &[AllowedHost], clock: Arc<dyn Clock>) -> Result<Self, SendError> {
        Self::configure(sink, allowed, clock).map_err(SendError::Configuration)
    }

    fn configure(sink: &Sink, allowed: &[AllowedHost], clock: Arc<dyn Clock>) -> Result<Self, String> {
        let target = sink.target.as_ref().ok_or("the sink has no url; update the sink with a url")?;
        let endpoint = Endpoint::parse(&target.url, SinkFormat::Email)?;
        endpoint.check_allowed(allowed)?;

        // Also mask the password in the encodings that AUTH PLAIN and AUTH LOGIN send.
        let encoded =
            endpoint.credentials().into_iter().flat_map(|(user, password)| [format!("\0{user}\0{password}"), password]);
        let secrets =
            Secrets::new(endpoint.secrets().into_iter().chain(encoded.map(|text| STANDARD.encode(text))).collect());

        let tls = TlsSettings::parse(&sink.tls, target).map_err(|(_, why)| why)?;
        let from = sender(sink.from.as_deref().unwrap_or_default())?;
        let tokens = sink.oauth.clone().map(|settings| Tokens {
            settings,
            secret: target.token.clone().unwrap_or_default(),
            ca: sink.tls.ca.clone(),
            allowed: allowed.to_vec(),
            cached: <_>::default(),
        });

        Ok(Self { route: Route { endpoint, proxy: None, tls }, from, tokens, secrets, clock })
    }

    /// Validates a sink's `from` field.
    ///
    /// # Errors
    /// Returns a message with an example of a valid address.
    pub fn check_sender(from: &str) -> Result<(), String> {
        sender(from).map(drop)
    }

    /// Connects and signs in.
    pub async fn connect(&self) -> Result<MailConnection<'_>, MailError> {
        let token = match &self.tokens {
            Some(tokens) => Some(Box::pin(tokens.get(&*self.clock)).await?),
            None => None,
        };
        let connected = timeout(REQUEST_TIMEOUT, Box::pin(self.route.connect())).await;
        let connected = connected.unwrap_or_else(|_| Err(SendError::timed_out()));
        let stream =
            connected.map_err(|error| MailError { failure: MailFailure::Server, message: error.to_string() })?;
        self.open(stream, token).await
    }

    /// Sends one message on a connection of its own.
    pub async fn send(&self, mail: &Mail) -> Result<(), MailError> {
        let mut connection = self.connect().await?;
        let sent = connection.send(mail).await;
        connection.close().await;
        sent
    }

    /// Sends a test message to the sender's own address.
    pub(crate) async fn send_test(&self) -> Result<(), SendError> {
        let mail = Mail {
            to: self.from.email.to_string(),
            subject: "Test message from Twinmesh".to_owned(),
            text: "Twinmesh can send e-mail through this server.\n".to_owned(),
            identity: self.clock.wall().get().to_string(),
        };
        self.send(&mail).await.map_err(|error| SendError::Connection(error.message))
    }

    pub(super) async fn open(
        &self,
        mut inner: Box<dyn Stream>,
        token: Option<String>,
    ) -> Result<MailConnection<'_>, MailError> {
        let Route { endpoint, tls, .. } = &self.route;
        let hello = ClientId::Domain(self.from.email.domain().to_owned());

        let mut greeting: &[u8] = b"";
        if !endpoint.is_tls() && (!endpoint.is_loopback() || tls.is_custom()) {
            let start = async {
                let asked = ask_for_tls(&mut inner, &hello).await;
                asked.map_err(|error| {
                    format!("the mail server did not start TLS{}", self.secrets.reason(&error.to_string()))
                })?;
                self.route.start_tls(inner).await.map_err(|error| error.to_string())
            };
            let started = timeout(SMTP_COMMAND_TIMEOUT, Box::pin(start)).await;
            let started = started.unwrap_or_else(|_| Err("the mail server did not start TLS in time".to_owned()));
            inner = started.map_err(|message| MailError { failure: MailFailure::Server, message })?;
            greeting = b"220 TLS\r\n";
        }

        let greeted = AsyncSmtpConnection::connect_with_transport(Box::new(SmtpStream { greeting, inner }), &hello);
        let mut smtp = self.step(Stage::Greeting, "", greeted).await?;

        if let (Some(token), Some(tokens)) = (token, &self.tokens) {
            let user = endpoint.credentials().map_or_else(|| self.from.email.to_string(), |(user, _)| user);
            let response = STANDARD.encode(format!("user={user}\x01auth=Bearer {token}\x01\x01"));
            if let Err((code, text)) = within_timeout(Stage::Login, log_in_with_token(&mut smtp, &response)).await {
                *tokens.cached.lock() = None;
                let text = text.replace(&response, "***").replace(&token, "***");
                return Err(self.error(Stage::Login.failure(code, &text), "", text));
            }
        } else if let Some((user, password)) = endpoint.credentials() {
            let credentials = Credentials::new(user, password);
            self.step(Stage::Login, "", smtp.auth(&[Mechanism::Plain, Mechanism::Login], &credentials)).await?;
        }

        Ok(MailConnection { client: self, smtp })
    }

    /// Runs one step of the SMTP session, and classifies its failure. `to` is the recipient's address; it is empty
    /// during the greeting and the login.
    async fn step<T>(
        &self,
        stage: Stage,
        to: &str,
        step: impl Future<Output = Result<T, SmtpError>>,
    ) -> Result<T, MailError> {
        within_timeout(stage, step).await.map_err(|(code, text)| self.error(stage.failure(code, &text), to, text))
    }

    fn error(&self, failure: MailFailure, to: &str, text: impl fmt::Display) -> MailError {
        let what = match failure {
            MailFailure::Server => "the mail server takes no mail".to_owned(),
            MailFailure::Login => "the mail server refused the login".to_owned(),
            MailFailure::Sender => format!("the mail server refused the sender {}", self.from.email),
            MailFailure::Deferred | MailFailure::Rejected => format!("cannot send to {to}"),
        };
        MailError { failure, message: format!("{what}{}", self.secrets.reason(&text.to_string())) }
    }
}

/// Runs one step with its stage's timeout. The error has the SMTP reply code, if any, and a description in which
/// secrets are not yet masked.
async fn within_timeout<T>(
    stage: Stage,
    step: impl Future<Output = Result<T, SmtpError>>,
) -> Result<T, (Option<u16>, String)> {
    let limit = match stage {
        Stage::Data => SMTP_DATA_TIMEOUT,
        Stage::Content => SMTP_CONTENT_TIMEOUT,
        _ => SMTP_COMMAND_TIMEOUT,
    };
    match timeout(limit, Box::pin(step)).await {
        Ok(outcome) => outcome.map_err(|error| (error.status().map(u16::from), error.to_string())),
        Err(_) => Err((None, format!("no reply within {} minutes", limit.as_secs() / 60))),
    }
}

/// Authenticates with XOAUTH2. Sends `response` in the AUTH command if it fits (RFC 4954, section 4), and otherwise
/// after the server's challenge.
///
/// A server that refuses the token may first send error details as a challenge. It then sends its final reply only
/// after the client has answered with an empty line.
async fn log_in_with_token(smtp: &mut AsyncSmtpConnection, response: &str) -> Result<Response, SmtpError> {
    let mut line = format!("AUTH XOAUTH2 {response}\r\n");
    if line.len() > SMTP_COMMAND_BYTES_MAX {
        let challenge = smtp.command("AUTH XOAUTH2\r\n").await?;
        if !challenge.has_code(334) {
            return Ok(challenge);
        }
        line = format!("{response}\r\n");
    }

    let reply = smtp.command(line).await?;
    if reply.has_code(334) { smtp.command("\r\n").await } else { Ok(reply) }
}

impl MailConnection<'_> {
    /// Hands a message to the server.
    pub async fn send(&mut self, mail: &Mail) -> Result<(), MailError> {
        let Self { client, smtp } = self;
        let to = &mail.to;
        let rejected = |why: &str| client.error(MailFailure::Rejected, to, why);
        let message = mail.build(&client.from, client.clock.wall()).map_err(|why| rejected(&why))?;
        let recipient = message.envelope().to()[0].clone();
        let content = message.formatted();

        let mut options = Vec::new();
        if !recipient.user().is_ascii() || !client.from.email.user().is_ascii() {
            if !smtp.server_info().supports_feature(Extension::SmtpUtfEight) {
                return Err(rejected("the server lacks SMTPUTF8, so an address must be ASCII before the @"));
            }
            options.extend([MailParameter::SmtpUtfEight, MailParameter::Body(MailBodyParameter::EightBitMime)]);
        }

        client
            .step(Stage::Sender, to, smtp.command(commands::Mail::new(Some(client.from.email.clone()), options)))
            .await?;
        client.step(Stage::Recipient, to, smtp.command(commands::Rcpt::new(recipient, Vec::new()))).await?;

        let unexpected =
            |reply: Response| client.error(MailFailure::Deferred, to, format!("unexpected reply {}", reply.code()));
        let reply = client.step(Stage::Data, to, smtp.command(commands::Data)).await?;
        if !reply.has_code(354) {
            return Err(unexpected(reply));
        }

        let reply = client.step(Stage::Content, to, smtp.message(&content)).await?;
        if u16::from(reply.code()) / 100 == 2 { Ok(()) } else { Err(unexpected(reply)) }
    }

    /// Ends the session with QUIT.
    pub async fn close(mut self) {
        drop(timeout(Duration::from_secs(1), self.smtp.quit()).await);
    }
}
