//! Changes of many twins.

mod change;
mod list;
mod progress;

pub use change::*;
pub use list::*;
pub use progress::*;
