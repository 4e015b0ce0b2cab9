//! The parts of a behaviour's turn other than running its code: the causes, the input and the output.
//!
//! [`TwinSnapshot::input`] and [`BehaviourOutput::parse`] do not depend on a cell, so any host that runs behaviours can
//! use them.

mod activation;
mod call;
mod cause;
mod input;
mod invocation;
mod output;
mod trial;

pub(crate) use activation::TurnBasis;
pub use activation::{Activation, CallCompletion, Completion};
pub use call::{Call, CallerKind, KeptCall};
pub use cause::{BehaviourCause, CauseKind, MailItem, Message, MessageOrigin};
pub use input::{LocalTime, TwinSnapshot};
pub use invocation::{Invocation, MethodOutcome, MethodReply};
pub use output::{BehaviourOutput, OutputAlarm, OutputMessage};
