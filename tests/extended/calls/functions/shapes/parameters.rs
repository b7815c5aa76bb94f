//! All ways to write a parameter.

use std::time::Duration;

use lock_runtime::distributed_lock;

use crate::calls::functions::shapes::{Outcome, assert_holds, locks};

/// Like the extractors of web frameworks.
struct Extracted<T>(T);

struct Order {
    id: u64,
    tags: Vec<String>,
}

fn order(id: u64) -> Order {
    Order {
        id,
        tags: vec!["a".to_owned()],
    }
}

#[distributed_lock(key = "{n}", ttl = "8s", manager = locks())]
async fn mutable(mut n: u32, mut names: Vec<String>) -> Outcome<(u32, Vec<String>)> {
    assert_holds("1");
    n += 1;
    names.push(n.to_string());
    Ok((n, names))
}

#[tokio::test]
async fn mut_parameters() -> Outcome<()> {
    assert_eq!(mutable(1, Vec::new()).await?, (2, vec!["2".to_owned()]));
    Ok(())
}

#[distributed_lock(key = "order", ttl = "8s", manager = locks())]
async fn unnamed(_: Order, id: u64, _: Order) -> Outcome<u64> {
    assert_holds("order");
    Ok(id)
}

#[distributed_lock(key = "order", ttl = "8s", manager = locks())]
async fn with_underscore_names(_order: Order, _id: u64) -> Outcome<()> {
    assert_holds("order");
    Ok(())
}

#[tokio::test]
async fn unused_parameters() -> Outcome<()> {
    assert_eq!(unnamed(order(1), 2, order(3)).await?, 2);
    with_underscore_names(order(1), 2).await
}

#[distributed_lock(key = "{a}{b}:{order_id}:{first}{last}", ttl = "8s", manager = locks())]
async fn patterns(
    (a, (mut b, _)): (u64, (u64, u64)),
    Order { id: order_id, .. }: Order,
    [first, .., last]: [u64; 3],
) -> Outcome<u64> {
    assert_holds("12:4:57");
    b += 10;
    Ok(a + b + order_id + first + last)
}

#[tokio::test]
async fn tuple_struct_and_array_patterns() -> Outcome<()> {
    let sum = patterns((1, (2, 3)), order(4), [5, 6, 7]).await?;
    assert_eq!(sum, 1 + 12 + 4 + 5 + 7);
    Ok(())
}

#[distributed_lock(key = "{id}:{a}:{b}", ttl = "8s", manager = locks())]
async fn extracted(
    Extracted(id): Extracted<u64>,
    Extracted((a, b)): Extracted<(String, u64)>,
    Extracted(mut body): Extracted<Vec<u64>>,
) -> Outcome<(String, Vec<u64>)> {
    assert_holds("1:a:2");
    body.push(id + b);
    Ok((a, body))
}

#[tokio::test]
async fn extractors() -> Outcome<()> {
    let pair = Extracted(("a".to_owned(), 2));
    let (a, body) = extracted(Extracted(1), pair, Extracted(vec![0])).await?;
    assert_eq!((&*a, &*body), ("a", &[0, 3][..]));
    Ok(())
}

#[distributed_lock(key = "{text}:{a}", ttl = "8s", manager = locks())]
async fn references(ref text: String, (ref mut a, b): (u64, u64)) -> Outcome<u64> {
    assert_holds("abc:1");
    *a += b;
    Ok(*a + text.len() as u64)
}

#[tokio::test]
async fn ref_and_ref_mut() -> Outcome<()> {
    assert_eq!(references("abc".to_owned(), (1, 2)).await?, 6);
    Ok(())
}

#[distributed_lock(key = "{small}:{whole.0}:{part}", ttl = "8s", manager = locks())]
async fn with_at_patterns(small @ 0..=u8::MAX: u8, whole @ Copied(part): Copied) -> Outcome<u8> {
    assert_holds("1:2:2");
    Ok(small + whole.0 + part)
}

#[derive(Clone, Copy)]
struct Copied(u8);

#[tokio::test]
async fn at_patterns() -> Outcome<()> {
    assert_eq!(with_at_patterns(1, Copied(2)).await?, 5);
    Ok(())
}

#[derive(Clone, Copy)]
struct Unit;

const LIMIT: u8 = 8;

/// These patterns look like variables, but are constants. The generated code must not create variables for them.
#[distributed_lock(key = "{LIMIT}", ttl = "8s", manager = locks())]
async fn constants(Unit: Unit, (LIMIT | _): u8, n: u8) -> Outcome<u8> {
    assert_holds("8");
    Ok(LIMIT + n)
}

#[tokio::test]
async fn constants_as_patterns() -> Outcome<()> {
    assert_eq!(constants(Unit, 0, 1).await?, 9);
    Ok(())
}

#[distributed_lock(key = name.as_ref(), ttl = "8s", manager = locks())]
async fn with_impl_trait(
    name: impl AsRef<str>,
    mut each: impl FnMut(&str) -> usize,
) -> Outcome<usize> {
    assert_holds("abc");
    Ok(each(name.as_ref()) + each("d"))
}

