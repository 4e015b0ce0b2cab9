//! Control frames for links over a byte stream; QUIC has these functions built in.

use twin_core::record;

record! {
    /// Asks whether the other side is there.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Ping {
        /// The stamp of the side that asks.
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
