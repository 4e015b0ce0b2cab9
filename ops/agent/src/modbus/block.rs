//! Groups registers into the blocks that are read in one request.

use std::time::Duration;

use serde_json::Value;

use super::register::{Register, Table};

/// A register's value, or why it has none.
pub(super) type Reading = Result<Value, String>;

/// The addresses of one read request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) table: Table,
    pub(super) first: u16,
    pub(super) width: u16,
}

impl Span {
    pub(super) fn of(register: &Register) -> Self {
        Self { table: register.table, first: register.address, width: register.width }
    }

    /// Returns the width that the span needs to also cover `register`, which must not lie before the span.
    fn width_with(self, register: &Register) -> u32 {
        (u32::from(register.address - self.first) + u32::from(register.width)).max(self.width.into())
    }
}

/// Adjacent registers that are read in one request. Gaps between registers are never read, since many devices refuse
/// such reads.
#[derive(Clone, Debug)]
pub(super) struct Block {
    pub(super) span: Span,
    pub(super) every: Duration,
    /// The block's registers, ordered by address and width.
    pub(super) registers: Vec<Register>,
}

impl Block {
    /// Converts the span's words to a reading for each register.
    pub(super) fn readings(&self, words: &Result<Vec<u16>, String>) -> impl Iterator<Item = (&Register, Reading)> {
        let decode = |register: &Register| {
            register.decode(&words.as_ref()?[(register.address - self.span.first).into()..][..register.width.into()])
        };
        self.registers.iter().map(move |register| (register, decode(register)))
    }

    /// Splits the block in the middle. Returns `None` if all its registers have the same addresses.
    pub(super) fn halves(&self) -> Option<Vec<Self>> {
        let differs = |at: &usize| Span::of(&self.registers[at - 1]) != Span::of(&self.registers[*at]);
        let cuts: Vec<usize> = (1..self.registers.len()).filter(differs).collect();
        let (low, high) = self.registers.split_at(*cuts.get(cuts.len() / 2)?);
        Some([low, high].into_iter().flat_map(|half| blocks(half.to_vec(), self.every, self.span.width)).collect())
    }
}

/// Joins registers into blocks of at most `width_max` addresses.
pub(super) fn blocks(mut registers: Vec<Register>, default_every: Duration, width_max: u16) -> Vec<Block> {
    let every = |register: &Register| register.every.unwrap_or(default_every);
    registers.sort_by_key(|register| (register.table, every(register), register.address, register.width));
    let mut blocks: Vec<Block> = Vec::new();
    for register in registers {
        let fits = |block: &&mut Block| {
            (block.span.table, block.every) == (register.table, every(&register))
                && register.address - block.span.first <= block.span.width
                && block.span.width_with(&register) <= width_max.into()
        };
        if let Some(block) = blocks.last_mut().filter(fits) {
            block.span.width = block.span.width_with(&register) as u16;
            block.registers.push(register);
        } else {
            blocks.push(Block { span: Span::of(&register), every: every(&register), registers: vec![register] });
        }
    }
    blocks
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::MODBUS_EVERY;

    fn parse<'a>(lines: impl IntoIterator<Item = &'a str>, width_max: u16) -> Vec<Block> {
        blocks(lines.into_iter().map(|line| Register::parse("x", line).unwrap()).collect(), MODBUS_EVERY, width_max)
    }

    fn spans(blocks: &[Block]) -> Vec<(u16, u16)> {
        blocks.iter().map(|block| (block.span.first, block.span.width)).collect()
    }

    #[test]
    fn only_adjacent_registers_of_one_table_and_interval_share_a_request() {
        let lines =
            ["input 0 u32", "input 2 i16", "input 2 bit=1", "input 4 i16", "holding 5 i16", "input 3 i16 every=1m"];
        let many: Vec<_> = (0..126).map(|address| format!("holding {} u16", 1000 + address)).collect();
        let blocks = parse(lines.into_iter().chain(many.iter().map(String::as_str)), 125);
        assert_eq!(spans(&blocks), [(5, 1), (1000, 125), (1125, 1), (0, 3), (4, 1), (3, 1)]);
    }

    #[test]
    fn a_block_is_never_cut_within_a_value() {
        assert_eq!(spans(&parse(["input 0 u32", "input 2 u32", "input 4 u16"], 3)), [(0, 2), (2, 3)]);
        let halves = parse(["input 0 u32", "input 2 bit=0", "input 2 bit=1"], 125)[0].halves().unwrap();
        assert_eq!(spans(&halves), [(0, 2), (2, 1)]);
        assert!(halves.iter().all(|half| half.halves().is_none()));
    }
}
