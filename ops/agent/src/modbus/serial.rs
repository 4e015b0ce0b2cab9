//! Opens a serial port exclusively.

use std::io;
use std::os::fd::OwnedFd;

use rustix::fs::{FlockOperation, Mode, OFlags};
use rustix::termios::ControlModes;
use serial2_tokio::{KeepSettings, Parity, SerialPort, StopBits};

/// The settings of a line with eight data bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SerialSettings {
    pub(super) baud: u32,
    pub(super) parity: Parity,
    pub(super) stop_bits: StopBits,
}

/// Locks a port until the result is dropped. The lock needs a descriptor of its own: `SerialPort` exposes none.
pub(super) fn lock(path: &str) -> io::Result<OwnedFd> {
    let port =
        rustix::fs::open(path, OFlags::RDWR | OFlags::NOCTTY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?;
    rustix::fs::flock(&port, FlockOperation::NonBlockingLockExclusive)
        .map_err(|_| io::Error::other("another program is using the serial port"))?;
    Ok(port)
}

/// Opens a port, and discards stale bytes.
pub(super) fn open(path: &str, settings: SerialSettings) -> io::Result<SerialPort> {
    let mut port = SerialPort::open(path, KeepSettings)?;
    let mut line = port.get_configuration()?;
    line.set_raw();
    line.set_baud_rate(settings.baud)?;
    line.set_parity(settings.parity);
    line.set_stop_bits(settings.stop_bits);
    line.as_termios_mut().c_cflag |= (ControlModes::CLOCAL | ControlModes::CREAD).bits();
    match port.set_configuration(&line) {
        Err(error) if error.raw_os_error().is_some() => Err(error),
        // The library also fails if the driver has ignored a setting, as a virtual port does with parity.
        _ => port.discard_buffers().map(|()| port),
    }
}
