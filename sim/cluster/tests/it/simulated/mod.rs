mod chillers;
mod controller;
mod planted;
mod program;
mod quiet_chain;
mod replay;
mod scenarios;
mod series;
