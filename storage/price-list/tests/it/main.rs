//! Price lists, as spreadsheets and shop systems save them.

mod columns;
mod files;
mod reading;
mod workbooks;
