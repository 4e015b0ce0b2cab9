//! The hash of a twin id, which selects its home slot, grain shard and activator.

use twin_core::ids::TwinId;

/// 64-bit FNV-1a. It must stay the same across releases and machines, since keys of stored rows derive from it.
pub fn twin_hash(twin: &TwinId) -> u64 {
    twin.as_str()
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_matches_the_fnv_1a_test_vectors() {
        assert_eq!(twin_hash(&TwinId::new("a").unwrap()), 0xaf63_dc4c_8601_ec8c);
        assert_eq!(twin_hash(&TwinId::new("foobar").unwrap()), 0x8594_4171_f739_67e8);
    }
}
