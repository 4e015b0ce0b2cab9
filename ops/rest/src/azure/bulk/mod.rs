//! `POST /devices`: bulk operations on the registry, which Azure IoT Explorer uses to delete devices.
//!
//! [`item`] parses the operations, [`apply`] carries one out, and [`route`] divides them among the cells and responds.
//!
//! **Invariant:** all items are parsed before any is carried out, so a malformed one changes nothing. After that each
//! succeeds or fails alone.

mod apply;
mod item;
mod route;

pub(super) use route::post;
