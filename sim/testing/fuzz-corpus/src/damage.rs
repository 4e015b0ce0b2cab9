//! Generates corrupted copies of an input.

/// Bytes that are significant to a MessagePack parser: integer bounds, empty map and array, nil, the reserved marker, a
/// double, and the length-prefixed string, array and map markers.
const LIKELY: [u8; 11] = [0, 0x7f, 0x80, 0x90, 0xc0, 0xc1, 0xcb, 0xd9, 0xdd, 0xdf, 0xff];

/// Corrupts inputs deterministically, by changing, dropping or duplicating a few bytes.
#[derive(Debug)]
pub(crate) struct InputMutator {
    state: u64,
}

impl InputMutator {
    pub(crate) fn new() -> Self {
        Self { state: 0x9e37_79b9_7f4a_7c15 }
    }

    /// Returns an endless iterator of corrupted copies of `bytes`.
    pub(crate) fn of(mut self, bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        std::iter::repeat_with(move || {
            let mut bytes = bytes.to_vec();
            for _ in 0..=self.chance(3) {
                let Some(last) = bytes.len().checked_sub(1) else { break };
                let at = self.chance(bytes.len());
                match self.chance(4) {
                    0 if last > 0 => _ = bytes.remove(at),
                    1 => bytes.insert(at, bytes[at]),
                    2 => bytes[at] = LIKELY[self.chance(LIKELY.len())],
                    _ => bytes[at] ^= 1 << self.chance(8),
                }
            }
            bytes
        })
    }

    /// Returns a pseudorandom number less than `below` (xorshift).
    fn chance(&mut self, below: usize) -> usize {
        self.state ^= self.state << 13;
        self.state ^= self.state >> 7;
        self.state ^= self.state << 17;
        (self.state >> 11) as usize % below
    }
}
