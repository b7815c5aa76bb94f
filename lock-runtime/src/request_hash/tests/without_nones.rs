//! A serializer adapter that leaves out the `None` fields of structs, at any depth, so that a type can gain a field.
//!
//! This cannot be done after serialization, when `Refund(None)` and a map's entry look like such a field too.

use ciborium::Value;
use serde::ser::{
    Serialize, SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleStruct, SerializeTupleVariant, Serializer,
};

/// Wraps a value, a serializer, or the serializer of a compound value.
pub(super) struct WithoutNones<T>(pub(super) T);

impl<T: Serialize + ?Sized> Serialize for WithoutNones<&T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(WithoutNones(serializer))
    }
}

/// Implements the methods for values that contain no other value.
macro_rules! simple_values {
    ($($method:ident($($name:ident: $type:ty),*);)*) => {$(
        fn $method(self, $($name: $type),*) -> Result<S::Ok, S::Error> {
            self.0.$method($($name),*)
        }
    )*};
}

/// Implements the methods for values that contain exactly one other value.
macro_rules! wrapper_values {
    ($($method:ident($($name:ident: $type:ty),*);)*) => {$(
        fn $method<T: Serialize + ?Sized>(self, $($name: $type,)* value: &T) -> Result<S::Ok, S::Error> {
            self.0.$method($($name,)* &WithoutNones(value))
        }
    )*};
}

/// Implements the methods that begin a compound value.
macro_rules! compound_values {
    ($($method:ident($($name:ident: $type:ty),*) -> $compound:ident;)*) => {$(
        type $compound = WithoutNones<S::$compound>;

        fn $method(self, $($name: $type),*) -> Result<Self::$compound, S::Error> {
            self.0.$method($($name),*).map(WithoutNones)
        }
    )*};
}

type Name = &'static str;

impl<S: Serializer> Serializer for WithoutNones<S> {
    type Ok = S::Ok;
    type Error = S::Error;

    simple_values! {
        serialize_bool(value: bool);
        serialize_i8(value: i8);
        serialize_i16(value: i16);
        serialize_i32(value: i32);
        serialize_i64(value: i64);
        serialize_i128(value: i128);
        serialize_u8(value: u8);
        serialize_u16(value: u16);
        serialize_u32(value: u32);
        serialize_u64(value: u64);
        serialize_u128(value: u128);
        serialize_f32(value: f32);
        serialize_f64(value: f64);
        serialize_char(value: char);
        serialize_str(value: &str);
        serialize_bytes(value: &[u8]);
        serialize_none();
        serialize_unit();
        serialize_unit_struct(name: Name);
        serialize_unit_variant(name: Name, index: u32, variant: Name);
    }

    wrapper_values! {
        serialize_some();
        serialize_newtype_struct(name: Name);
        serialize_newtype_variant(name: Name, index: u32, variant: Name);
    }

    compound_values! {
        serialize_seq(len: Option<usize>) -> SerializeSeq;
        serialize_tuple(len: usize) -> SerializeTuple;
        serialize_tuple_struct(name: Name, len: usize) -> SerializeTupleStruct;
        serialize_tuple_variant(name: Name, index: u32, variant: Name, len: usize) -> SerializeTupleVariant;
        serialize_map(len: Option<usize>) -> SerializeMap;
        serialize_struct(name: Name, len: usize) -> SerializeStruct;
        serialize_struct_variant(name: Name, index: u32, variant: Name, len: usize) -> SerializeStructVariant;
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

/// Implements the serializer of a compound value that keeps all its elements.
macro_rules! keeps_elements {
    ($compound:ident: $($method:ident),*) => {
        impl<S: $compound> $compound for WithoutNones<S> {
            type Ok = S::Ok;
            type Error = S::Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), S::Error> {
                self.0.$method(&WithoutNones(value))
            })*

            fn end(self) -> Result<S::Ok, S::Error> {
                self.0.end()
            }
        }
    };
}

keeps_elements!(SerializeSeq: serialize_element);
keeps_elements!(SerializeTuple: serialize_element);
keeps_elements!(SerializeTupleStruct: serialize_field);
keeps_elements!(SerializeTupleVariant: serialize_field);
keeps_elements!(SerializeMap: serialize_key, serialize_value);

/// Implements the serializer of a value with named fields.
macro_rules! skips_nones {
    ($compound:ident) => {
        impl<S: $compound> $compound for WithoutNones<S> {
            type Ok = S::Ok;
            type Error = S::Error;

            fn serialize_field<T>(&mut self, name: Name, value: &T) -> Result<(), S::Error>
            where
                T: Serialize + ?Sized,
            {
                if Value::serialized(value).is_ok_and(|value| value.is_null()) {
                    self.0.skip_field(name)
                } else {
                    self.0.serialize_field(name, &WithoutNones(value))
                }
            }

            fn end(self) -> Result<S::Ok, S::Error> {
                self.0.end()
            }
        }
    };
}

skips_nones!(SerializeStruct);
skips_nones!(SerializeStructVariant);
