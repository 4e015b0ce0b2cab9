//! The parts of HTTP that nodes and boxes share: the async client, and the rules for serving files.
//!
//! Header values are passed as bytes, because actix-web and hyper use different versions of the `http` crate.

pub mod client;
mod condition;
pub mod limits;
mod media_type;
mod range;

pub use condition::{EntityTag, EtagCondition};
pub use media_type::media_type;
pub use range::ByteRange;
