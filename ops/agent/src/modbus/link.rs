//! The connection to a bus. It carries one request at a time.
//!
//! **Invariant:** a late, repeated or foreign frame is never mistaken for the response.
//!
//! Over TCP, the transaction id ensures this. An RTU response identifies neither its request nor its addresses, so the
//! link discards pending input before each request, and waits for silence after a timeout or a surplus frame. A stray
//! frame can still arrive between a request and its response. So a response that differs from the previous response to
//! the same request is accepted only if a second read agrees, and no other response follows. If values change with
//! every read, the link takes three responses and drops the outlier. Only stray frames that replace two consecutive
//! lost responses can go undetected.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout};

use super::block::Span;
use super::frame::{Failure, Request, words};
use super::line::Line;
use super::register::Register;
use super::settings::{LinkSettings, Transport};
use crate::limits::{MODBUS_JITTER, MODBUS_SETTLE};

/// Minimum size of a frame. Shorter stray input is noise, which many RS-485 drivers cause when they switch on or off.
const FRAME_BYTES_MIN: usize = 4;

/// Maximum number of extra reads to confirm a changed response: one read that may be contradicted by a surplus frame,
/// plus three reads whose responses are compared.
const CONFIRMATIONS_MAX: usize = 4;

/// The next Modbus TCP transaction id. Shared by all links, so that ids do not restart with a new connection or new
/// maps.
static NEXT_TRANSACTION: AtomicU16 = AtomicU16::new(1);

#[derive(Default)]
struct UnitHistory {
    /// The longest recent response time.
    latency: Duration,
    /// Whether responses to earlier requests may still arrive. Several such stale responses could agree with each
    /// other.
    owes_responses: bool,
}

pub(crate) struct Link {
    pub(super) settings: LinkSettings,
    line: Option<Line>,
    /// The earliest time for the next request.
    free_at: Instant,
    /// Whether the serial adapter echoes the sent bytes. Assumed to be true until a read shows otherwise.
    has_echo: bool,
    /// The last confirmed response to each RTU read.
    confirmed: HashMap<Request, Vec<u8>>,
    units: HashMap<u8, UnitHistory>,
    /// The time from the latest request to its response or timeout.
    pub(super) latency: Duration,
    /// In tests, replaces the transport: the far end of each new connection is sent to this channel.
    #[cfg(test)]
    pub(super) simulated: Option<tokio::sync::mpsc::UnboundedSender<tokio::io::DuplexStream>>,
}

impl Link {
    pub(crate) fn new(settings: LinkSettings) -> Self {
        Self {
            settings,
            line: None,
            free_at: Instant::now(),
            has_echo: true,
            confirmed: HashMap::new(),
            units: HashMap::new(),
            latency: Duration::ZERO,
            #[cfg(test)]
            simulated: None,
        }
    }

    /// Reads one word for each address.
    pub(super) async fn read(&mut self, unit: u8, span: Span) -> Result<Vec<u16>, Failure> {
        let request = Request::read(unit, span);
        let mut response = self.call(&request).await?;
        if self.settings.is_rtu() {
            response = self.confirm(&request, response).await?;
        }
        Ok(words(span, request.data(&response)?))
    }

    /// Writes a register. Success does not prove that the write took effect; only reading the register back does.
    pub(super) async fn write(&mut self, unit: u8, register: &Register, words: &[u16]) -> Result<(), Failure> {
        let request = Request::write(unit, register, words);
        request.data(&self.call(&request).await?).map(drop)
    }

    async fn confirm(&mut self, request: &Request, first: Vec<u8>) -> Result<Vec<u8>, Failure> {
        let is_known = self.confirmed.get(request).is_some_and(|known| *known == first || !self.settings.confirms);
        if is_known && !self.history(request).owes_responses {
            return Ok(first);
        }
        let mut responses = vec![first];
        for _ in 0..CONFIRMATIONS_MAX {
            let response = self.call(request).await?;
            if self.is_contradicted(request, &response).await {
                responses.clear();
                continue;
            }
            let agrees = responses.contains(&response);
            responses.push(response);
            if agrees || responses.len() == 3 {
                let response = most_typical(&responses);
                self.confirmed.insert(request.clone(), response.clone());
                return Ok(response);
            }
        }
        Err(Failure::NoResponse("conflicting responses: check for a second master or a duplicate unit id".to_owned()))
    }

    /// Waits for a second response, which would follow if `response` was a stray frame. Returns true if a different
    /// response arrives, or if the line is not open.
    async fn is_contradicted(&mut self, request: &Request, response: &[u8]) -> bool {
        let timeout = self.settings.timeout;
        let history = self.history(request);
        let wait = if history.owes_responses { timeout } else { timeout.min(history.latency + MODBUS_JITTER) };
        self.keep_quiet(wait);
        let Some(mut line) = self.line.take() else { return true };
        let is_open = self.wait_for_silence(&mut line).await.is_ok();
        let surplus = std::mem::take(&mut line.input);
        self.line = is_open.then_some(line);
        self.history(request).owes_responses = false;
        request.find_rtu(&surplus).any(|(_, other)| other != response)
    }

