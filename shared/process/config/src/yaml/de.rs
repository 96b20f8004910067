//! Deserialises typed values from the tree, with the rules of [`super`] for blank values and type conversion.

use serde::de::value::StrDeserializer;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, IntoDeserializer, MapAccess, SeqAccess, Unexpected,
    VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;
use std::rc::Rc;

use super::fault::Fault;
use super::tree::{KeyValue, Kind, Node};
use crate::text::trimmed;

/// The name of a field that gets all keys for which its struct has no field.
const OTHER_KEYS: &str = "*";

/// A value to deserialise.
#[derive(Clone, Copy)]
pub(super) struct Value<'a> {
    pub(super) node: &'a Node,
    /// Whether quoted strings are kept unchanged, even if blank.
    pub(super) verbatim: bool,
    /// The keys of the mapping that another struct has read.
    pub(super) taken: &'static [&'static str],
}

impl<'a> Value<'a> {
    fn of(self, node: &'a Node) -> Self {
        Self { node, taken: &[], ..self }
    }

    /// Returns whether the value counts as not given.
    fn is_absent(self) -> bool {
        if self.verbatim { self.node.is_null() } else { self.node.is_blank() }
    }

    /// Returns the text of a scalar.
    fn text(self) -> Option<&'a str> {
        match &self.node.kind {
            Kind::Scalar { .. } if self.node.is_null() => Some(""),
            Kind::Scalar { text, quoted: true } if self.verbatim => Some(text),
            Kind::Scalar { text, .. } => Some(trimmed(text)),
            Kind::List(_) | Kind::Map(_) => None,
        }
    }

    fn scalar<V: Visitor<'a>>(
        self,
        visitor: V,
        visit: impl FnOnce(V, &'a str) -> Result<V::Value, Fault>,
    ) -> Result<V::Value, Fault> {
        match self.text() {
            Some(text) => visit(visitor, text).map_err(|fault| fault.redacting(text)),
            None => Err(self.type_mismatch(&visitor)),
        }
        .map_err(|fault| fault.with_line(self.node.line))
    }

    fn type_mismatch<V: Visitor<'a>>(self, visitor: &V) -> Fault {
        let what = match &self.node.kind {
            Kind::Scalar { .. } => Unexpected::Str(""),
            Kind::List(_) => Unexpected::Seq,
            Kind::Map(_) => Unexpected::Map,
        };
        Fault::invalid_type(what, visitor).with_line(self.node.line)
    }

    fn visit_integer<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.scalar(visitor, |visitor, text| match parse_integer(text) {
            Some(number) => match u64::try_from(number) {
                Ok(number) => visitor.visit_u64(number),
                Err(_) => visitor.visit_i64(i64::try_from(number).unwrap_or(i64::MIN)),
            },
            None => Err(Fault::invalid_type(Unexpected::Str(""), &visitor)),
        })
    }

    fn entries<V: Visitor<'a>>(self, fields: Option<&'static [&'static str]>, visitor: V) -> Result<V::Value, Fault> {
        let entries = match &self.node.kind {
            Kind::Map(entries) => entries.as_slice(),
            _ if self.node.is_blank() => &[],
            Kind::Scalar { text, .. } if text.contains(':') => {
                let text = "expected keys and values, each on a line of its own with a space after the colon, for example name: value";
                return Err(Fault::at(self.node.line, text));
            }
            _ => return Err(self.type_mismatch(&visitor)),
        };
        let has_others = fields.is_some_and(|fields| fields.contains(&OTHER_KEYS));
        let map = Map { parent: self, entries: entries.iter(), fields, has_others, current: None };
        visitor.visit_map(map).map_err(|fault| fault.with_line(self.node.line))
    }
}

/// Parses an integer like the YAML library of Go. Templates render large ones as `6.7108864e+07`.
fn parse_integer(text: &str) -> Option<i128> {
    let plain = text.replace('_', "");
    let (sign, digits) = match plain.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, plain.strip_prefix('+').unwrap_or(&plain)),
    };
    let radix = |prefix: &str, radix| i128::from_str_radix(digits.strip_prefix(prefix)?, radix).ok();
    let number = radix("0x", 16).or_else(|| radix("0o", 8)).or_else(|| radix("0b", 2)).or_else(|| digits.parse().ok());
    number.map(|number: i128| sign * number).or_else(|| {
        let number: f64 = plain.parse().ok()?;
        (number.fract() == 0.0 && number.abs() < 9.007_199_254_740_992e15).then_some(number as i128)
    })
}

