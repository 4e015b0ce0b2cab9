//! InfluxDB's line protocol.
//!
//! **Invariant:** a field's name determines its type. InfluxDB fixes a field's type when it receives the first value,
//! and then refuses every line in which the field has another type.

use std::borrow::Cow;
use std::fmt::Write as _;

use twin_automation::ItemContent;
use twin_core::value::{Number, Value};

use crate::client::Delivery;

const NANOSECONDS_PER_MS: u64 = 1_000_000;

/// Formats a batch as line protocol; `None` if no item yields a line. `readings` lists the names of all the sink's
/// readings, or is `None` for a sink that is stored with untyped fields, which get no type suffix.
pub(crate) fn lines(batch: &[Delivery], readings: Option<&[String]>) -> Option<String> {
    let mut out = String::new();
    for Delivery { site, sequence, item, .. } in batch {
        // Writing to a string cannot fail.
        let _ = match (&item.content, &item.twin) {
            (ItemContent::Reading(values), Some(twin)) => {
                out.push_str("readings,device=");
                write_name(&mut out, twin.as_str());
                let _ = write!(out, ",site={site}");
                if item.is_approximate {
                    out.push_str(",time_quality=approximate");
                }
                for (at, (name, value)) in values.iter().enumerate() {
                    out.push(if at == 0 { ' ' } else { ',' });
                    let field =
                        readings.map_or(Cow::Borrowed(name.as_str()), |readings| field_name(name, value, readings));
                    write_field(&mut out, &field, value);
                }
                Ok(())
            }
            (ItemContent::Gap { dropped, total }, _) => {
                write!(out, "twinmesh_gaps,site={site} dropped={dropped},total={total}")
            }
            (ItemContent::Test, _) => write!(out, "twinmesh_test ok=true"),
            _ => continue,
        };

        // The sequence number fills the sub-millisecond digits, so readings in the same millisecond stay distinct and a
        // retried line overwrites only itself.
        let _ = writeln!(out, " {}{:06}", item.at.get().max(1), sequence % NANOSECONDS_PER_MS);
    }

    Some(out).filter(|out| !out.is_empty())
}

/// Writes an escaped tag value or field key. Backslashes are replaced, because line protocol cannot escape them in
/// these positions, and an unescaped backslash could escape a separator.
fn write_name(out: &mut String, name: &str) {
    for character in name.chars() {
        match character {
            ',' | '=' | ' ' => out.extend(['\\', character]),
            '\\' | '\n' => out.push('_'),
            other => out.push(other),
        }
    }
}

/// Returns the field name for a value. Numbers use the reading's name. Other values get a type suffix, followed by
/// underscores if the resulting name collides with another reading's name.
fn field_name<'a>(name: &'a str, value: &Value, readings: &[String]) -> Cow<'a, str> {
    let mut field = match value {
        Value::Number(_) => return name.into(),
        Value::Bool(_) => format!("{name}_bool"),
        _ => format!("{name}_text"),
    };
    while readings.contains(&field) {
        field.push('_');
    }
    field.into()
}

/// Writes a field. All numbers are written as floats, because InfluxDB refuses 9.1 for a field whose first value was
/// the integer 9.
fn write_field(out: &mut String, name: &str, value: &Value) {
    write_name(out, name);
    let _ = match value {
        Value::Number(Number::Integer(integer)) => write!(out, "={integer}"),
        Value::Number(Number::Float(float)) => write!(out, "={float:?}"),
        Value::Bool(value) => write!(out, "={value}"),
        other => {
            let text = other
                .as_str()
                .unwrap_or_default()
                .replace('\\', "\\\\")
                .replace('"', "\\\"")
                .replace(['\n', '\r'], " ");
            write!(out, "=\"{text}\"")
        }
    };
}
