//! The readiness of sockets, and edge-triggered epoll.

use std::os::fd::RawFd;

use libc::{EPOLLERR, EPOLLHUP, EPOLLIN, EPOLLOUT};

use super::{Checked, Kind, Network, SocketId};

/// A descriptor's registration with an epoll instance.
pub(super) struct Watcher {
    epoll: SocketId,
    pub(super) fd: RawFd,
    interest: i32,
    token: u64,
    is_queued: bool,
}

impl Network {
    /// Returns the socket's readiness as `EPOLL*` flags, which have the same values as the `POLL*` flags.
    pub(crate) fn readiness(&self, id: SocketId) -> i32 {
        let readable_if = |has_input| if has_input { EPOLLIN } else { 0 };
        let socket = &self.sockets[id];
        match &socket.kind {
            Kind::Datagram(queue) => readable_if(!queue.is_empty()) | EPOLLOUT,
            Kind::Stream(stream) => stream.readiness(socket.buffer_bytes(libc::SO_SNDBUF)),
            Kind::Listener(queue) => readable_if(!queue.is_empty()),
            Kind::Epoll(queue) => readable_if(!queue.is_empty()),
            Kind::Event(counter) => readable_if(*counter > 0) | EPOLLOUT,
        }
    }

    /// Notifies the threads and epoll instances that wait on a socket that its readiness may have changed.
    pub(super) fn notify(&mut self, id: SocketId) {
        self.changed.push_back(id);
        let readiness = self.readiness(id);
        for index in 0..self.sockets[id].watchers.len() {
            let watcher = &mut self.sockets[id].watchers[index];
            if watcher.interest & readiness == 0 || std::mem::replace(&mut watcher.is_queued, true) {
                continue;
            }
            let Watcher { epoll, fd, .. } = *watcher;
            if let Kind::Epoll(queue) = &mut self.sockets[epoll].kind {
                queue.push_back(fd);
                self.changed.push_back(epoll);
            }
        }
    }

    /// Registers `fd` with an epoll instance, given an interest mask and a token. `None` removes the registration.
    pub(crate) fn watch(&mut self, epoll: SocketId, fd: RawFd, registration: Option<(i32, u64)>) -> Checked<()> {
        let id = self.lookup(fd)?;
        let watchers = &mut self.sockets[id].watchers;
        watchers.retain(|watcher| watcher.epoll != epoll || watcher.fd != fd);
        if let Some((interest, token)) = registration {
            watchers.push(Watcher { epoll, fd, interest: interest | EPOLLERR | EPOLLHUP, token, is_queued: false });
            self.notify(id);
        }
        Ok(())
    }

    /// Removes an epoll instance's next event, and returns its flags and token.
    pub(crate) fn next_ready(&mut self, epoll: SocketId) -> Option<(i32, u64)> {
        loop {
            let Kind::Epoll(queue) = &mut self.sockets[epoll].kind else { return None };
            let fd = queue.pop_front()?;
            let Ok(id) = self.lookup(fd) else { continue };
            let readiness = self.readiness(id);
            let mut watchers = self.sockets[id].watchers.iter_mut();
            if let Some(watcher) = watchers.find(|watcher| watcher.epoll == epoll && watcher.fd == fd)
                && std::mem::take(&mut watcher.is_queued)
                && watcher.interest & readiness != 0
            {
                return Some((watcher.interest & readiness, watcher.token));
            }
        }
    }
}
