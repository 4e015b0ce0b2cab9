//! Price lists, as spreadsheets and shop systems save them.

mod columns;
mod files;
mod formats;
mod reading;
mod respelled;
mod tables;
mod workbooks;
