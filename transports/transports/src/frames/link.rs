//! Keep-alive frames for links over a byte stream. QUIC has its own keep-alive.

use twin_core::record;

record! {
    /// A keep-alive probe, which the peer answers with a [`Pong`].
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Ping {
        /// A value chosen by the sender, which the [`Pong`] echoes.
        pub stamp: u64,
    }
}

record! {
    /// The answer to a `Ping`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Pong {
        /// The stamp of the [`Ping`].
        pub stamp: u64,
    }
}
