mod controller;
mod planted;
mod program;
mod replay;
mod scenarios;
mod series;
