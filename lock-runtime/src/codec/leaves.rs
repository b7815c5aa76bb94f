//! Compares two values through their `Serialize` implementations. Unlike JSON, this also sees the names of their types.
//!
//! Each value becomes a list of *leaves*: its scalars, each with a hash of the types, fields and map keys that lead to it.
//! Positions are left out and the list is sorted, so the iteration order of a set or map does not matter.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt::Error;
use std::hash::Hash;

use serde::Serialize;
use serde::ser::{
    SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleStruct, SerializeTupleVariant, Serializer,
};

use super::scalar::{Scalar, hash};

type Result<T = ()> = std::result::Result<T, Error>;

/// Where two values differ.
pub(super) struct Difference {
    /// A path such as `lines.price`. It is empty if the difference is in no named field.
    pub(super) field: String,
}

/// Returns a difference between a value and the one that was read back from it, if there is any.
pub(super) fn difference(value: &impl Serialize, again: &impl Serialize) -> Option<Difference> {
    let (Ok(one), Ok(other)) = (Leaves::sorted(value), Leaves::sorted(again)) else {
        let field = String::new();
        return Some(Difference { field });
    };

    let pairs = one.all.iter().zip(&other.all);
    let is_same = |(one, other): &(&Leaf, &Leaf)| {
        one.place.hash == other.place.hash && one.scalar.reads_back_as(other.scalar)
    };
    let same = pairs.take_while(is_same).count();

    // If the places differ, the one that sorts first is missing from the other list.
    let rest = [&one, &other].into_iter();
    let rest = rest.filter_map(|list| Some((list, list.all.get(same)?.place)));
    let (list, place) = rest.min_by_key(|(_, place)| place.hash)?;
    let field = list.path(place);
    Some(Difference { field })
}

/// Whether the value serializes as the `Err` of an enum named `Result`, directly or through newtypes.
pub(super) fn is_err(value: &impl Serialize) -> bool {
    Leaves::of(value).is_ok_and(|leaves| leaves.is_err)
}

/// Returns the names of the fields of all structs in the value.
pub(super) fn field_names(value: &impl Serialize) -> BTreeSet<String> {
    let fields = Leaves::of(value).unwrap_or_default().fields;
    fields.into_iter().map(|(name, _)| name.into()).collect()
}

#[derive(Default)]
struct Leaves {
    all: Vec<Leaf>,
    /// The name of each field, and the index of the field that contains it.
    fields: Vec<(Cow<'static, str>, Option<usize>)>,
    is_err: bool,
}

struct Leaf {
    place: Place,
    scalar: Scalar,
}

#[derive(Clone, Copy, Default)]
struct Place {
    hash: u64,
    /// The index of the innermost field.
    field: Option<usize>,
    /// Whether anything but newtypes leads here.
    is_nested: bool,
}

impl Place {
    fn inside(self, step: impl Hash) -> Self {
        Self {
            hash: hash((self.hash, step)),
            field: self.field,
            is_nested: true,
        }
    }
}

impl Leaves {
    fn of(value: &(impl Serialize + ?Sized)) -> Result<Self> {
        let mut leaves = Self::default();
        value.serialize(leaves.at(Place::default()))?;
        Ok(leaves)
    }

    fn sorted(value: &impl Serialize) -> Result<Self> {
        let mut list = Self::of(value)?;
        list.all.sort_unstable_by(|one, other| {
            let by_place = one.place.hash.cmp(&other.place.hash);
            by_place.then_with(|| one.scalar.order(other.scalar))
        });
        Ok(list)
    }

    fn at(&mut self, place: Place) -> Collector<'_> {
        Collector { list: self, place }
    }

    fn named(&mut self, place: Place, name: Cow<'static, str>) -> Place {
        self.fields.push((name, place.field));
        let field = Some(self.fields.len() - 1);
        Place { field, ..place }
    }

    fn path(&self, place: Place) -> String {
        let mut names = Vec::new();
        let mut field = place.field;
        while let Some((name, parent)) = field.and_then(|index| self.fields.get(index)) {
            names.insert(0, &**name);
            field = *parent;
        }
        names.join(".")
    }
}

/// Adds the leaves of the value at one place. `None`, `()` and `Some(None)` have none, because JSON cannot tell them
/// apart, nor from a field that is skipped.
struct Collector<'a> {
    list: &'a mut Leaves,
    place: Place,
}

impl Collector<'_> {
    fn push(&mut self, scalar: Scalar) {
        let place = self.place;
        self.list.all.push(Leaf { place, scalar });
    }

    /// Enters a compound value. That adds a leaf too, so that an empty one counts.
    fn enter(mut self, kind: impl Hash) -> Self {
        self.place = self.place.inside(kind);
        self.push(Scalar::Other(0));
        self
    }

    fn element(&mut self, value: &(impl Serialize + ?Sized)) -> Result {
        value.serialize(self.list.at(self.place).enter("element"))
    }

    fn field(&mut self, name: &'static str, value: &(impl Serialize + ?Sized)) -> Result {
        let place = self.list.named(self.place.inside(name), name.into());
        value.serialize(self.list.at(place))
    }
}

