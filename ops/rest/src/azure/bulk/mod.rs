//! `POST /devices`: bulk operations on the registry, by which Azure IoT Explorer deletes devices.
//!
//! [`item`] reads the operations, [`apply`] carries one out, and [`route`] divides them among the cells and answers.
//!
//! **Invariant:** all items are read before any is carried out, so a malformed one changes nothing. After that each succeeds or fails alone.

mod apply;
mod item;
mod route;

pub(super) use route::post;