fn parse_bool(text: &str) -> Option<bool> {
    Some(match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "y" => true,
        "false" | "no" | "off" | "n" => false,
        _ => return None,
    })
}

fn parse_float(text: &str) -> Option<f64> {
    match text.to_ascii_lowercase().trim_start_matches('+') {
        ".inf" => Some(f64::INFINITY),
        "-.inf" => Some(f64::NEG_INFINITY),
        ".nan" => Some(f64::NAN),
        number if number.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '-' | '.')) => number.parse().ok(),
        _ => None,
    }
}

impl<'a> Deserializer<'a> for Value<'a> {
    type Error = Fault;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        match &self.node.kind {
            Kind::List(_) => self.deserialize_seq(visitor),
            Kind::Map(_) => self.deserialize_map(visitor),
            Kind::Scalar { .. } if self.node.is_null() => visitor.visit_unit(),
            Kind::Scalar { quoted: true, .. } => self.deserialize_str(visitor),
            Kind::Scalar { text, .. } => match (text.as_str(), parse_integer(text), parse_float(text)) {
                ("true" | "True" | "TRUE" | "false" | "False" | "FALSE", ..) => self.deserialize_bool(visitor),
                (_, Some(_), _) => self.visit_integer(visitor),
                (_, None, Some(number)) => visitor.visit_f64(number),
                _ => self.deserialize_str(visitor),
            },
        }
        .map_err(|fault: Fault| fault.with_line(self.node.line))
    }

    fn deserialize_bool<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.scalar(visitor, |visitor, text| match parse_bool(text) {
            Some(value) => visitor.visit_bool(value),
            None => Err(Fault::invalid_type(Unexpected::Str(""), &visitor)),
        })
    }

    fn deserialize_i8<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.visit_integer(visitor)
    }

    fn deserialize_i16<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.visit_integer(visitor)
    }

    fn deserialize_i32<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.visit_integer(visitor)
    }

    fn deserialize_i64<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.visit_integer(visitor)
    }

    fn deserialize_u8<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.visit_integer(visitor)
    }

    fn deserialize_u16<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.visit_integer(visitor)
    }

    fn deserialize_u32<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.visit_integer(visitor)
    }

    fn deserialize_u64<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.visit_integer(visitor)
    }

    fn deserialize_f32<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.deserialize_f64(visitor)
    }

    fn deserialize_f64<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.scalar(visitor, |visitor, text| match parse_float(text) {
            Some(number) => visitor.visit_f64(number),
            None => Err(Fault::invalid_type(Unexpected::Str(""), &visitor)),
        })
    }

    fn deserialize_str<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.scalar(visitor, |visitor, text| visitor.visit_str(text))
    }

    fn deserialize_string<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.deserialize_str(visitor)
    }

    fn deserialize_identifier<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        if self.is_absent() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_unit()
    }

    fn deserialize_ignored_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(self, _: &'static str, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        match &self.node.kind {
            Kind::List(items) => visitor.visit_seq(List { parent: self, items: items.iter() }),
            _ if self.is_absent() => visitor.visit_seq(List { parent: self, items: [].iter() }),
            // A scalar where a list is expected is a list with one item.
            Kind::Scalar { .. } => visitor.visit_seq(SingleItem(Some(self))),
            Kind::Map(_) => Err(self.type_mismatch(&visitor)),
        }
        .map_err(|fault| fault.with_line(self.node.line))
    }

    fn deserialize_map<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.entries(None, visitor)
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Fault> {
        self.entries(Some(fields), visitor)
    }

    fn deserialize_enum<V: Visitor<'a>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Fault> {
        match &self.node.kind {
            Kind::Scalar { .. } => self.scalar(visitor, |visitor, text| visitor.visit_enum(text.into_deserializer())),
            Kind::Map(entries) if entries.len() == 1 => visitor.visit_enum(Variant(self, &entries[0])),
            _ => Err(self.type_mismatch(&visitor)),
        }
    }

    forward_to_deserialize_any! { <V: Visitor<'a>> i128 u128 char bytes byte_buf unit_struct tuple tuple_struct }
}