macro_rules! scalars {
    ($($method:ident($type:ty) => $scalar:expr),+ $(,)?) => {$(
        fn $method(mut self, value: $type) -> Result {
            self.push($scalar(value));
            Ok(())
        }
    )+};
}

fn integer(value: impl TryInto<i128> + Hash + Copy) -> Scalar {
    let integer = value.try_into();
    integer.map_or_else(|_| Scalar::other(value), Scalar::Integer)
}

impl<'a> Serializer for Collector<'a> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Entries<'a>;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    scalars! {
        serialize_i8(i8) => integer,
        serialize_i16(i16) => integer,
        serialize_i32(i32) => integer,
        serialize_i64(i64) => integer,
        serialize_i128(i128) => integer,
        serialize_u8(u8) => integer,
        serialize_u16(u16) => integer,
        serialize_u32(u32) => integer,
        serialize_u64(u64) => integer,
        serialize_u128(u128) => integer,
        serialize_f32(f32) => |value| Scalar::Float { value: f64::from(value), epsilon: f32::EPSILON.into() },
        serialize_f64(f64) => |value| Scalar::Float { value, epsilon: f64::EPSILON },
        serialize_str(&str) => Scalar::text,
        serialize_bool(bool) => Scalar::other,
        serialize_char(char) => Scalar::other,
        serialize_bytes(&[u8]) => Scalar::other,
        serialize_unit_struct(&'static str) => Scalar::other,
    }

    fn serialize_unit(self) -> Result {
        Ok(())
    }

    fn serialize_none(self) -> Result {
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result {
        value.serialize(self.list.at(self.place.inside("Some")))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result {
        let is_nested = self.place.is_nested;
        let mut inner = self.enter(name);
        inner.place.is_nested = is_nested;
        value.serialize(inner)
    }

    fn serialize_unit_variant(self, name: &'static str, index: u32, _: &'static str) -> Result {
        self.enter((name, index));
        Ok(())
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result {
        self.list.is_err |= !self.place.is_nested && (name, variant) == ("Result", "Err");
        value.serialize(self.enter((name, index)))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self> {
        Ok(self.enter("[]"))
    }

    fn serialize_tuple(self, _: usize) -> Result<Self> {
        Ok(self.enter("(,)"))
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Entries<'a>> {
        let map = self.enter("{}");
        Ok(Entries {
            value: map.place,
            map,
            is_struct: length.is_none(),
        })
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Self> {
        Ok(self.enter(name))
    }

    fn serialize_tuple_struct(self, name: &'static str, _: usize) -> Result<Self> {
        Ok(self.enter(name))
    }

    fn serialize_tuple_variant(
        self,
        name: &'static str,
        index: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Self> {
        Ok(self.enter((name, index)))
    }

    fn serialize_struct_variant(
        self,
        name: &'static str,
        index: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Self> {
        Ok(self.enter((name, index)))
    }
}

macro_rules! parts {
    ($($trait:ident::$method:ident($($name:ident)?) => $add:ident),+ $(,)?) => {$(
        impl $trait for Collector<'_> {
            type Ok = ();
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Result {
                self.$add($($name,)? value)
            }

            fn end(self) -> Result {
                Ok(())
            }
        }
    )+};
}

parts! {
    SerializeSeq::serialize_element() => element,
    SerializeTuple::serialize_element() => element,
    SerializeTupleStruct::serialize_field() => element,
    SerializeTupleVariant::serialize_field() => element,
    SerializeStruct::serialize_field(name) => field,
    SerializeStructVariant::serialize_field(name) => field,
}

struct Entries<'a> {
    map: Collector<'a>,
    /// The place of the value that follows the most recent key.
    value: Place,
    /// Whether the keys are the JSON fields of a struct. One with a flattened field is a map of unknown length.
    is_struct: bool,
}

impl SerializeMap for Entries<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result {
        self.value = self.map.place;
        for leaf in Leaves::of(key)?.all {
            self.value = self.value.inside((leaf.place.hash, leaf.scalar.exact()));
        }
        if self.is_struct
            && let Some(name) = field_name(key)
        {
            self.value = self.map.list.named(self.value, name.into());
        }
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
        value.serialize(self.map.list.at(self.value))
    }

    fn end(self) -> Result {
        Ok(())
    }
}

/// Returns the key if it looks like the name of a field.
fn field_name(key: &(impl Serialize + ?Sized)) -> Option<String> {
    const MAX_LENGTH: usize = 64;
    let serde_json::Value::String(name) = serde_json::to_value(key).ok()? else {
        return None;
    };
    let is_word = name.starts_with(|it: char| it.is_ascii_alphabetic())
        && name
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || it == '_' || it == '-');
    (is_word && name.len() <= MAX_LENGTH).then_some(name)
}
