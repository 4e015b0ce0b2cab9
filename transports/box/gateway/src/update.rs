//! Reports built from prepared properties, without a JSON document. Paths are looked up once, and values are encoded
//! directly into the outbox and wire format.

use std::sync::Arc;

use parking_lot::RwLock;
use twin_core::ids::TwinId;
use twin_core::limits::{OPS_MAX, REPORTED_BYTES_MAX};
use twin_core::op::Op;
use twin_core::path::Path;
use twin_core::rules::{check_ops, check_path};
use twin_core::section::SectionKind;
use twin_core::value::Value;
use twin_transports::codec::pack;

use crate::core::append::MessageDrafts;
use crate::draft::{invalid, too_large};
use crate::error::ReportError;
use crate::outbox::body::{inline_path, remove, report_head, set_head};
use crate::outbox::dictionary::{DictionaryLengthNeeded, INLINE, PathDictionary, json_bytes};
use crate::outbox::format::Class;
use crate::patch::leaf;

/// A property of `reported`, prepared by [`crate::Gateway::property`]. Cheap to clone. Valid only for the gateway that
/// prepared it.
#[derive(Clone, Debug)]
pub struct Property(Arc<PreparedProperty>);

#[derive(Debug)]
struct PreparedProperty {
    /// The identity of the dictionary that `index` refers to.
    dictionary: u64,
    path: Path,
    /// The path's index in the dictionary; `None` if the dictionary is full.
    index: Option<u32>,
    json_bytes: usize,
}

impl Property {
    pub(crate) fn new(pointer: &str, dictionary: &RwLock<PathDictionary>) -> Result<Self, ReportError> {
        let path = Path::from_pointer(pointer).map_err(|error| invalid(error.to_string()))?;
        check_path(&path, SectionKind::Reported)?;
        if path.is_root() {
            return Err(invalid(
                "the pointer must name a property, such as \"/temperature\", not the whole section".into(),
            ));
        }
        let mut dictionary = dictionary.write();
        let index = dictionary.intern(&path);
        let json_bytes = json_bytes(&path);
        Ok(Self(Arc::new(PreparedProperty { dictionary: dictionary.identity(), path, index, json_bytes })))
    }

    /// The property's path.
    pub fn path(&self) -> &Path {
        &self.0.path
    }
}

/// A device's report, built from prepared properties. Its operations are applied in the order in which they were added.
/// This is the cheapest way to report; see [`crate::Gateway::update`].
#[derive(Debug)]
pub struct Update {
    twin: TwinId,
    ops: Vec<u8>,
    count: usize,
    paths: DictionaryLengthNeeded,
    json_bytes: usize,
    dictionary: u64,
    wrong: Option<ReportError>,
}

impl Update {
    /// Creates an empty update for a device.
    pub fn new(twin: TwinId) -> Self {
        Self::with_capacity(twin, 0)
    }

    /// Like [`Update::new`], but preallocates `bytes` for the encoded values and their headers.
    pub fn with_capacity(twin: TwinId, bytes: usize) -> Self {
        Self { twin, ops: Vec::with_capacity(bytes), count: 0, paths: 0, json_bytes: 2, dictionary: 0, wrong: None }
    }

    /// Sets a property to a number, boolean, string or array, or replaces it with an object. If a value violates a
    /// document rule, the gateway refuses the whole update when it is submitted.
    #[must_use]
    pub fn set(self, property: &Property, value: impl Into<Value>) -> Self {
        self.op(property, &value.into())
    }

    /// Sets a property to a string, without an intermediate copy.
    #[must_use]
    pub fn set_text(mut self, property: &Property, text: &str) -> Self {
        if text.len() > twin_core::limits::STRING_BYTES_MAX {
            return self.op(property, &Value::from(text));
        }
        self.begin(property);
        set_head(&mut self.ops);
        pack::text(&mut self.ops, text);
        self
    }

    /// Removes a property and everything nested in it.
    #[must_use]
    pub fn remove(mut self, property: &Property) -> Self {
        self.begin(property);
        remove(&mut self.ops);
        self
    }

    fn begin(&mut self, property: &Property) {
        let PreparedProperty { dictionary, path, index, json_bytes } = &*property.0;
        if self.count > 0 && self.dictionary != *dictionary && self.wrong.is_none() {
            self.wrong = Some(invalid(format!(
                "property {path} was prepared by a different gateway than the update's previous property: prepare all properties with the \
                 same gateway"
            )));
        }
        self.dictionary = *dictionary;
        self.count += 1;
        self.json_bytes += json_bytes;
        pack::array(&mut self.ops, 2);
        if let Some(index) = index {
            pack::uint(&mut self.ops, u64::from(*index));
            self.paths = self.paths.max(index + 1);
        } else {
            inline_path(&mut self.ops, path);
            self.paths = INLINE;
        }
    }

    fn op(mut self, property: &Property, value: &Value) -> Self {
        self.begin(property);
        let path = &property.0.path;
        let begin = self.ops.len();
        set_head(&mut self.ops);
        if leaf(&mut self.ops, value, path.keys().len()).is_none() {
            self.ops.truncate(begin);
            self.general(path, value);
        }
        self
    }

    /// The slow path, for values that the fast path cannot encode or that violate a document rule.
    fn general(&mut self, path: &Path, value: &Value) {
        let path = path.clone();
        let object = matches!(value, Value::Object(_));
        let op =
            if object { Op::Replace { path, value: value.clone() } } else { Op::Set { path, value: value.clone() } };
        if let Err(violation) = check_ops(&[op], SectionKind::Reported) {
            self.wrong.get_or_insert(violation.into());
        }
        pack::map(&mut self.ops, 1);
        pack::text(&mut self.ops, if object { "o" } else { "s" });
        pack::value(&mut self.ops, value);
    }

    pub(crate) fn draft(self, dictionary: u64, drafts: &mut MessageDrafts) -> Result<(), ReportError> {
        if let Some(wrong) = self.wrong {
            return Err(wrong);
        }
        if self.count > 0 && self.dictionary != dictionary {
            return Err(invalid(
                "the update's properties were prepared by another gateway: prepare them with this gateway".into(),
            ));
        }
        if self.count > OPS_MAX {
            return Err(too_large("update's number of operations", self.count, OPS_MAX));
        }
        // Estimate the JSON size from the encoded size. The estimate can be too low, for example for strings that need
        // escapes, or for arrays of booleans.
        let size_bytes = self.json_bytes + self.ops.len();
        if size_bytes > REPORTED_BYTES_MAX {
            return Err(too_large("update", size_bytes, REPORTED_BYTES_MAX));
        }
        report_head(&mut drafts.bodies, self.count);
        drafts.bodies.extend_from_slice(&self.ops);
        drafts.push(self.twin, Class::State, self.paths, None);
        Ok(())
    }
}
