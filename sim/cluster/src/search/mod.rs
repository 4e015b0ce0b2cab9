//! The program `twin-simulate`: runs seeds, each in a process of its own, and sums them up.

mod cli;
mod runner;
mod summary;

pub use runner::main;
