//! Integration tests of the twin: scenarios, and random command sequences checked against naive models.

mod arbitrary;
mod corpus;
mod delta;
mod history;
mod json;
mod once;
mod section;
mod story;
mod twin_model;
mod untraced;
mod value;
mod view;
