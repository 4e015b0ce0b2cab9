//! A JSON schema of the rules for twin documents. A schema cannot express the limits on a section's size, depth and
//! number of nodes.

use std::borrow::Cow;

use twin_core::limits::{INTEGER_MAX, KEY_BYTES_MAX, NODES_MAX, STRING_BYTES_MAX};
use utoipa::openapi::schema::{AnyOfBuilder, ArrayBuilder, ObjectBuilder, Schema, SchemaType, Type};
use utoipa::openapi::{Ref, RefOr};
use utoipa::{PartialSchema, ToSchema};

/// Name of [`SectionInput`]'s schema.
const SECTION_INPUT: &str = "SectionInput";
/// Name of [`ValueInput`]'s schema.
const VALUE_INPUT: &str = "ValueInput";

/// Schema of a section in a request's body.
pub struct SectionInput;

/// Schema of a value within a section in a request's body.
pub struct ValueInput;

impl PartialSchema for SectionInput {
    fn schema() -> RefOr<Schema> {
        let key = ObjectBuilder::new()
            .schema_type(Type::String)
            .max_length(Some(KEY_BYTES_MAX))
            .pattern(Some(r"^[^\u0000-\u001f\u007f-\u009f.$ ]*$"))
            .build();
        let section = ObjectBuilder::new()
            .schema_type(Type::Object)
            .property_names(Some(key))
            .max_properties(Some(NODES_MAX))
            .additional_properties(Some(Ref::from_schema_name(VALUE_INPUT)))
            .description(Some(
                "A JSON object. Null is never stored: it removes the property. At most 11 levels of nesting, and 1,024 members and array \
                 elements in total.",
            ));
        section.build().into()
    }
}

impl PartialSchema for ValueInput {
    fn schema() -> RefOr<Schema> {
        let of = |kind: Type| ObjectBuilder::new().schema_type(kind);
        // A recursive reference to this schema would be exact for array elements, but neither the Python nor the
        // TypeScript generator supports a recursive union.
        let element =
            ObjectBuilder::new().schema_type(SchemaType::AnyValue).description(Some(format!("A `{VALUE_INPUT}`.")));
        let any = AnyOfBuilder::new()
            .item(of(Type::Null))
            .item(of(Type::Boolean))
            .item(of(Type::Number).description(Some(format!(
                "An integer (a number without a fraction or exponent) must be within ±{INTEGER_MAX}."
            ))))
            .item(of(Type::String).max_length(Some(STRING_BYTES_MAX)))
            .item(ArrayBuilder::new().items(element).max_items(Some(NODES_MAX)))
            .item(Ref::from_schema_name(SECTION_INPUT));
        RefOr::T(Schema::AnyOf(any.build()))
    }
}

impl ToSchema for SectionInput {
    fn name() -> Cow<'static, str> {
        SECTION_INPUT.into()
    }
}

impl ToSchema for ValueInput {
    fn name() -> Cow<'static, str> {
        VALUE_INPUT.into()
    }
}
