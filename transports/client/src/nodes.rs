//! Selects the node to which a request is sent. Any node can serve any request.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::error::{Cause, Error};
use crate::problem::NO_ACTIVE_NODE;
use crate::urls::Urls;

/// The nodes' URLs, and which of them is tried first.
#[derive(Debug)]
pub(crate) struct NodeSelector {
    pub(crate) urls: Urls,
    /// Index of the node to try first: the node that responded last, unless `rotate` has been called since.
    current: AtomicUsize,
}

impl NodeSelector {
    pub(crate) fn new(urls: Urls) -> Self {
        Self { urls, current: AtomicUsize::new(0) }
    }

    /// The URL of the node that the next round of attempts starts with.
    pub(crate) fn current(&self) -> &str {
        &self.urls.as_slice()[self.current.load(Ordering::Relaxed)]
    }

    /// Makes the next round of attempts start at the next node.
    pub(crate) fn rotate(&self) {
        let next = (self.current.load(Ordering::Relaxed) + 1) % self.urls.as_slice().len();
        self.current.store(next, Ordering::Relaxed);
    }

    /// Makes one round of attempts: sends the request to the current node, and moves on to the next node whenever a
    /// node is unreachable or knows of no active node. If the request was sent but its response was lost, moves on only
    /// if `may_repeat` allows it, because the request may have taken effect.
    pub(crate) fn ask<T>(
        &self,
        reads: bool,
        may_repeat: impl Fn() -> bool,
        mut send: impl FnMut(&str) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let bases = self.urls.as_slice();
        let count = bases.len();
        let first = self.current.load(Ordering::Relaxed);
        let mut reasons = Vec::new();
        let mut any_sent = false;
        let mut refusal = None;
        let mut common_cause = None;

        for index in (first..first + count).map(|index| index % count) {
            let cause = match send(&bases[index]) {
                Err(Error::Unreachable { url, reason, cause, was_sent })
                    if count > 1 && (!was_sent || may_repeat()) =>
                {
                    any_sent |= was_sent;
                    reasons.push(format!("{url}: {reason}"));
                    cause
                }
                // This node is partitioned from the others, or an election is in progress. Nothing was changed.
                Err(error) if count > 1 && error.is(NO_ACTIVE_NODE) => {
                    reasons.push(format!("{}: no active node is known", bases[index]));
                    refusal = Some(error);
                    Cause::Connection
                }
                result => {
                    self.current.store(index, Ordering::Relaxed);
                    return result;
                }
            };
            common_cause =
                Some(if common_cause.is_none_or(|before| before == cause) { cause } else { Cause::Connection });
        }

        // If a write was sent to an earlier node and its response was lost, do not return a later node's refusal: the
        // earlier node may have applied the write.
        if let Some(refusal) = refusal.filter(|_| reads || !any_sent) {
            return Err(refusal);
        }

        let url = format!("any of {count} nodes");
        let cause = common_cause.unwrap_or(Cause::Connection);
        Err(Error::Unreachable { url, reason: reasons.join("; "), cause, was_sent: any_sent })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes every attempt fail as unreachable, and returns the URLs that were tried and the final error.
    fn asked(may_repeat: bool, was_sent: bool) -> (Vec<String>, Error) {
        let nodes = NodeSelector::new("https://n1:1,https://n2:1".parse().unwrap());
        let mut asked = Vec::new();
        let fail = |base: &str| {
            asked.push(base.to_owned());
            let (url, reason) = (base.to_owned(), "gone".to_owned());
            Err::<(), _>(Error::Unreachable { url, reason, cause: Cause::Connection, was_sent })
        };
        let error = nodes.ask(may_repeat, || may_repeat, fail).unwrap_err();
        (asked, error)
    }

    #[test]
    fn a_change_whose_answer_was_lost_is_not_sent_to_another_node() {
        let both = ["https://n1:1", "https://n2:1"];
        assert_eq!(asked(false, true).0, both[..1]);
        for (may_repeat, was_sent) in [(false, false), (true, true), (true, false)] {
            let (asked, error) = asked(may_repeat, was_sent);
            assert_eq!(asked, both);
            assert_eq!(error.to_string(), "can't reach any of 2 nodes: https://n1:1: gone; https://n2:1: gone");
            assert_eq!(error.may_have_taken_effect(), was_sent);
        }
    }
}
