//! Support for `#[intercept]`: looks up the C library's real functions, and converts to and from its `errno`
//! convention.

use std::ffi::c_void;
use std::sync::atomic::{AtomicPtr, Ordering};

use crate::network::Checked;

/// A C library function that this crate overrides.
pub(super) struct Symbol {
    /// The function's name, NUL-terminated.
    name: &'static str,
    address: AtomicPtr<c_void>,
}

impl Symbol {
    pub(super) const fn new(name: &'static str) -> Self {
        Self { name, address: AtomicPtr::new(std::ptr::null_mut()) }
    }

    /// Returns the address of the real function. Takes no lock, because locking would re-enter the `syscall` hook.
    pub(super) fn address(&self) -> *mut c_void {
        let mut address = self.address.load(Ordering::Relaxed);
        if address.is_null() {
            // SAFETY: the name is a C string.
            address = unsafe { libc::dlsym(libc::RTLD_NEXT, self.name.as_ptr().cast()) };
            assert!(!address.is_null(), "the C library lacks {}", self.name);
            self.address.store(address, Ordering::Relaxed);
        }
        address
    }
}

/// Converts between a hook's return type and the C function's.
pub(super) trait Returned<C> {
    fn from_c(value: C) -> Self;
    fn into_c(self) -> C;
}

impl<C> Returned<C> for C {
    fn from_c(value: C) -> Self {
        value
    }

    fn into_c(self) -> C {
        self
    }
}

impl<C: From<i8> + PartialEq> Returned<C> for Checked<C> {
    fn from_c(value: C) -> Self {
        if value == C::from(-1) {
            Err(std::io::Error::last_os_error().raw_os_error().unwrap_or(libc::EIO))
        } else {
            Ok(value)
        }
    }

    fn into_c(self) -> C {
        self.unwrap_or_else(|error| {
            // SAFETY: the pointer is to this thread's `errno`.
            unsafe { *libc::__errno_location() = error };
            C::from(-1)
        })
    }
}
