//! Maps property paths to small, permanent indexes, so that a body is encoded once: the same bytes go to the disk and
//! to every stream.
//!
//! A device reports the same few dozen paths for years. Each path is added on first use, and the dictionary is stored
//! in the outbox. Once it is full, further paths are stored inline in the bodies, which are then translated when they
//! are sent.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::fast::RandomState;
use twin_core::json::quoted_len;
use twin_core::path::Path;
use twin_transports::intern::path_weight_bytes;

use crate::limits::{DICTIONARY_BYTES_MAX, DICTIONARY_PATHS_MAX};

/// The number of dictionary paths needed to decode a body: all path indexes in the body are below this number.
pub(crate) type DictionaryLengthNeeded = u32;
/// Marks a body that has inline paths, which are not in the dictionary.
pub(crate) const INLINE: DictionaryLengthNeeded = u32::MAX;
/// The index value that marks a trie node at which no path ends.
const NONE: u32 = u32::MAX;

/// The counter from which each dictionary in this process gets its unique `identity`.
static DICTIONARIES: AtomicU64 = AtomicU64::new(1);

/// A list of paths by index, and a trie of keys that maps paths to indexes.
#[derive(Debug)]
pub(crate) struct PathDictionary {
    identity: u64,
    entries: Vec<Path>,
    json_bytes: Vec<u32>,
    nodes: Vec<PathTrieNode>,
    weight_bytes: usize,
}

#[derive(Debug)]
struct PathTrieNode {
    index: u32,
    children: HashMap<Box<str>, u32, RandomState>,
}

impl PathTrieNode {
    fn new() -> Self {
        Self { index: NONE, children: HashMap::default() }
    }
}

impl PathDictionary {
    /// Builds the dictionary from the file's entries.
    pub(crate) fn load(entries: impl IntoIterator<Item = Path>) -> Self {
        let mut dictionary = Self {
            identity: DICTIONARIES.fetch_add(1, Ordering::Relaxed),
            entries: Vec::new(),
            json_bytes: Vec::new(),
            nodes: vec![PathTrieNode::new()],
            weight_bytes: 0,
        };
        for path in entries {
            dictionary.add(&path);
        }
        dictionary
    }

    /// A number that distinguishes this dictionary from all others of the process.
    pub(crate) fn identity(&self) -> u64 {
        self.identity
    }

    /// The paths, in index order.
    pub(crate) fn paths(&self) -> &[Path] {
        &self.entries
    }

    /// Upper bound on the JSON size of the keys of the path at `index`.
    pub(crate) fn json_bytes(&self, index: u32) -> usize {
        self.json_bytes.get(index as usize).map_or(0, |bytes| *bytes as usize)
    }

    /// The trie's root node, which stands for the whole section.
    pub(crate) const fn root() -> u32 {
        0
    }

    /// Returns the child of a trie node for this key.
    pub(crate) fn child(&self, node: u32, key: &str) -> Option<u32> {
        self.nodes[node as usize].children.get(key).copied()
    }

    /// The index of the path that ends at this trie node, if any.
    pub(crate) fn index_at(&self, node: u32) -> Option<u32> {
        Some(self.nodes[node as usize].index).filter(|index| *index != NONE)
    }

    /// The path's index, if the path is in the dictionary.
    pub(crate) fn find(&self, path: &Path) -> Option<u32> {
        let node = path.keys().iter().try_fold(Self::root(), |node, key| self.child(node, key))?;
        self.index_at(node)
    }

    /// Returns the path's index, and adds the path if it is new. Returns `None` if the dictionary is full.
    pub(crate) fn intern(&mut self, path: &Path) -> Option<u32> {
        if let Some(index) = self.find(path) {
            return Some(index);
        }
        let weight = path_weight_bytes(path);
        if self.entries.len() >= DICTIONARY_PATHS_MAX || self.weight_bytes + weight > DICTIONARY_BYTES_MAX {
            return None;
        }
        Some(self.add(path))
    }

    fn add(&mut self, path: &Path) -> u32 {
        let mut node = Self::root();
        for key in path.keys() {
            node = self.child(node, key).unwrap_or_else(|| {
                let child = self.nodes.len() as u32;
                self.nodes.push(PathTrieNode::new());
                self.nodes[node as usize].children.insert(key.clone(), child);
                child
            });
        }
        let index = self.entries.len() as u32;
        self.nodes[node as usize].index = index;
        self.entries.push(path.clone());
        self.json_bytes.push(json_bytes(path) as u32);
        self.weight_bytes += path_weight_bytes(path);
        index
    }
}

/// Upper bound on the JSON size of a path's keys: quotes, colon, comma and a brace pair for each.
pub(crate) fn json_bytes(path: &Path) -> usize {
    path.keys().iter().map(|key| quoted_len(key) + 4).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_keeps_its_index_when_the_dictionary_is_reloaded() {
        let paths = [Path::from_keys(["a", "b"]), Path::from_keys(["a"]), Path::root(), Path::from_keys(["b", "a"])];
        let mut dictionary = PathDictionary::load([]);
        for (index, path) in paths.iter().enumerate() {
            assert_eq!(dictionary.find(path), None);
            assert_eq!(dictionary.intern(path), Some(index as u32));
        }
        let mut loaded = PathDictionary::load(dictionary.paths().to_vec());
        for (index, path) in paths.iter().enumerate() {
            assert_eq!(loaded.intern(path), Some(index as u32));
        }
        assert_eq!(loaded.paths(), paths);
    }

    #[test]
    fn full_dictionary_refuses_new_paths_and_keeps_existing_ones() {
        let mut dictionary = PathDictionary::load([]);
        for index in 0..DICTIONARY_PATHS_MAX {
            assert!(dictionary.intern(&Path::from_keys([index.to_string()])).is_some());
        }
        assert_eq!(dictionary.intern(&Path::from_keys(["one more"])), None);
        assert_eq!(dictionary.intern(&Path::from_keys(["7"])), Some(7));
        let mut dictionary = PathDictionary::load([]);
        let mut taken = 0;
        while dictionary.intern(&Path::from_keys([format!("{taken}{}", "k".repeat(1000))])).is_some() {
            taken += 1;
        }
        assert!((100..200).contains(&taken), "{taken}");
    }
}
