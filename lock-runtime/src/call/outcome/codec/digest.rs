//! Hashes a value through its `Serialize` implementation. Unlike JSON, the hash reflects type names.
//!
//! The hashes of a collection's elements are summed, so the iteration order of a set or map does not matter.

use std::fmt::Error;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use serde::Serialize;
use serde::ser::{
    SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleStruct, SerializeTupleVariant, Serializer,
};

type Result<T = u64> = std::result::Result<T, Error>;

/// The digest of `None`, `()` and `Some(None)`, which JSON cannot tell apart.
const NULL: u64 = 0;

pub(super) fn digest(value: &(impl Serialize + ?Sized)) -> Result {
    value.serialize(Digest(&mut false))
}

/// Whether the value serializes as the `Err` of an enum named `Result`, directly or through newtypes.
pub(super) fn is_err(value: &impl Serialize) -> bool {
    let mut is_err = false;
    value.serialize(Digest(&mut is_err)).is_ok() && is_err
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

/// The flag is for [`is_err`].
struct Digest<'a>(&'a mut bool);

/// Accumulates the digest of a compound value, such as a struct, sequence or map.
struct Sum {
    sum: u64,
    /// The digest of the most recent map key, to be combined with its value.
    key: u64,
}

impl Sum {
    fn new(kind: impl Hash) -> Self {
        Self {
            sum: hash(kind),
            key: 0,
        }
    }

    fn add(&mut self, label: impl Hash, part: &(impl Serialize + ?Sized)) -> Result<()> {
        self.sum = self.sum.wrapping_add(hash((label, digest(part)?)));
        Ok(())
    }
}

macro_rules! simple_values {
    ($($method:ident($type:ty)),+) => {$(
        fn $method(self, value: $type) -> Result {
            Ok(hash((stringify!($type), value)))
        }
    )+};
}

impl Serializer for Digest<'_> {
    type Ok = u64;
    type Error = Error;
    type SerializeSeq = Sum;
    type SerializeTuple = Sum;
    type SerializeTupleStruct = Sum;
    type SerializeTupleVariant = Sum;
    type SerializeMap = Sum;
    type SerializeStruct = Sum;
    type SerializeStructVariant = Sum;

    simple_values! {
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64), serialize_i128(i128),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64), serialize_u128(u128),
        serialize_bool(bool), serialize_char(char), serialize_str(&str), serialize_bytes(&[u8]),
        serialize_unit_struct(&'static str)
    }

    fn serialize_f32(self, value: f32) -> Result {
        Ok(hash(("f32", value.to_bits())))
    }

    fn serialize_f64(self, value: f64) -> Result {
        Ok(hash(("f64", value.to_bits())))
    }

    fn serialize_unit(self) -> Result {
        Ok(NULL)
    }

    fn serialize_none(self) -> Result {
        Ok(NULL)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result {
        match digest(value)? {
            NULL => Ok(NULL),
            inner => Ok(hash(("Some", inner))),
        }
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result {
        Ok(hash((name, value.serialize(self)?)))
    }

    fn serialize_unit_variant(self, name: &'static str, index: u32, _: &'static str) -> Result {
        Ok(hash((name, index)))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result {
        *self.0 = (name, variant) == ("Result", "Err");
        Ok(hash((name, index, digest(value)?)))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Sum> {
        Ok(Sum::new("[]"))
    }

    fn serialize_tuple(self, _: usize) -> Result<Sum> {
        Ok(Sum::new("(,)"))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Sum> {
        Ok(Sum::new("{}"))
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Sum> {
        Ok(Sum::new(name))
    }

    fn serialize_tuple_struct(self, name: &'static str, _: usize) -> Result<Sum> {
        Ok(Sum::new(name))
    }

    fn serialize_tuple_variant(
        self,
        name: &'static str,
        index: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Sum> {
        Ok(Sum::new((name, index)))
    }

    fn serialize_struct_variant(
        self,
        name: &'static str,
        index: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Sum> {
        Ok(Sum::new((name, index)))
    }
}

macro_rules! parts {
    ($($trait:ident::$method:ident($($field:ident)?)),+) => {$(
        impl $trait for Sum {
            type Ok = u64;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($field: &'static str,)? value: &T) -> Result<()> {
                self.add(($($field,)?), value)
            }

            // `Some(None)` is written as null, but the `None` that it reads back as can be skipped.
            $(fn skip_field(&mut self, $field: &'static str) -> Result<()> {
                self.add(($field,), &())
            })?

            fn end(self) -> Result {
                Ok(self.sum)
            }
        }
    )+};
}

parts! {
    SerializeSeq::serialize_element(), SerializeTuple::serialize_element(),
    SerializeTupleStruct::serialize_field(), SerializeTupleVariant::serialize_field(),
    SerializeStruct::serialize_field(field), SerializeStructVariant::serialize_field(field)
}

impl SerializeMap for Sum {
    type Ok = u64;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.key = digest(key)?;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        // A flattened struct is a map, which is not told of skipped fields.
        let value = digest(value)?;
        if value == NULL {
            return Ok(());
        }
        self.add(self.key, &value)
    }

    fn end(self) -> Result {
        Ok(self.sum)
    }
}
