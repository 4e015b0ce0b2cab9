//! Helpers that poll until a condition holds.

use std::time::Duration;

use twin_gateway::{Gateway, Status};
use twin_testkit::blocking::wait_for;

/// The timeout for any wait in a test.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(180);

/// [`wait_for`], for a condition that the caller's location describes well enough.
#[track_caller]
pub fn until<T: std::fmt::Debug>(look: impl Fn() -> T, holds: impl Fn(&T) -> bool) -> T {
    wait_for("a matching value", look, holds)
}

#[track_caller]
pub fn connected(gateway: &Gateway) -> Status {
    until(|| gateway.status(), |status| status.connected)
}

#[track_caller]
pub fn refused(gateway: &Gateway, code: &str) -> String {
    let is_refused = |status: &Status| status.refusal.as_ref().is_some_and(|(found, _)| found == code);
    let status = until(|| gateway.status(), is_refused);
    assert!(!status.connected);
    status.refusal.unwrap().1
}
