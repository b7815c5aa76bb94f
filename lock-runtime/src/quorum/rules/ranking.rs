//! Ranks the nodes to break the tie after a split vote. All clients with the same node names compute the same ranking.
//! It varies by key, which spreads the load across the nodes.
//!
//! This is rendezvous hashing (Thaler and Ravishankar, 1998): each node gets a score for the key, and the highest is
//! first.

use std::cmp::Reverse;

use crate::util::hash::stable_hash;

/// Returns the node indices, highest rank first.
pub(crate) fn ranks<'a>(key: &str, nodes: impl Iterator<Item = &'a str>) -> Vec<usize> {
    let mut scored: Vec<_> = nodes
        .enumerate()
        .map(|(index, name)| (Reverse(stable_hash(key, name)), index))
        .collect();
    scored.sort_unstable();
    scored.into_iter().map(|(_, index)| index).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [&str; 5] = ["a:6379", "b:6379", "c:6379", "d:6379", "e:6379"];

    #[test]
    fn the_order_of_the_list_does_not_matter() {
        let turned = ["d:6379", "a:6379", "e:6379", "c:6379", "b:6379"];
        for key in ["order:1", "order:2", "cron:nightly", ""] {
            let one: Vec<_> = ranks(key, NODES.into_iter())
                .into_iter()
                .map(|i| NODES[i])
                .collect();
            let other: Vec<_> = ranks(key, turned.into_iter())
                .into_iter()
                .map(|i| turned[i])
                .collect();
            assert_eq!(one, other, "{key}");
        }
    }

    #[test]
    fn keys_are_spread_over_the_nodes() {
        let mut first = [0_u32; 5];
        for key in 0..5_000 {
            first[ranks(&format!("order:{key}"), NODES.into_iter())[0]] += 1;
        }
        for count in first {
            assert!((800..1_200).contains(&count), "{first:?}");
        }
    }

    #[test]
    fn the_order_is_the_same_in_all_versions() {
        assert_eq!(ranks("order:1", NODES.into_iter()), ORDER_OF_ORDER_1);
    }

    const ORDER_OF_ORDER_1: [usize; 5] = [0, 4, 1, 2, 3];
}
