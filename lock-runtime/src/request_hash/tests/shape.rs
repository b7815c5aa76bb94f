//! Random values that call every method of a serializer.

use ciborium::tag::Captured;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use serde::{Serialize, Serializer};

/// Serializes as its content, without a variant of its own.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub(super) enum Shape {
    Unit,
    UnitStruct(UnitStruct),
    Small((bool, char, i8, i16, i32, u8, u16, u32)),
    Signed(i64),
    Unsigned(u64),
    WideSigned(i128),
    WideUnsigned(u128),
    Single(f32),
    Double(f64),
    Text(String),
    Bytes(#[serde(serialize_with = "bytes")] Vec<u8>),
    /// Has another form in a human-readable format.
    Address(std::net::Ipv4Addr),
    Optional(Option<Box<Shape>>),
    Newtype(Box<Newtype>),
    Pair(Box<Pair>),
    Sequence(Vec<Shape>),
    UnknownLength(#[serde(serialize_with = "unknown_length")] Vec<Shape>),
    /// Can have the same key twice.
    Map(#[serde(serialize_with = "map")] Vec<(Shape, Shape)>),
    Struct(Box<Fields>),
    Flattened(Box<Flattened>),
    Enum(Box<Variant>),
    Tagged(Box<Captured<Shape>>),
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct UnitStruct;

#[derive(Clone, Debug, Serialize)]
pub(super) struct Newtype(Shape);

#[derive(Clone, Debug, Serialize)]
pub(super) struct Pair(Shape, Shape);

#[derive(Clone, Debug, Serialize)]
pub(super) struct Fields {
    longest: Shape,
    #[serde(skip_serializing_if = "Option::is_none")]
    b: Option<Shape>,
    a: Shape,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Flattened {
    own: Shape,
    #[serde(flatten)]
    fields: Fields,
}

#[derive(Clone, Debug, Serialize)]
pub(super) enum Variant {
    Unit,
    Newtype(Shape),
    Tuple(Shape, Shape),
    Struct { z: Shape, y: Shape },
}

fn bytes<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

fn unknown_length<S: Serializer>(items: &[Shape], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(items.iter().filter(|_| true))
}

fn map<S: Serializer>(entries: &[(Shape, Shape)], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(entries.iter().map(|(key, value)| (key, value)))
}

fn scalar() -> impl Strategy<Value = Shape> {
    // The shifts give numbers of each size.
    prop_oneof![
        3 => Just(Shape::Unit),
        1 => Just(Shape::UnitStruct(UnitStruct)),
        1 => any::<(bool, char, i8, i16, i32, u8, u16, u32)>().prop_map(Shape::Small),
        1 => (any::<i64>(), 0..64).prop_map(|(bits, shift)| Shape::Signed(bits >> shift)),
        1 => (any::<u64>(), 0..64).prop_map(|(bits, shift)| Shape::Unsigned(bits >> shift)),
        1 => (any::<i128>(), 0..128).prop_map(|(bits, shift)| Shape::WideSigned(bits >> shift)),
        1 => (any::<u128>(), 0..128).prop_map(|(bits, shift)| Shape::WideUnsigned(bits >> shift)),
        1 => (prop::num::f32::ANY | prop::num::f32::SIGNALING_NAN).prop_map(Shape::Single),
        1 => (prop::num::f64::ANY | prop::num::f64::SIGNALING_NAN).prop_map(Shape::Double),
        1 => any::<i16>().prop_map(|number| Shape::Double(f64::from(number) / 8.0)),
        1 => ".{0,30}".prop_map(Shape::Text),
        1 => vec(any::<u8>(), 0..30).prop_map(Shape::Bytes),
        1 => any::<u32>().prop_map(|bits| Shape::Address(bits.into())),
    ]
}

pub(super) fn shape() -> impl Strategy<Value = Shape> {
    scalar().prop_recursive(4, 40, 4, |inner| {
        let one = || inner.clone();
        let fields = || {
            (one(), option::of(one()), one()).prop_map(|(longest, b, a)| Fields { longest, b, a })
        };
        let variant = prop_oneof![
            Just(Variant::Unit),
            one().prop_map(Variant::Newtype),
            (one(), one()).prop_map(|(first, second)| Variant::Tuple(first, second)),
            (one(), one()).prop_map(|(z, y)| Variant::Struct { z, y }),
        ];
        let flattened = (one(), fields()).prop_map(|(own, fields)| Flattened { own, fields });
        let tagged = (option::of(any::<u64>()), one()).prop_map(|(tag, it)| Captured(tag, it));
        prop_oneof![
            option::of(one().prop_map(Box::new)).prop_map(Shape::Optional),
            one().prop_map(|it| Shape::Newtype(Newtype(it).into())),
            (one(), one()).prop_map(|(first, second)| Shape::Pair(Pair(first, second).into())),
            vec(one(), 0..5).prop_map(Shape::Sequence),
            vec(one(), 0..5).prop_map(Shape::UnknownLength),
            vec((one(), one()), 0..6).prop_map(Shape::Map),
            fields().prop_map(|it| Shape::Struct(it.into())),
            flattened.prop_map(|it| Shape::Flattened(it.into())),
            variant.prop_map(|it| Shape::Enum(it.into())),
            tagged.prop_map(|it| Shape::Tagged(it.into())),
        ]
    })
}
