//! Only the standard `HashSet` is sorted.

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::hash::{BuildHasherDefault, DefaultHasher};

use super::super::of;
use super::*;

fn of_parameter(value: &impl Serialize) -> Box<[u8]> {
    let mut parameters = Parameters::default();
    parameters.push(value).expect("serializable");
    parameters.hash()
}

#[test]
fn a_hash_set_is_the_same_request_in_any_order() {
    #[derive(Serialize)]
    struct Cart {
        seats: HashSet<i64>,
        labels: Vec<Option<HashSet<&'static str>>>,
    }

    // Each set has its own random order.
    let hashes = |first: i64| {
        let cart = Cart {
            seats: (first..300).collect(),
            labels: vec![Some(["a", "bb", "c", "dddd", "e"].into())],
        };
        let long_form = of(&("id", &cart)).expect("serializable");
        [of_parameter(&cart.seats), of_parameter(&cart), long_form]
    };
    for _ in 0..20 {
        assert_eq!(hashes(-5), hashes(-5));
    }
    assert!(hashes(-5).iter().zip(hashes(-4)).all(|(a, b)| *a != b));
}

#[test]
fn other_collections_keep_the_hashes_that_0_3_0_has_stored() {
    fn assert_hash(request: &impl Serialize, expected: &str) {
        assert_eq!(*of(request).expect("serializable"), *expected.as_bytes());
    }

    let descending = "771e8b9d85f991da77f5b6e8108f006ab1d39fc7063379bcc55f256281af1aa3";
    assert_hash(&vec![3, 1, -1], descending);
    assert_hash(&VecDeque::from([3, 1, -1]), descending);
    assert_hash(
        &BTreeSet::from([3, 1, -1]),
        "168ad6242d5a07c6708b4d12a04e3c97f569e2fd40349001d892e7b727e867a7",
    );
    assert_hash(
        &BTreeSet::from(["b", "aa"]),
        "5cd09f1bd2d5ad15dba0de6b5adc662a648e55a7ccb380b7a2795314f4d95572",
    );
    assert_hash(
        &HashSet::from([3]),
        "9ab801dcef11b73fbe8e3f6a5724152b3079cd8cabb4446e060d5ca55bd30865",
    );

    let stable: HashSet<u8, BuildHasherDefault<DefaultHasher>> = (0..20).collect();
    assert!(!stable.iter().is_sorted());
    assert_eq!(of(&stable), Ok(reference(&stable)));
}
