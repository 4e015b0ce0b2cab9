//! The enrolment of boxes, and tunnels to them.

pub(crate) mod enrolment;
pub(crate) mod tunnels;
