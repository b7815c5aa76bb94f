//! Functions from `macro_rules!` macros. Their fragments reach the attribute in invisible groups of tokens.

use std::fmt::Display;
use std::time::Duration;

use lock_runtime::distributed_lock;

use crate::calls::functions::shapes::{Outcome, assert_holds, locks};

macro_rules! guarded {
    ($(#[$attr:meta])* $vis:vis $name:ident($param:pat_param, $ty:ty), $key:literal, $ttl:expr, $ret:ty, $body:block) => {
        $(#[$attr])*
        #[distributed_lock(key = $key, ttl = $ttl, manager = locks())]
        $vis async fn $name($param: $ty) -> $ret $body
    };
}

guarded!(
    /// Documented.
    pub(super) with_fragments(id, u8), "made:{id}", "8s", Outcome<u8>,
    {
        assert_holds("made:8");
        Ok(id)
    }
);

guarded!(
    with_impl_trait((id, _), (u8, u8)),
    "made:{id}",
    Duration::from_secs(8),
    Outcome<impl Display>,
    {
        assert_holds("made:8");
        Ok(id)
    }
);

#[tokio::test]
async fn functions_from_all_kinds_of_fragments() -> Outcome<()> {
    assert_eq!(with_fragments(8).await?, 8);
    assert_eq!(with_impl_trait((8, 9)).await?.to_string(), "8");
    Ok(())
}

macro_rules! guard_items {
    ($($item:item)*) => {
        $(
            #[distributed_lock(key = "whole", ttl = "8s", manager = locks())]
            $item
        )*
    };
}

guard_items! {
    async fn first(n: u8) -> Outcome<u8> {
        assert_holds("whole");
        Ok(n)
    }

    async fn second(_: u8, mut n: u8) -> Outcome<u8> {
        assert_holds("whole");
        n += 1;
        Ok(n)
    }
}

#[tokio::test]
async fn functions_from_item_fragments() -> Outcome<()> {
    assert_eq!(first(1).await? + second(0, 1).await?, 3);
    Ok(())
}

macro_rules! with_key {
    ($name:ident, $key:expr, $expected:literal) => {
        #[distributed_lock(key = $key, ttl = "8s", manager = locks())]
        async fn $name(n: u8) -> Outcome<u8> {
            assert_holds($expected);
            Ok(n)
        }
    };
}

with_key!(by_expression, format!("{}", 7 + 1), "8");
with_key!(by_number, 8, "8");
with_key!(by_macro, concat!("a", "b"), "ab");

#[tokio::test]
async fn keys_from_fragments() -> Outcome<()> {
    assert_eq!(by_expression(1).await?, 1);
    assert_eq!(by_number(1).await?, 1);
    assert_eq!(by_macro(1).await?, 1);
    Ok(())
}

/// The `n` of the macro and the `n` of its caller are two variables.
macro_rules! with_hygienic_names {
    ($name:ident, $param:ident) => {
        #[distributed_lock(key = format!("{}:{}", n, $param), ttl = "8s", manager = locks())]
        async fn $name(n: u8, $param: u8) -> Outcome<(u8, u8)> {
            assert_holds("1:2");
            Ok((n, $param))
        }
    };
}

with_hygienic_names!(hygienic, n);

#[tokio::test]
async fn two_parameters_with_the_same_spelling() -> Outcome<()> {
    assert_eq!(hygienic(1, 2).await?, (1, 2));
    Ok(())
}

/// An expression like `1 + 2` must stay one operand in `$sum * 2`: in the attribute, in the signature and in the body.
macro_rules! with_operands {
    ($($attr:meta)?; $name:ident, $boxed:ident, $sum:expr, $condition:expr, $time:expr) => {
        #[distributed_lock(
            key = $sum * 2,
            ttl = $time * 2,
            fenced = !$condition,
            manager = locks(),
            lease = lease,
            on_busy = Ok($sum * 2)
        )]
        async fn $name(values: [u8; $sum * 2]) -> Outcome<usize> {
            $(#![$attr])?
            let twice = $sum * 2;
            assert_eq!(lease.key(), "6");
            assert!(lease.remaining() > Duration::from_secs(10));
            assert!(lease.fence().is_some());
            assert_eq!(twice, values.len());
            Ok(twice)
        }

        #[distributed_lock(key = $sum * 2, ttl = "8s", manager = locks())]
        fn $boxed() -> impl Future<Output = Outcome<usize>> {
            let before = $sum * 2;
            async move {
                assert_holds("6");
                let twice = $sum * 2;
                assert_eq!(before, twice);
                Ok(twice)
            }
        }
    };
}

const ON: bool = true;
const OFF: bool = false;
const THREE_SECONDS: Duration = Duration::from_secs(3);

with_operands!(; operands, boxed_operands, 1 + 2, ON && OFF, THREE_SECONDS + THREE_SECONDS);
with_operands!(allow(unused_parens); allowed_operands, more_boxed_operands, 1 + 2, ON && OFF, THREE_SECONDS + THREE_SECONDS);

#[tokio::test]
async fn expressions_stay_one_operand() -> Outcome<()> {
    assert_eq!(operands([0; 6]).await?, 6);
    assert_eq!(allowed_operands([0; 6]).await?, 6);
    assert_eq!(boxed_operands().await?, 6);
    assert_eq!(more_boxed_operands().await?, 6);
    Ok(())
}