#[tokio::test]
async fn impl_trait() -> Outcome<()> {
    let mut calls = 0;
    let sum = with_impl_trait("abc", |text| {
        calls += 1;
        text.len()
    })
    .await?;
    assert_eq!((sum, calls), (4, 2));
    Ok(())
}

#[distributed_lock(key = "{name}", ttl = "8s", manager = locks())]
async fn with_trait_objects(
    name: &dyn std::fmt::Display,
    out: &mut dyn std::fmt::Write,
    boxed: Box<dyn Fn(&str) -> String>,
) -> Outcome<()> {
    assert_holds("abc");
    tokio::task::yield_now().await;
    let written = out.write_str(&boxed(&name.to_string()));
    assert!(written.is_ok());
    Ok(())
}

#[tokio::test]
async fn trait_objects() -> Outcome<()> {
    let mut out = String::new();
    with_trait_objects(&"abc", &mut out, Box::new(str::to_uppercase)).await?;
    assert_eq!(out, "ABC");
    Ok(())
}

struct Field {
    #[cfg(any())]
    missing: Missing,
    present: u8,
}

#[distributed_lock(key = "{present}", ttl = "8s", manager = locks())]
async fn configured<#[cfg(any())] M, #[cfg(not(any()))] T: std::fmt::Display>(
    #[cfg(any())] missing: Missing<M>,
    #[cfg(any())] _: Missing<M>,
    #[cfg(not(any()))] present: u8,
    #[cfg_attr(any(), cfg(any()))] text: T,
    #[cfg(any())] (a, b): Missing<M>,
    Field {
        #[cfg(any())]
        missing,
        #[cfg(not(any()))]
            present: field,
    }: Field,
) -> Outcome<String> {
    assert_holds("5");
    assert_eq!(field, 8);
    Ok(format!("{present}{text}"))
}

#[tokio::test]
async fn cfg_on_parameters_and_generics() -> Outcome<()> {
    assert_eq!(configured(5, "a", Field { present: 8 }).await?, "5a");
    Ok(())
}

#[distributed_lock(key = "order", ttl = "8s", manager = locks())]
async fn with_lint_attributes(
    #[allow(unused)] one: u8,
    #[allow(unused_variables)] two: u8,
    #[allow(unused_mut)] mut three: u8,
    #[expect(unused_mut, reason = "on purpose")] mut four: u8,
    #[allow(unused_variables)] (five, six): (u8, u8),
) -> Outcome<u8> {
    assert_holds("order");
    Ok(three + four + six)
}

#[tokio::test]
async fn lint_attributes_on_parameters() -> Outcome<()> {
    assert_eq!(with_lint_attributes(1, 2, 3, 4, (5, 6)).await?, 13);
    Ok(())
}

#[distributed_lock(key = key, ttl = ttl, wait = ttl, hold_at_least = Duration::ZERO, manager = locks())]
async fn used_by_the_attribute_only(key: String, ttl: Duration) -> Outcome<()> {
    assert_holds("key");
    Ok(())
}

#[tokio::test]
async fn parameters_that_only_the_attribute_uses() -> Outcome<()> {
    used_by_the_attribute_only("key".to_owned(), Duration::from_secs(8)).await
}

#[distributed_lock(
    keys = ["{order.id:05}:{order.tags[0]:?}", order.id, "plain"],
    ttl = "8s",
    manager = locks()
)]
async fn moved_by_the_body(mut order: Order) -> Outcome<Vec<String>> {
    assert_holds("00003:\"a\"");
    order.id += 1;
    let Order { mut tags, id } = order;
    tags.push(id.to_string());
    Ok(tags)
}

#[tokio::test]
async fn the_body_can_change_and_move_parameters_of_the_key() -> Outcome<()> {
    assert_eq!(moved_by_the_body(order(3)).await?, ["a", "4"]);
    Ok(())
}

#[distributed_lock(key = "{r#type}:{type}:{r#match.0}", ttl = "8s", manager = locks())]
async fn r#fn(r#type: u8, r#match: (u8,), mut r#loop: u8) -> Outcome<u8> {
    assert_holds("1:1:2");
    r#loop += r#type;
    Ok(r#loop + r#match.0)
}

#[tokio::test]
async fn raw_identifiers() -> Outcome<()> {
    assert_eq!(r#fn(1, (2,), 3).await?, 6);
    Ok(())
}

#[distributed_lock(key = "{id}:{r#count}", ttl = "8s", manager = locks())]
async fn with_mixed_spellings(r#id: u8, mut count: u8) -> Outcome<u8> {
    assert_holds("1:2");
    r#count += id;
    Ok(count)
}

#[tokio::test]
async fn a_raw_and_a_normal_spelling_of_one_name() -> Outcome<()> {
    assert_eq!(with_mixed_spellings(1, 2).await?, 3);
    Ok(())
}
