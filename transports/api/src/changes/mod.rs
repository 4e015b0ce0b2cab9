//! Changes of many twins.

mod change;
mod list;
mod plan;
mod progress;

pub use change::*;
pub use list::*;
pub use plan::*;
pub use progress::*;
