//! Questions about many twins, answered from committed rows: no grain is activated.
//!
//! [`scan`] walks the twins that a question reaches, page by page; [`record`] gives their fields; [`answer`] makes rows of those for which it
//! holds; [`ask`] is what callers see, and [`concerned`] what observers of events need. Where there are several cells, [`partial`] makes one answer of
//! theirs.

mod answer;
mod ask;
mod concerned;
mod partial;
mod record;
mod scan;

pub use answer::{QueryError, QueryPage, QueryRequest, QueryRow};
pub use partial::{MergedAnswer, MergedRow, PartialAnswer};
pub(crate) use record::{TwinRecord, TwinRecordContext};
