//! Compares the hashes with those in stored results, which this reference computes from a tree of `ciborium` values.

mod sets;
mod shape;
mod without_nones;

use ciborium::Value;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde::Serialize;
use sha2::{Digest, Sha256};

use super::Parameters;
use shape::shape;
use without_nones::WithoutNones;

fn reference(request: &impl Serialize) -> Box<[u8]> {
    let mut request = Value::serialized(request).expect("serializable");
    sort_maps(&mut request);
    let hash = hex::encode(Sha256::digest(encoded(&request)));
    hash.into_bytes().into()
}

fn sort_maps(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(sort_maps),
        Value::Tag(_, inner) => sort_maps(inner),
        Value::Map(entries) => {
            for (key, value) in &mut *entries {
                sort_maps(key);
                sort_maps(value);
            }
            entries.sort_by_cached_key(|(key, _)| encoded(key));
        }
        _ => {}
    }
}

fn encoded(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    ciborium::into_writer(value, &mut bytes).expect("encodable");
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 2000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_request_keeps_its_hash(request in shape()) {
        prop_assert_eq!(super::of(&request), Ok(reference(&request)));
    }

    #[test]
    fn parameters_keep_their_hash(values in vec(shape(), 0..5)) {
        let mut parameters = Parameters::default();
        let mut trees = Vec::new();
        for value in &values {
            parameters.push(value).expect("serializable");
            trees.push(Value::serialized(&WithoutNones(value)).expect("serializable"));
        }
        while trees.last().is_some_and(Value::is_null) {
            trees.pop();
        }
        prop_assert_eq!(parameters.hash(), reference(&trees));
    }
}

#[test]
fn a_collection_keeps_its_hash_with_each_size_of_head() {
    for length in [23, 24, 255, 256, 65_535, 65_536] {
        let map: std::collections::HashMap<_, _> = (0..length).zip(0_u32..).collect();
        let request = (vec![200_u8; length], map);
        assert_eq!(super::of(&request), Ok(reference(&request)), "{length}");
    }
}
