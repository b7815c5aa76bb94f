//! Encodes a value as deterministic CBOR, in one buffer.
//!
//! `ciborium` encodes each number and string. Its serializer cannot encode the collections, because they need a definite
//! length even if serde gives none, and the entries of maps and structs must be sorted by their encoded keys.

use std::any::type_name;
use std::collections::HashSet;
use std::io;

use serde::de::value::Error;
use serde::ser::{
    Error as _, Serialize, SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant,
    SerializeTuple, SerializeTupleStruct, SerializeTupleVariant, Serializer,
};

type Result<T = ()> = std::result::Result<T, Error>;
type Name = &'static str;

/// The major types of CBOR, as the top three bits of an item's first byte.
const ARRAY: u8 = 4 << 5;
const MAP: u8 = 5 << 5;
const TAG: u8 = 6 << 5;
const MAJOR_TYPE: u8 = 7 << 5;

const NULL: u8 = 0xf6;

/// The name of the enum as which `ciborium` passes a value with a CBOR tag through serde.
const TAG_ENUM: &str = "@@TAG@@";

/// What happens to a struct's field whose value is null. This does not apply to a map's entry or to `Refund(None)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoneFields {
    Kept,
    LeftOut,
}

#[derive(Debug)]
pub(super) struct Encoder {
    bytes: Vec<u8>,
    none_fields: NoneFields,
}

impl Encoder {
    pub(super) fn new(none_fields: NoneFields) -> Self {
        let bytes = Vec::new();
        Self { bytes, none_fields }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Whether the item that begins at `start` is null.
    pub(super) fn is_null_from(&self, start: usize) -> bool {
        self.bytes.get(start) == Some(&NULL)
    }

    /// Removes the last `count` items, which must be null.
    pub(super) fn remove_nulls(&mut self, count: usize) {
        self.bytes.truncate(self.bytes.len() - count);
    }

    /// Turns the `count` items from `start` on into an array.
    pub(super) fn wrap_in_array(&mut self, start: usize, count: usize) {
        self.insert_head(start, ARRAY, count);
    }

    /// Inserts the head of a collection, which is encoded like its length, but with another major type.
    fn insert_head(&mut self, start: usize, major_type: u8, length: usize) {
        let end = self.bytes.len();
        // Encoding an integer into memory cannot fail.
        let _ = self.scalar(&length);
        let size = self.bytes.len() - end;
        self.bytes[start..].rotate_right(size);
        self.bytes[start] |= major_type;
    }

    fn scalar(&mut self, value: &(impl Serialize + ?Sized)) -> Result {
        ciborium::into_writer(value, self).map_err(Error::custom)
    }

    /// Begins a map with one entry, whose key is the variant's name.
    fn variant(&mut self, variant: Name) -> Result {
        self.insert_head(self.bytes.len(), MAP, 1);
        self.scalar(variant)
    }

    fn array(&mut self, is_tag: bool) -> Array<'_> {
        Array {
            start: self.bytes.len(),
            encoder: self,
            count: 0,
            is_tag,
        }
    }

    fn map(&mut self) -> Map<'_> {
        Map {
            start: self.bytes.len(),
            key_start: self.bytes.len(),
            encoder: self,
            entries: Vec::new(),
        }
    }
}

impl io::Write for Encoder {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Grow by an eighth, because doubling would waste as much memory as a large request needs.
        if self.bytes.capacity() - self.bytes.len() < bytes.len() {
            self.bytes
                .reserve_exact(bytes.len() + self.bytes.len() / 8 + 128);
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Whether `I` is `&HashSet<T>` with the default hasher. Another hasher can have a stable order, which stored hashes
/// contain. serde reveals only the name of the type, and its items are `&T`.
fn is_hash_set<I: IntoIterator>() -> bool {
    let of_references = type_name::<&HashSet<I::Item>>().split_once("<&");
    of_references.is_some() && of_references == type_name::<I>().split_once('<')
}

macro_rules! scalars {
    ($($method:ident($type:ty)),+) => {$(
        fn $method(self, value: $type) -> Result {
            self.scalar(&value)
        }
    )+};
}

impl<'a> Serializer for &'a mut Encoder {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Array<'a>;
    type SerializeTuple = Array<'a>;
    type SerializeTupleStruct = Array<'a>;
    type SerializeTupleVariant = Array<'a>;
    type SerializeMap = Map<'a>;
    type SerializeStruct = Map<'a>;
    type SerializeStructVariant = Map<'a>;

    scalars! {
        serialize_bool(bool), serialize_char(char), serialize_str(&str), serialize_f32(f32), serialize_f64(f64),
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64), serialize_i128(i128),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64), serialize_u128(u128)
    }

    fn serialize_bytes(self, value: &[u8]) -> Result {
        self.scalar(&Bytes(value))
    }

