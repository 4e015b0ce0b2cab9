//! Resource limits for a behaviour's code and its turns.

use std::time::Duration;

/// Maximum size of a script or module. Leaves room for a module with a JSON library and a small model.
pub const CODE_BYTES_MAX: usize = 1 << 20;

/// Maximum size of a turn's input. One log entry has the same bound.
pub const INPUT_BYTES_MAX: usize = 1 << 20;

/// Maximum size of a turn's output, which is committed in one entry together with the twin's rows.
pub const OUTPUT_BYTES_MAX: usize = 32 << 10;

/// Maximum CPU time of a turn. Other twins' turns wait meanwhile. Wall time is not counted, so a busy machine does not
/// fail correct code.
pub const TURN_CPU_MAX: Duration = Duration::from_millis(100);

/// CPU time after which a child starts no further turn of a batch. This keeps batching from adding to the delay that
/// slow code causes.
pub(crate) const BATCH_CPU_MAX: Duration = Duration::from_millis(2);

/// Maximum total size of a batch's inputs. Inputs whose turns did not run are sent again.
pub(crate) const BATCH_BYTES_MAX: usize = 64 << 10;

/// Extra CPU time beyond [`TURN_CPU_MAX`] before the watchdog kills the child. If QuickJS interrupts the code within
/// this time, the failure has a line number and the child survives.
pub(crate) const INTERRUPT_GRACE: Duration = Duration::from_millis(30);

/// Maximum CPU time to validate and compile code when a child loads it. Sized for the largest code in a debug build.
pub(crate) const COMPILE_CPU_MAX: Duration = Duration::from_secs(5);

/// Maximum CPU time to compile an ES module and run its top level when a child loads it. Sized for a bundle with a few
/// libraries on a small box.
pub(crate) const MODULE_START_CPU_MAX: Duration = Duration::from_secs(2);

/// Maximum memory that a child's loaded JavaScript holds between turns. A small script takes under 1 MiB. Code beyond
/// this limit is unloaded, and reloaded on demand.
pub(crate) const LOADED_BYTES_MAX: usize = 32 << 20;

/// Wall time without a reply after which a child is considered stuck, for example because it was suspended. The timeout
/// does not count as a failure of the code.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum size of a script's heap or of a module's linear memory. Several times the memory that a typical input of
/// maximum size takes once parsed.
pub const MEMORY_BYTES_MAX: usize = 16 << 20;

/// Maximum size of an engine's call stack. QuickJS uses the main thread's stack, which usually has 8 MiB.
pub(crate) const STACK_BYTES_MAX: usize = 1 << 20;

/// Maximum number of elements in each of a module's tables, which are outside its linear memory. Compilers emit one
/// element per function pointer.
pub(crate) const TABLE_ELEMENTS_MAX: usize = 1 << 16;

/// Maximum number of tables in a module. Compilers emit one or two.
pub(crate) const TABLES_MAX: usize = 4;

/// Maximum number of log lines per turn. Further lines are dropped, so that a loop cannot flood the node.
pub const LOG_LINES_MAX: usize = 16;

/// Maximum size of a log line or of a failure's message, which is stored in an alarm. Longer text is truncated.
pub const TEXT_BYTES_MAX: usize = 512;

/// Number of scripts and modules that a child keeps loaded: a cluster's 16 behaviours, and a few that are being checked
/// or replaced.
pub(crate) const SLOTS: usize = 20;
/// Stack size of a runner that runs on a thread. Equals the usual size of a child's main stack.
pub(crate) const THREAD_STACK_BYTES: usize = 8 << 20;
