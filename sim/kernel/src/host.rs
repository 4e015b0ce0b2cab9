//! Simulated machines, each with an address, clocks and a disk.

use std::net::Ipv4Addr;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::clock::Clock;
use crate::disk::{Disk, UnsyncedWrites};
use crate::kernel::with;
use crate::network::Link;
use crate::process::Process;
use crate::scheduler::Wait;
use crate::turn::await_idle;

pub(crate) struct HostState {
    pub(crate) name: &'static str,
    pub(crate) cpus: usize,
    pub(crate) clock: Clock,
    pub(crate) disk: Disk,
    pub(crate) unsynced: UnsyncedWrites,
}

/// A simulated machine. Host N has the address 127.0.0.N, and the host's name resolves to that address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Host(pub(crate) u8);

impl Host {
    /// The host of the simulation's main function, `localhost`. Its power cannot be cut.
    pub const MAIN: Self = Self(1);

    /// Adds a host with one CPU. Panics beyond 254 hosts.
    pub fn new(name: &str) -> Self {
        with(|kernel| {
            let name = name.to_owned().leak();
            let unsynced = UnsyncedWrites::default();
            kernel.hosts.push(HostState { name, cpus: 1, clock: Clock::new(), disk: Disk::default(), unsynced });
            kernel.network.add_host()
        })
    }

    /// Returns the calling thread's host.
    pub fn current() -> Self {
        with(|kernel| kernel.host_id())
    }

    pub(crate) fn index(self) -> usize {
        usize::from(self.0) - 1
    }

    /// Returns the host's name.
    pub fn name(self) -> &'static str {
        with(|kernel| kernel.hosts[self.index()].name)
    }

    /// Returns the address on which the host's programs listen.
    pub fn ip(self) -> Ipv4Addr {
        Ipv4Addr::new(127, 0, 0, self.0)
    }

    /// Starts a process on this host, and powers the host on if it was off.
    pub fn spawn(self, main: impl FnOnce() + Send + 'static) -> Process {
        Process::spawn(self, main)
    }

    /// Sets the number of CPUs that programs see, and by which they size their thread pools.
    pub fn set_cpus(self, cpus: usize) {
        with(|kernel| kernel.hosts[self.index()].cpus = cpus);
    }

    /// Kills the host's processes without notifying their peers. Each unsynced sector ends up with either its old
    /// content or a newer version.
    pub fn cut_power(self) {
        assert_ne!(self, Self::MAIN, "the main host cannot lose its power");
        await_idle();
        with(|kernel| {
            kernel.network.set_power(self, false);
            for process in 0..kernel.processes.len() {
                if kernel.processes[process].host == self && kernel.processes[process].is_running {
                    kernel.kill(process);
                }
            }
            kernel.hosts[self.index()].unsynced.lose_some(&mut kernel.random);
        });
    }

    /// Sets the behaviour of the disk that holds all files of the host's processes.
    pub fn set_disk(self, disk: Disk) {
        with(|kernel| {
            kernel.hosts[self.index()].disk = disk;
            kernel.scheduler.wake(Wait::Disk, usize::MAX);
        });
    }

    /// Sets the behaviour of the link from this host to `to`. The link in the opposite direction is configured
    /// separately.
    pub fn set_link(self, to: Self, link: Link) {
        with(|kernel| kernel.network.set_link(self, to, link));
    }

    /// Resets the host's TCP connections to other hosts, like a firewall that has lost its connection state.
    pub fn reset_streams(self) {
        with(|kernel| kernel.network.reset_streams(self));
    }

    /// Changes the source address of sockets that are not bound to a specific address, like a NAT rebinding. TCP
    /// connections to other hosts are reset, and packets to ephemeral ports at the old address are lost.
    pub fn change_address(self) {
        with(|kernel| kernel.network.change_address(self));
    }

    /// Sets the wall clock. Times before 1970 are clamped to the Unix epoch.
    pub fn set_wall_clock(self, time: SystemTime) {
        let wall = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64;
        with(|kernel| kernel.hosts[self.index()].clock.set_wall(kernel.now, wall));
    }

    /// Makes the host's clocks drift: 1.01 is one per cent fast.
    pub fn set_clock_speed(self, speed: f64) {
        with(|kernel| kernel.hosts[self.index()].clock.set_speed(kernel.now, speed));
    }
}