    fn serialize_none(self) -> Result {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result {
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result {
        self.scalar(&())
    }

    fn serialize_unit_struct(self, _: Name) -> Result {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: Name, _: u32, variant: Name) -> Result {
        self.scalar(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> Result {
        if (name, variant) != (TAG_ENUM, "@@UNTAGGED@@") {
            self.variant(variant)?;
        }
        value.serialize(self)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Array<'a>> {
        Ok(self.array(false))
    }

    /// Sorts the items of a `HashSet`, because its order differs in a retry.
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result {
        let is_unordered = is_hash_set::<I>();
        let mut array = self.array(false);
        let mut ranges = Vec::new();
        for item in items {
            let start = array.encoder.bytes.len();
            SerializeSeq::serialize_element(&mut array, &item)?;
            if is_unordered {
                ranges.push(start..array.encoder.bytes.len());
            }
        }

        if is_unordered {
            let bytes = &mut array.encoder.bytes;
            let mut items: Vec<_> = ranges.into_iter().map(|range| &bytes[range]).collect();
            items.sort_unstable();
            let sorted = items.concat();
            bytes[array.start..].copy_from_slice(&sorted);
        }
        array.finish()
    }

    fn serialize_tuple(self, _: usize) -> Result<Array<'a>> {
        Ok(self.array(false))
    }

    fn serialize_tuple_struct(self, _: Name, _: usize) -> Result<Array<'a>> {
        Ok(self.array(false))
    }

    fn serialize_tuple_variant(
        self,
        name: Name,
        _: u32,
        variant: Name,
        _: usize,
    ) -> Result<Array<'a>> {
        let is_tag = (name, variant) == (TAG_ENUM, "@@TAGGED@@");
        if !is_tag {
            self.variant(variant)?;
        }
        Ok(self.array(is_tag))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Map<'a>> {
        Ok(self.map())
    }

    fn serialize_struct(self, _: Name, _: usize) -> Result<Map<'a>> {
        Ok(self.map())
    }

    fn serialize_struct_variant(self, _: Name, _: u32, variant: Name, _: usize) -> Result<Map<'a>> {
        self.variant(variant)?;
        Ok(self.map())
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// A byte string. A plain slice would be an array of numbers.
struct Bytes<'a>(&'a [u8]);

impl Serialize for Bytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

pub(super) struct Array<'a> {
    encoder: &'a mut Encoder,
    start: usize,
    count: usize,
    /// Whether the items are the number of a CBOR tag and its value.
    is_tag: bool,
}

impl Array<'_> {
    fn finish(self) -> Result {
        let Self {
            encoder,
            start,
            count,
            ..
        } = self;
        if !self.is_tag {
            encoder.wrap_in_array(start, count);
        } else if count == 2 && encoder.bytes[start] & MAJOR_TYPE == 0 {
            encoder.bytes[start] |= TAG;
        } else {
            return Err(Error::custom("a CBOR tag needs a number and a value"));
        }
        Ok(())
    }
}

macro_rules! arrays {
    ($($compound:ident::$method:ident),+) => {$(
        impl $compound for Array<'_> {
            type Ok = ();
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
                self.count += 1;
                value.serialize(&mut *self.encoder)
            }

            fn end(self) -> Result {
                self.finish()
            }
        }
    )+};
}

arrays!(
    SerializeSeq::serialize_element,
    SerializeTuple::serialize_element,
    SerializeTupleStruct::serialize_field,
    SerializeTupleVariant::serialize_field
);

pub(super) struct Map<'a> {
    encoder: &'a mut Encoder,
    start: usize,
    /// Where the key of the next entry begins.
    key_start: usize,
    entries: Vec<Entry>,
}

/// The position of a map's entry in the buffer.
struct Entry {
    start: usize,
    value_start: usize,
    end: usize,
}

impl Map<'_> {
    fn add_value(&mut self, value: &(impl Serialize + ?Sized), nones: NoneFields) -> Result {
        let (start, value_start) = (self.key_start, self.encoder.bytes.len());
        value.serialize(&mut *self.encoder)?;
        if nones == NoneFields::LeftOut && self.encoder.is_null_from(value_start) {
            self.encoder.bytes.truncate(start);
            return Ok(());
        }
        let end = self.encoder.bytes.len();
        self.entries.push(Entry {
            start,
            value_start,
            end,
        });
        self.key_start = end;
        Ok(())
    }

    fn finish(mut self) {
        let bytes = &mut self.encoder.bytes;
        let key = |entry: &Entry| &bytes[entry.start..entry.value_start];
        if !self.entries.is_sorted_by_key(key) {
            self.entries.sort_by_key(key);
            let unsorted = bytes[self.start..].to_vec();
            bytes.truncate(self.start);
            for entry in &self.entries {
                bytes
                    .extend_from_slice(&unsorted[entry.start - self.start..entry.end - self.start]);
            }
        }
        self.encoder
            .insert_head(self.start, MAP, self.entries.len());
    }
}

impl SerializeMap for Map<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result {
        key.serialize(&mut *self.encoder)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
        self.add_value(value, NoneFields::Kept)
    }

    fn end(self) -> Result {
        self.finish();
        Ok(())
    }
}

macro_rules! structs {
    ($($compound:ident),+) => {$(
        impl $compound for Map<'_> {
            type Ok = ();
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Result {
                self.encoder.scalar(name)?;
                self.add_value(value, self.encoder.none_fields)
            }

            fn end(self) -> Result {
                self.finish();
                Ok(())
            }
        }
    )+};
}

structs!(SerializeStruct, SerializeStructVariant);
