//! A simulated bus that loses, delays, repeats, corrupts and invents frames. Queued frames survive a reconnect.
//!
//! `TWINMESH_SEED` (default 1) is the first seed, and `TWINMESH_SEEDS` (default 60) is the number of seeds.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{Instant, sleep_until};

use crate::modbus::block::Span;
use crate::modbus::frame::{Failure, rtu_frame};
use crate::modbus::register::{Register, Table};
use crate::modbus::{Link, LinkSettings};

const URLS: [&str; 3] = ["rtu:simulated", "rtu+tcp://simulated", "tcp://simulated"];
/// The bus refuses requests for this address.
const REFUSED: u16 = 99;

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Returns the high byte of a register's values. All responses have the same length, so only this byte shows which
/// request a response belongs to.
fn tag(unit: u8, address: u16) -> u8 {
    unit * 16 + address as u8
}

struct NoisyBus {
    rng: SmallRng,
    is_rtu: bool,
    has_echo: bool,
    /// The probability that a fault is injected into a request.
    fault_rate: f64,
    /// The probability that the register values change before a request.
    change_rate: f64,
    low_byte: u8,
    /// The bytes to send, keyed by send time and then by queueing order.
    queue: BTreeMap<(Instant, u32), Vec<u8>>,
    queued: u32,
    /// The simulated serial bridge is stalled, and sends nothing, until this time.
    held_until: Instant,
    /// Until this time, the bridge processes its queued requests in order.
    stalled_until: Instant,
    /// Number of requests since the last lost or delayed response. Used to space these faults apart, since no master
    /// can detect stray frames that replace two consecutive responses.
    requests_since_loss: u32,
}

impl NoisyBus {
    fn new(seed: u64, url: &str) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let is_rtu = url.starts_with("rtu");
        Self {
            is_rtu,
            has_echo: is_rtu && rng.random(),
            fault_rate: [0.05, 0.3][rng.random_range(0..2)],
            change_rate: [0.0, 0.2, 1.0][rng.random_range(0..3)],
            rng,
            low_byte: 0,
            queue: BTreeMap::new(),
            queued: 0,
            held_until: Instant::now(),
            stalled_until: Instant::now(),
            requests_since_loss: 0,
        }
    }

    fn connect(self, url: &str) -> Link {
        let (connections, accepted) = unbounded_channel();
        tokio::spawn(self.serve(accepted));
        let mut link = Link::new(LinkSettings::parse(url).unwrap());
        link.simulated = Some(connections);
        link
    }

    async fn serve(mut self, mut accepted: UnboundedReceiver<DuplexStream>) {
        let mut request = [0; 64];
        while let Some(mut stream) = accepted.recv().await {
            loop {
                let due = self.queue.first_key_value().map_or(Instant::now() + ms(1_000_000), |((at, _), _)| *at);
                let is_open = tokio::select! {
                    biased;
                    bytes = stream.read(&mut request) => bytes.is_ok_and(|bytes| bytes > 0 && self.answer(&request[..bytes])),
                    () = sleep_until(due.max(self.held_until)) => stream.write_all(&self.queue.pop_first().unwrap().1).await.is_ok(),
                };
                if !is_open {
                    break;
                }
            }
        }
    }

    fn send(&mut self, at: Instant, bytes: &[u8]) {
        self.queued += 1;
        self.queue.insert((at, self.queued), bytes.to_vec());
    }

    /// Handles a request, possibly with a fault. Returns whether the connection stays open.
    fn answer(&mut self, request: &[u8]) -> bool {
        let now = Instant::now();
        let (header, body) = request.split_at(if self.is_rtu { 0 } else { 6 });
        let (unit, function) = (body[0], body[1]);
        let address = u16::from_be_bytes([body[2], body[3]]);
        self.low_byte = self.low_byte.wrapping_add(self.rng.random_bool(self.change_rate).into());
        let frame = |unit: u8, pdu: &[u8], header: &[u8]| match header {
            [] => rtu_frame(unit, pdu),
            _ => [&header[..5], &[pdu.len() as u8 + 1, unit], pdu].concat(),
        };
        let mut response = match (address, function) {
            (REFUSED, _) => frame(unit, &[function | 0x80, 2], header),
            (_, 6) => frame(unit, &body[1..6], header),
            _ => frame(unit, &[function, 2, tag(unit, address), self.low_byte], header),
        };
        if self.has_echo {
            self.send(now, &request[..7]);
            self.send(now + ms(1), &request[7..]);
        }
        let latency = ms(self.rng.random_range(15..25));
        let mut at = now.max(self.stalled_until) + latency;
        if now < self.stalled_until {
            self.stalled_until = at;
        }
        self.requests_since_loss += 1;
        let faults = if self.requests_since_loss > 2 { 10 } else { 5 };
        let fault = self.rng.random_bool(self.fault_rate).then(|| self.rng.random_range(0..faults));
        let stray_delay =
            ms([self.rng.random_range(2..60), self.rng.random_range(2..3000)][self.rng.random_range(0..2)]);
        if fault.is_some_and(|fault| fault >= 5) {
            self.requests_since_loss = 0;
        }
        match fault {
            Some(0) => self.send(at + stray_delay, &response),
            Some(1) => {
                // Another unit's response, or this unit's response to another master.
                let header: Vec<u8> =
                    header.iter().enumerate().map(|(at, byte)| if at == 0 { !byte } else { *byte }).collect();
                let foreign = frame(self.rng.random_range(1..4), &[function, 2, 0xee, self.rng.random()], &header);
                self.send(now + stray_delay, &foreign);
            }
            Some(2) if self.is_rtu => response.insert(0, 0),
            None | Some(2) => {}
            Some(3) => {
                let rest = response.split_off(self.rng.random_range(1..response.len()));
                self.send(at, &response);
                response = rest;
            }
            Some(4) => self.send(at, &response),
            Some(5) => return true,
            Some(6) => at += ms(self.rng.random_range(900..6000)),
            Some(7) => {
                at += ms(self.rng.random_range(900..6000));
                self.held_until = at;
                self.stalled_until = at;
            }
            Some(8) if self.is_rtu => response[3] ^= 0x40,
            Some(_) => {
                self.send(at, &response);
                return false;
            }
        }
        self.send(at, &response);
        true
    }
}

