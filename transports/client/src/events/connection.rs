//! Reads server-sent events from a single connection.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read as _};

use super::Event;
use super::parser::ServerSentEventParser;
use crate::api_path::ApiPath;
use crate::client::Client;
use crate::error::Error;
use crate::request::Request;
use crate::response::Stream;

/// Size of the read buffer, in bytes.
const READ_BYTES: usize = 16 * 1024;

/// The events of a single connection, for callers that handle reconnection themselves. Most callers should use
/// [`Client::events`].
#[derive(Debug)]
pub struct EventConnection {
    stream: Stream,
    parser: ServerSentEventParser,
    buffer: Vec<u8>,
    /// Events that have been parsed but not yet returned.
    ready: VecDeque<Event>,
    last_id: Option<String>,
    /// Whether any data has arrived on this connection. Only received data shows that the node is healthy, since a node
    /// may accept a connection and then drop it.
    pub(super) has_carried: bool,
}

/// Why an event connection ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Disconnected(pub String);

impl EventConnection {
    /// Connects to an event route. Delivers every event committed after the call and, if `after` is given, the events
    /// since that id.
    pub fn open(client: &Client, route: ApiPath, after: Option<&str>) -> Result<Self, Error> {
        let mut request = Request::get(route);
        if let Some(id) = after {
            request = request.header("last-event-id", id);
        }
        Ok(Self {
            stream: client.open(request, "text/event-stream")?.body,
            parser: ServerSentEventParser::default(),
            buffer: vec![0; READ_BYTES],
            ready: VecDeque::new(),
            last_id: after.map(str::to_owned),
            has_carried: false,
        })
    }

    /// Waits for the next event, including `reset` and `lagged`.
    pub fn next_event(&mut self) -> Result<Event, Disconnected> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                if event.id.is_some() {
                    self.last_id.clone_from(&event.id);
                }
                return Ok(event);
            }
            // Also record an id that arrived without an event: the node sends such ids to report the position of an
            // idle stream.
            if let Some(id) = self.parser.last_id() {
                self.last_id = Some(id.to_owned());
            }
            let read = match self.stream.read(&mut self.buffer) {
                Ok(0) => return Err(Disconnected("stopped receiving events: the stream ended".to_owned())),
                Ok(read) => read,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(Disconnected(format!("the event stream was interrupted: {error}"))),
            };
            self.has_carried = true;
            self.ready =
                self.parser.push(&self.buffer[..read]).map_err(|error| Disconnected(error.to_string()))?.into();
        }
    }

    /// The event id after which to resume. **Invariant:** it never advances past an event that has not been returned
    /// yet.
    pub fn last_id(&self) -> Option<&str> {
        self.last_id.as_deref()
    }
}
