//! An event stream that reconnects automatically.

use std::thread;
use std::time::Duration;

use twin_backoff::Backoff;

use super::{EventConnection, EventFilter, Gap, Notice};
use crate::api_path::ApiPath;
use crate::client::Client;
use crate::error::Error;
use crate::limits::{RETRY_DELAY_FIRST, RETRY_DELAY_MAX};
use crate::problem::Problem;
use crate::retry::may_pass;

/// An endless event stream that reconnects to any node and resumes after the last event id.
///
/// The stream ends only after an error that it does not retry, such as a permanent refusal (for example, of a revoked
/// token), or a failure to reach any node before the stream has ever connected.
#[derive(Debug)]
pub struct Events {
    /// The client, with its retries disabled, so that each failure is reported as a [`Notice::Reconnecting`].
    client: Client,
    route: ApiPath,
    state: EventStreamState,
    /// The event id after which to resume. While connected, the connection tracks the position instead.
    last_id: Option<String>,
    delay: Duration,
    was_connected: bool,
}

#[derive(Debug)]
enum EventStreamState {
    /// Disconnected. The next connection attempt follows this delay.
    Waiting(Duration),
    Connected(Box<EventConnection>),
    Ended,
}

impl Client {
    /// Opens an event stream. Every event committed after the call is delivered, or a [`Notice::Gap`] reports the loss.
    /// To resume an earlier stream, pass its [`Events::last_id`] as `after`.
    pub fn events(&self, filter: &EventFilter, after: Option<&str>) -> Result<Events, Error> {
        let state = EventStreamState::Connected(Box::new(EventConnection::open(self, filter.route(), after)?));
        Ok(Events { state, was_connected: true, ..Events::lazy(self, filter.route(), after) })
    }
}

impl Events {
    /// Creates a stream for any event route. It connects when the first item is requested.
    pub fn lazy(client: &Client, route: ApiPath, after: Option<&str>) -> Self {
        Self {
            client: client.retrying_for(Duration::ZERO),
            route,
            state: EventStreamState::Waiting(Duration::ZERO),
            last_id: after.map(str::to_owned),
            delay: RETRY_DELAY_FIRST,
            was_connected: false,
        }
    }

    /// Returns the stream's position after the last returned item. Store it once that item is handled, so that the
    /// stream can be resumed after a restart.
    pub fn last_id(&self) -> Option<&str> {
        match &self.state {
            EventStreamState::Connected(connection) => connection.last_id(),
            EventStreamState::Waiting(_) | EventStreamState::Ended => self.last_id.as_deref(),
        }
    }

    /// Tries to connect. Returns `None` if it connected and there is no notice to report.
    fn connect(&mut self) -> Option<Result<Notice, Error>> {
        match EventConnection::open(&self.client, self.route.clone(), self.last_id.as_deref()) {
            Ok(connection) => {
                self.state = EventStreamState::Connected(Box::new(connection));
                // Without an id, the node treats a reconnect as a new observer and does not report missed events, so
                // report the gap here.
                let is_gap = std::mem::replace(&mut self.was_connected, true) && self.last_id.is_none();
                let gap = || Gap { reason: "no-position".to_owned(), events_follow: false, event: None };
                is_gap.then(|| Ok(Notice::Gap(gap())))
            }
            Err(ref error @ Error::Refused(ref problem)) if may_pass(error) => {
                self.client.avoid(error);
                Some(Ok(self.reconnect(problem.to_string(), Some(problem.clone()))))
            }
            Err(Error::Unreachable { reason, .. }) if self.was_connected => Some(Ok(self.reconnect(reason, None))),
            Err(error) => {
                self.state = EventStreamState::Ended;
                Some(Err(error))
            }
        }
    }

    fn reconnect(&mut self, reason: String, problem: Option<Box<Problem>>) -> Notice {
        let after = self.delay.max(problem.as_deref().map_or(Duration::ZERO, Problem::retry_after));
        self.state = EventStreamState::Waiting(after);
        self.delay = Backoff::new(RETRY_DELAY_FIRST, RETRY_DELAY_MAX).after(self.delay);
        Notice::Reconnecting { reason, problem, after }
    }
}

impl Iterator for Events {
    type Item = Result<Notice, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if let EventStreamState::Waiting(pause) = self.state {
            thread::sleep(pause);
            if let Some(item) = self.connect() {
                return Some(item);
            }
        }
        let EventStreamState::Connected(connection) = &mut self.state else { return None };
        match connection.next_event() {
            Ok(event) => Some(Ok(event.into())),
            Err(lost) => {
                self.last_id = connection.last_id().map(str::to_owned);
                if connection.has_carried {
                    self.delay = RETRY_DELAY_FIRST;
                }
                Some(Ok(self.reconnect(lost.0, None)))
            }
        }
    }
}
