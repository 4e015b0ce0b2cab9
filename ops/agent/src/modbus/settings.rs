//! The URL of a bus.

use std::time::Duration;

use serial2_tokio::{Parity, StopBits};

use super::serial::SerialSettings;
use crate::limits::MODBUS_TIMEOUT;
use crate::maps::duration;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Tcp(String),
    RtuOverTcp(String),
    Serial(String, SerialSettings),
}

/// A bus's URL: `tcp://HOST:PORT`, `rtu+tcp://HOST:PORT` or `rtu:DEVICE`, with options after `?`.
#[derive(Clone, Debug)]
pub(crate) struct LinkSettings {
    /// The URL without its options.
    pub(crate) address: String,
    pub(super) transport: Transport,
    pub(super) timeout: Duration,
    /// The minimum pause between two requests, and between connecting and the first request.
    pub(super) pause: Duration,
    /// Whether a changed RTU response is accepted only after a second read confirms it.
    pub(super) confirms: bool,
}

impl LinkSettings {
    pub(crate) fn parse(url: &str) -> Result<Self, String> {
        let (address, options) = url.split_once('?').unwrap_or((url, ""));
        let with_port = |host: &str| {
            if host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()) {
                host.to_owned()
            } else {
                format!("{host}:502")
            }
        };

        // The defaults of the Modbus specification.
        let serial = SerialSettings { baud: 19_200, parity: Parity::Even, stop_bits: StopBits::One };
        let mut transport = match address.split_once(':') {
            Some(("tcp", host)) if host.len() > 2 && host.starts_with("//") => Transport::Tcp(with_port(&host[2..])),
            Some(("rtu+tcp", host)) if host.len() > 2 && host.starts_with("//") => {
                Transport::RtuOverTcp(with_port(&host[2..]))
            }
            Some(("rtu", path)) if path.starts_with('/') => Transport::Serial(path.to_owned(), serial),
            Some(("rtu", device)) if !device.is_empty() => Transport::Serial(format!("/dev/{device}"), serial),
            _ => return Err("expected tcp://HOST:PORT, rtu+tcp://HOST:PORT or rtu:DEVICE".to_owned()),
        };

        let mut timeout = MODBUS_TIMEOUT;
        let mut pause = Duration::ZERO;
        let mut confirms = true;
        for (name, value) in url::form_urlencoded::parse(options.as_bytes()) {
            match (&*name, &*value, &mut transport) {
                ("timeout", value, _) => timeout = duration(value)?,
                ("pause", value, _) => pause = duration(value)?,
                ("confirm", "yes" | "no", Transport::RtuOverTcp(_) | Transport::Serial(..)) => {
                    confirms = value == "yes";
                }
                ("baud", value, Transport::Serial(_, line)) => {
                    line.baud =
                        value.parse().ok().filter(|baud| *baud >= 300).ok_or("baud must be a number such as 9600")?;
                }
                ("parity", "none", Transport::Serial(_, line)) => line.parity = Parity::None,
                ("parity", "even", Transport::Serial(_, line)) => line.parity = Parity::Even,
                ("parity", "odd", Transport::Serial(_, line)) => line.parity = Parity::Odd,
                ("stop", "1", Transport::Serial(_, line)) => line.stop_bits = StopBits::One,
                ("stop", "2", Transport::Serial(_, line)) => line.stop_bits = StopBits::Two,
                _ => {
                    return Err(format!(
                        "invalid option {name}={value}: valid options are timeout and pause, for rtu+tcp also confirm=yes|no, \
                         and for rtu also baud, parity=none|even|odd and stop=1|2"
                    ));
                }
            }
        }

        if let Transport::Serial(_, line) = &transport {
            // RTU frames must be separated by the time of 3.5 characters (11 bits each), and by at least 1.75 ms.
            pause = pause.max(Duration::from_micros((38_500_000 / u64::from(line.baud)).max(1750)));
        }

        Ok(Self { address: address.to_owned(), transport, timeout, pause, confirms })
    }

    pub(super) fn is_rtu(&self) -> bool {
        !matches!(self.transport, Transport::Tcp(_))
    }
}
