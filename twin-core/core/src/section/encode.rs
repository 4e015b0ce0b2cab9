//! The stored form of a section: `[version, updated, root]`. Each tree node carries a stamp, its `PropertyMetadata`. An
//! object is a map that holds its stamp under the reserved key `$`, and a leaf is the array `[stamp, value]`.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{DeserializeSeed, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::ser::{SerializeMap, SerializeTuple};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Section;
use super::node::{SectionTreeNode, SectionTreeObject};
use super::stamp::{MetadataBase, PropertyMetadata};
use crate::numbers::{Version, WallTime};
use crate::value::Value;

/// The key under which an object keeps its stamp.
pub(crate) const STAMP_KEY: &str = "$";

struct EncodedNode<'a, T> {
    item: &'a T,
    base: MetadataBase,
}

impl<S: PropertyMetadata> Serialize for EncodedNode<'_, SectionTreeObject<S>> {
    fn serialize<Z: Serializer>(&self, serializer: Z) -> Result<Z::Ok, Z::Error> {
        let mut map = serializer.serialize_map(Some(self.item.members.len() + 1))?;
        map.serialize_entry(STAMP_KEY, &self.item.stamp.object_to_wire(self.item.born, self.base))?;
        for (key, node) in &self.item.members {
            map.serialize_entry(key, &EncodedNode { item: node, base: self.base })?;
        }
        map.end()
    }
}

impl<S: PropertyMetadata> Serialize for EncodedNode<'_, SectionTreeNode<S>> {
    fn serialize<Z: Serializer>(&self, serializer: Z) -> Result<Z::Ok, Z::Error> {
        match self.item {
            SectionTreeNode::Leaf { value, stamp } => {
                let mut leaf = serializer.serialize_tuple(2)?;
                leaf.serialize_element(&stamp.leaf_to_wire(self.base))?;
                leaf.serialize_element(value)?;
                leaf.end()
            }
            SectionTreeNode::Object(object) => EncodedNode { item: object, base: self.base }.serialize(serializer),
        }
    }
}

impl<S: PropertyMetadata> Serialize for Section<S> {
    fn serialize<Z: Serializer>(&self, serializer: Z) -> Result<Z::Ok, Z::Error> {
        let base = MetadataBase { version: self.version, updated: self.updated };
        let mut tuple = serializer.serialize_tuple(3)?;
        tuple.serialize_element(&self.version)?;
        tuple.serialize_element(&self.updated)?;
        tuple.serialize_element(&EncodedNode { item: &self.root, base })?;
        tuple.end()
    }
}

struct TreeNodeDeserializer<S> {
    base: MetadataBase,
    kind: PhantomData<S>,
}

impl<S> TreeNodeDeserializer<S> {
    fn new(base: MetadataBase) -> Self {
        Self { base, kind: PhantomData }
    }
}

impl<'de, S: PropertyMetadata> DeserializeSeed<'de> for TreeNodeDeserializer<S> {
    type Value = SectionTreeNode<S>;
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<SectionTreeNode<S>, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de, S: PropertyMetadata> Visitor<'de> for TreeNodeDeserializer<S> {
    type Value = SectionTreeNode<S>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a stored node: [stamp, value] or {\"$\": stamp, ...}")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<SectionTreeNode<S>, A::Error> {
        let wire = seq.next_element()?.ok_or_else(|| A::Error::custom("a stored property has no update metadata"))?;
        let value: Value = seq.next_element()?.ok_or_else(|| A::Error::custom("a stored property has no value"))?;
        while seq.next_element::<IgnoredAny>()?.is_some() {}
        Ok(SectionTreeNode::Leaf { value, stamp: S::leaf_from_wire(wire, self.base) })
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<SectionTreeNode<S>, A::Error> {
        let mut members = BTreeMap::new();
        let mut stamp = None;
        while let Some(key) = map.next_key::<Box<str>>()? {
            if &*key == STAMP_KEY {
                stamp = Some(S::object_from_wire(map.next_value()?, self.base));
            } else {
                members.insert(key, map.next_value_seed(TreeNodeDeserializer::new(self.base))?);
            }
        }
        let (stamp, born) = stamp.ok_or_else(|| A::Error::custom("a stored object has no update metadata"))?;
        Ok(SectionTreeNode::Object(SectionTreeObject { members, stamp, born }))
    }
}

impl<'de, S: PropertyMetadata> Deserialize<'de> for Section<S> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct SectionVisitor<S>(PhantomData<S>);
        impl<'de, S: PropertyMetadata> Visitor<'de> for SectionVisitor<S> {
            type Value = Section<S>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a stored section: [version, updated, root]")
            }
            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Section<S>, A::Error> {
                let lacks = |what: &str| A::Error::custom(format_args!("a stored section lacks its {what}"));
                let version: Version = seq.next_element()?.ok_or_else(|| lacks("version"))?;
                let updated: WallTime = seq.next_element()?.ok_or_else(|| lacks("time"))?;
                let seed = TreeNodeDeserializer::new(MetadataBase { version, updated });
                let root = match seq.next_element_seed(seed)?.ok_or_else(|| lacks("root"))? {
                    SectionTreeNode::Object(root) => root,
                    SectionTreeNode::Leaf { .. } => {
                        return Err(A::Error::custom("a twin's stored section is not an object"));
                    }
                };
                while seq.next_element::<IgnoredAny>()?.is_some() {}
                Ok(Section::from_root(version, updated, root))
            }
        }
        deserializer.deserialize_seq(SectionVisitor(PhantomData))
    }
}