fn holding(address: u16) -> Span {
    Span { table: Table::Holding, first: address, width: 1 }
}

#[tokio::test(start_paused = true)]
async fn no_late_repeated_or_foreign_frame_gives_a_wrong_value() {
    const READS: u32 = 100;
    let number = |name, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first = number("TWINMESH_SEED", 1);
    for seed in first..first + number("TWINMESH_SEEDS", 60) {
        let url = URLS[seed as usize % URLS.len()];
        let mut link = NoisyBus::new(seed, url).connect(url);
        let mut rng = SmallRng::seed_from_u64(!seed);
        let mut values = 0;
        for read in 0..READS {
            let unit = rng.random_range(1..3);
            let address = rng.random_range(0..3);
            if let Ok(words) = link.read(unit, holding(address)).await {
                assert_eq!(words[0].to_be_bytes()[0], tag(unit, address), "seed {seed}, read {read} on {url}");
                values += 1;
            }
            if rng.random_bool(0.2) {
                sleep_until(Instant::now() + ms(rng.random_range(0..3000))).await;
            }
        }
        assert!(values >= READS / 4, "seed {seed}: only {values} reads gave a value");
    }
}

fn calm_link(url: &str, has_echo: bool) -> Link {
    NoisyBus { has_echo, fault_rate: 0.0, change_rate: 0.0, ..NoisyBus::new(1, url) }.connect(url)
}

#[tokio::test(start_paused = true)]
async fn an_echo_is_neither_a_value_nor_the_response_to_a_write() {
    let register = |address| Register::parse("x", &format!("holding {address} u16 write")).unwrap();
    for has_echo in [true, false] {
        let mut link = calm_link(URLS[0], has_echo);
        let started = Instant::now();
        // For one of these addresses, the first seven bytes of the echoed request form a valid response.
        for address in (0x200..0x300).rev() {
            assert_eq!(link.read(0, holding(address)).await, Ok(vec![(address % 256) << 8]));
        }
        assert_eq!(link.write(1, &register(1), &[4]).await, Ok(()));
        assert_eq!(link.write(1, &register(REFUSED), &[4]).await, Err(Failure::from_exception(2)));
        assert!(started.elapsed() < ms(256 * 150), "an echo is no reason to wait for silence");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unchanged_value_costs_one_request_and_so_does_any_without_confirmation() {
    for (url, change_rate) in [("rtu:simulated", 0.0), ("rtu:simulated?confirm=no", 1.0), ("tcp://simulated", 1.0)] {
        let mut link = NoisyBus { fault_rate: 0.0, change_rate, ..NoisyBus::new(1, url) }.connect(url);
        link.read(1, holding(0)).await.unwrap();
        let started = Instant::now();
        link.read(1, holding(0)).await.unwrap();
        assert!(started.elapsed() < ms(30), "{url}");
    }
}
