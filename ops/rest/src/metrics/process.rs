//! Metrics of this process from the operating system.

/// The assumed size of a memory page, as with the default kernel on the supported platforms. With larger pages, the
/// resident memory is reported too low.
const PAGE_BYTES: u64 = 4096;

/// Resident memory in bytes; `None` if `/proc` does not provide it.
pub(super) fn resident_bytes() -> Option<u64> {
    let statm = std::fs::read_to_string("/proc/self/statm").ok()?;
    let pages: u64 = statm.split_ascii_whitespace().nth(1)?.parse().ok()?;
    pages.checked_mul(PAGE_BYTES)
}
