//! The registry, of which every node has a copy: nodes, cells, tokens, and the cell of each site. [`RegistryHandle`] is the handle to it.

mod cells;
mod device_keys;
mod features;
mod handle;
mod health;
mod nodes;
mod placement;
mod tokens;

pub use cells::CellView;
pub use features::FeatureError;
pub use handle::RegistryHandle;