struct List<'a> {
    parent: Value<'a>,
    items: std::slice::Iter<'a, Rc<Node>>,
}

impl<'a> SeqAccess<'a> for List<'a> {
    type Error = Fault;

    fn next_element_seed<T: DeserializeSeed<'a>>(&mut self, seed: T) -> Result<Option<T::Value>, Fault> {
        let parent = self.parent;
        let next = self.items.by_ref().map(|node| parent.of(node)).find(|value| !value.is_absent());
        next.map(|value| seed.deserialize(value).map_err(|fault| fault.with_line(value.node.line))).transpose()
    }
}

struct SingleItem<'a>(Option<Value<'a>>);

impl<'a> SeqAccess<'a> for SingleItem<'a> {
    type Error = Fault;

    fn next_element_seed<T: DeserializeSeed<'a>>(&mut self, seed: T) -> Result<Option<T::Value>, Fault> {
        self.0.take().map(|value| seed.deserialize(value)).transpose()
    }
}

struct Map<'a> {
    parent: Value<'a>,
    entries: std::slice::Iter<'a, KeyValue>,
    /// The valid keys of a struct; `None` for a map with arbitrary keys.
    fields: Option<&'static [&'static str]>,
    /// Whether the field [`OTHER_KEYS`] is still to be read.
    has_others: bool,
    current: Option<&'a KeyValue>,
}

impl<'a> MapAccess<'a> for Map<'a> {
    type Error = Fault;

    fn next_key_seed<K: DeserializeSeed<'a>>(&mut self, seed: K) -> Result<Option<K::Value>, Fault> {
        let parent = self.parent;
        let fields = self.fields;
        let has_others = self.has_others;
        let given = |entry: &&KeyValue| match fields.is_some_and(|fields| fields.contains(&entry.key.as_str())) {
            true => !parent.of(&entry.value).is_absent(),
            false => !has_others && !parent.taken.contains(&entry.key.as_str()),
        };
        self.current = self.entries.by_ref().find(given);
        let (key, line) = match self.current {
            Some(entry) => (entry.key.as_str(), entry.line),
            None if std::mem::take(&mut self.has_others) => (OTHER_KEYS, parent.node.line),
            None => return Ok(None),
        };
        let key: StrDeserializer<'_, Fault> = key.into_deserializer();
        seed.deserialize(key).map(Some).map_err(|fault| fault.with_line(line))
    }

    fn next_value_seed<V: DeserializeSeed<'a>>(&mut self, seed: V) -> Result<V::Value, Fault> {
        let Some(entry) = self.current.take() else {
            return seed.deserialize(Value { taken: self.fields.unwrap_or_default(), ..self.parent });
        };
        let verbatim = self.parent.verbatim || entry.key.ends_with("relabel_configs");
        let value = Value { verbatim, ..self.parent.of(&entry.value) };
        seed.deserialize(value).map_err(|fault| fault.with_line(entry.line).in_key(&entry.key))
    }
}

/// An enum variant with content: `{name: value}`.
struct Variant<'a>(Value<'a>, &'a KeyValue);

impl<'a> EnumAccess<'a> for Variant<'a> {
    type Error = Fault;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'a>>(self, seed: V) -> Result<(V::Value, Self), Fault> {
        let key: StrDeserializer<'_, Fault> = self.1.key.as_str().into_deserializer();
        let line = self.1.line;
        seed.deserialize(key).map(|name| (name, self)).map_err(|fault| fault.with_line(line))
    }
}

impl<'a> VariantAccess<'a> for Variant<'a> {
    type Error = Fault;

    fn unit_variant(self) -> Result<(), Fault> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'a>>(self, seed: T) -> Result<T::Value, Fault> {
        seed.deserialize(self.0.of(&self.1.value)).map_err(|fault| fault.in_key(&self.1.key))
    }

    fn tuple_variant<V: Visitor<'a>>(self, _: usize, visitor: V) -> Result<V::Value, Fault> {
        self.0.of(&self.1.value).deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'a>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Fault> {
        self.0.of(&self.1.value).entries(Some(fields), visitor)
    }
}
