//! Merges the audit logs of several nodes, page by page.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use twin_cluster::limits::NODES_MAX;

use crate::audit::Line;
use crate::limits::CURSOR_BYTES_MAX;

/// The paging position in each node's log, by node number. Entries numbered below the position have not been returned
/// yet, and 0 means that the log is exhausted.
///
/// A node has no position until it first responds. Paging then starts at that node's newest entry, so its entries may
/// be returned after older entries of other nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AuditCursors(BTreeMap<u64, u64>);

impl AuditCursors {
    /// Parses the cursor that a client sent.
    pub(super) fn read(text: &str) -> Option<Self> {
        let position = |pair: &str| {
            let (node, before) = pair.split_once('-')?;
            let before = u64::from_str_radix(before, 16).ok().filter(|before| *before < 1 << 53)?;
            Some((u64::from_str_radix(node, 16).ok()?, before))
        };
        let positions = (text.len() <= CURSOR_BYTES_MAX).then(|| text.split('.').map(position))?;
        positions.collect::<Option<BTreeMap<_, _>>>().filter(|positions| positions.len() <= NODES_MAX).map(Self)
    }

    /// Returns the node's position: only entries numbered below it are read. `None` means to start at the newest entry.
    pub(super) fn before(&self, node: u64) -> Option<u64> {
        self.0.get(&node).copied()
    }

    /// Whether all entries of this node's log have been returned.
    pub(super) fn is_at_end(&self, node: u64) -> bool {
        self.before(node) == Some(0)
    }

    /// Whether another page follows.
    pub(super) fn has_next_page(&self) -> bool {
        self.0.values().any(|before| *before > 0)
    }
}

/// Formats the cursor that is sent to the client.
impl fmt::Display for AuditCursors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (node, before)) in self.0.iter().enumerate() {
            let separator = if at == 0 { "" } else { "." };
            write!(f, "{separator}{node:x}-{before:x}")?;
        }
        Ok(())
    }
}

/// The page of the audit log that one node returned.
pub(super) struct NodeAuditPage {
    /// The node's number.
    pub(super) node: u64,
    pub(super) name: String,
    /// The page's entries, newest first.
    pub(super) entries: VecDeque<Line>,
    /// The `before` value for the node's next page; `None` if the node has no older entries.
    pub(super) next: Option<u64>,
}

impl NodeAuditPage {
    /// Time of the page's newest entry.
    fn newest(&self) -> Option<&str> {
        self.entries.front().map(|line| &*line.at)
    }

    /// Whether all entries of this page have been consumed while the node still has older entries.
    fn is_drained_but_has_more(&self) -> bool {
        self.entries.is_empty() && self.next.is_some()
    }
}

/// Merges the nodes' pages by time, newest first, into at most `limit` entries, and advances `positions` to the next
/// page. Each node's entries keep their order, even if its clock was set back.
pub(super) fn merge(mut parts: Vec<NodeAuditPage>, limit: usize, positions: &mut AuditCursors) -> Vec<Line> {
    let mut merged = Vec::new();
    // Stop once a node's page is exhausted and the node has older entries, because one of them might be next in time
    // order.
    while merged.len() < limit && !parts.iter().any(NodeAuditPage::is_drained_but_has_more) {
        let newest = parts.iter_mut().max_by(|a, b| a.newest().cmp(&b.newest()));
        let Some((name, line)) = newest.and_then(|part| Some((&part.name, part.entries.pop_front()?))) else { break };
        merged.push(Line { node: Some(name.clone()), ..line });
    }
    for NodeAuditPage { node, entries, next, .. } in parts {
        positions.0.insert(node, entries.front().map_or(next.unwrap_or(0), |line| line.n + 1));
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::{Kind, Record};

    /// Builds a node's log, with one entry at each of `seconds`.
    fn log(seconds: &[u64]) -> Vec<Line> {
        let line = |(at, second): (usize, &u64)| Line {
            n: at as u64 + 1,
            at: format!("2026-01-01T00:00:{second:02}.000Z"),
            node: None,
            record: Record::new(Kind::Changes, "x"),
        };
        seconds.iter().enumerate().map(line).collect()
    }

    /// Builds the page that a node would return for its position in `positions`.
    fn part(node: u64, log: &[Line], limit: usize, positions: &AuditCursors) -> NodeAuditPage {
        let before = positions.before(node).unwrap_or(u64::MAX);
        let mut entries: VecDeque<Line> = log.iter().rev().filter(|line| line.n < before).cloned().collect();
        let next = (entries.len() > limit).then(|| entries[limit - 1].n);
        entries.truncate(limit);
        NodeAuditPage { node, name: format!("n{node}"), entries, next }
    }

    #[test]
    fn merged_pages_of_any_size_return_each_entry_once_in_order() {
        // The second node's clock was set back by ten seconds.
        let logs = [log(&[1, 5, 9]), log(&[20, 11, 12, 13]), log(&[]), log(&[4, 4, 4])];
        let (mut whole, mut by_time) = (Vec::new(), Vec::new());
        for limit in 1..=11_usize {
            let (mut shown, mut positions) = (Vec::new(), AuditCursors::default());
            loop {
                let parts = logs.iter().enumerate().filter(|(node, _)| !positions.is_at_end(*node as u64));
                // Simulate a node that returns fewer entries than the limit, as happens when entries are long.
                let sent = |node| if node == 1 { limit.div_ceil(2) } else { limit };
                let parts = parts.map(|(node, log)| part(node as u64, log, sent(node), &positions)).collect();
                let page = merge(parts, limit, &mut positions);
                assert!(page.len() <= limit);
                shown.extend(page.into_iter().map(|line| (line.node.unwrap(), line.n)));
                if !positions.has_next_page() {
                    break;
                }
                positions = AuditCursors::read(&positions.to_string()).unwrap();
            }
            if whole.is_empty() {
                whole.clone_from(&shown);
                by_time = shown.iter().map(|(node, n)| format!("{node}:{n}")).collect();
            }
            assert_eq!(shown, whole, "{limit} a page");
        }
        assert_eq!(by_time.join(" "), "n1:4 n1:3 n1:2 n1:1 n0:3 n0:2 n3:3 n3:2 n3:1 n0:1");
    }

    #[test]
    fn unreached_node_gets_no_cursor_position() {
        let mut positions = AuditCursors::default();
        merge(vec![part(1, &log(&[1, 2]), 9, &positions)], 1, &mut positions);
        assert_eq!((positions.before(1), positions.before(2)), (Some(2), None));
    }

    #[test]
    fn invalid_cursors_are_refused() {
        let longest = AuditCursors((0..16).map(|node| (0xffff_0000 + node, (1 << 53) - 1)).collect());
        assert_eq!(AuditCursors::read(&longest.to_string()), Some(longest));
        let many = (0..=NODES_MAX).map(|node| format!("{node:x}-1")).collect::<Vec<_>>().join(".");
        for wrong in ["x", "1", "1-", "1-2.", "1-g", "1-20000000000000", &many, &"1-1.".repeat(200)] {
            assert_eq!(AuditCursors::read(wrong), None, "{wrong}");
        }
    }
}