    /// Sends a request, and returns the response's PDU.
    async fn call(&mut self, request: &Request) -> Result<Vec<u8>, Failure> {
        // Reconnect and retry once, since a device may have closed an idle connection. Reads and register writes are
        // idempotent.
        let mut may_reconnect = self.line.is_some();
        loop {
            let mut line = match self.line.take() {
                Some(line) => line,
                None => self.open().await?,
            };
            let response = if self.settings.is_rtu() {
                self.call_rtu(&mut line, request).await
            } else {
                self.call_tcp(&mut line, request).await
            };

            self.keep_quiet(self.settings.pause);
            match response {
                Ok(Some(response)) => {
                    self.line = Some(line);
                    return Ok(response);
                }
                Ok(None) => {
                    // Drop a TCP connection, because its peer may have vanished. A serial port stays open.
                    self.line = matches!(self.settings.transport, Transport::Serial(..)).then_some(line);
                    return Err(Failure::NoResponse(format!("no response within {} ms", self.timeout_ms())));
                }
                Err(_) if std::mem::take(&mut may_reconnect) => {}
                Err(error) => return Err(Failure::NoResponse(error.to_string())),
            }
        }
    }

    async fn open(&mut self) -> Result<Line, Failure> {
        let started = Instant::now();
        let opening = Line::open(&self.settings.transport);
        #[cfg(test)]
        let opening = super::tests::open_simulated(self.simulated.clone(), opening);
        let opened = timeout(self.settings.timeout, opening).await;
        self.latency = started.elapsed();
        let line = opened
            .unwrap_or_else(|_| Err(io::Error::other(format!("no connection within {} ms", self.timeout_ms()))))
            .map_err(|error| Failure::NoBus(format!("cannot open {}: {error}", self.settings.address)))?;
        self.keep_quiet(self.settings.pause);
        if self.settings.is_rtu() {
            self.keep_quiet(MODBUS_SETTLE);
        }
        Ok(line)
    }

    /// Sends a request over Modbus TCP, and returns the response's PDU, or `None` on timeout.
    async fn call_tcp(&mut self, line: &mut Line, request: &Request) -> io::Result<Option<Vec<u8>>> {
        if !self.settings.pause.is_zero() {
            sleep_until(self.free_at).await;
        }
        let transaction = NEXT_TRANSACTION.fetch_add(1, Ordering::Relaxed);
        let sent_at = Instant::now();
        let deadline = sent_at + self.settings.timeout;
        line.send(&request.to_tcp(transaction), deadline).await?;
        let mut response = None;
        while response.is_none() && Instant::now() < deadline && line.receive(deadline).await? {
            response = request.take_tcp(transaction, &mut line.input).map_err(io::Error::other)?;
        }
        self.latency = sent_at.elapsed();
        Ok(response)
    }

    /// Sends a request over RTU, and returns the response's PDU, or `None` on timeout.
    async fn call_rtu(&mut self, line: &mut Line, request: &Request) -> io::Result<Option<Vec<u8>>> {
        self.wait_for_silence(line).await?;
        line.input.clear();
        let sent_at = Instant::now();
        let response = self.exchange_rtu(line, request, sent_at + self.settings.timeout).await;
        self.latency = sent_at.elapsed();
        let history = self.units.entry(request.unit).or_default();
        if let Ok(Some(_)) = response {
            history.latency = self.latency.max(history.latency * 7 / 8);
        } else {
            history.owes_responses = true;
        }
        if let Ok(None) = response {
            self.keep_quiet(self.settings.timeout);
        }
        response
    }

    async fn exchange_rtu(
        &mut self,
        line: &mut Line,
        request: &Request,
        deadline: Instant,
    ) -> io::Result<Option<Vec<u8>>> {
        let sent = request.to_rtu();
        line.send(&sent, deadline).await?;

        // The response to a single-register write equals its request, so a write's echo is removed only if the adapter
        // is assumed to echo.
        let mut may_echo = self.has_echo || request.is_read();
        while Instant::now() < deadline && line.receive(deadline).await? {
            if may_echo && let Some(at) = line.input.windows(sent.len()).position(|bytes| bytes == sent) {
                line.input.drain(at..at + sent.len());
                may_echo = false;
            }
            // Wait for more input: the beginning of an echo can look like a complete response.
            if may_echo && self.has_echo && sent.starts_with(&line.input) {
                continue;
            }

            let Some((range, pdu)) = request.find_rtu(&line.input).next() else { continue };
            let response = pdu.to_vec();
            line.input.drain(range);
            if request.is_read() {
                self.has_echo = !may_echo;
            }
            return Ok(Some(response));
        }
        Ok(None)
    }

    /// Collects input until `free_at`. After a surplus frame, continues until the line has been silent for one timeout
    /// period.
    async fn wait_for_silence(&mut self, line: &mut Line) -> io::Result<()> {
        // Bound the wait, since a line with another master is never silent.
        let deadline = self.free_at.max(Instant::now()) + self.settings.timeout * 2;
        loop {
            if line.input.len() >= FRAME_BYTES_MIN {
                self.keep_quiet(self.settings.timeout);
            }
            if Instant::now() >= deadline || !line.receive(self.free_at.min(deadline)).await? {
                return Ok(());
            }
        }
    }

    fn keep_quiet(&mut self, time: Duration) {
        self.free_at = self.free_at.max(Instant::now() + time);
    }

    fn history(&mut self, request: &Request) -> &mut UnitHistory {
        self.units.entry(request.unit).or_default()
    }

    fn timeout_ms(&self) -> u128 {
        self.settings.timeout.as_millis()
    }
}

/// Returns the response that differs least from the others. The latest wins a tie.
fn most_typical(responses: &[Vec<u8>]) -> Vec<u8> {
    // The low bytes of measurements are noisy, so a byte that differs at all costs 8, plus 1 per differing bit.
    let distance = |(one, other): (&u8, &u8)| if one == other { 0 } else { 8 + (one ^ other).count_ones() };
    let total = |one: &&Vec<u8>| responses.iter().flat_map(|other| one.iter().zip(other)).map(distance).sum::<u32>();
    responses.iter().rev().min_by_key(total).cloned().unwrap_or_default()
}
