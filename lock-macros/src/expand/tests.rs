#![allow(clippy::expect_used)]

use std::fs;
use std::path::Path;

use super::*;

mod positions;
#[cfg(feature = "cron")]
mod schedules;

/// Compares the generated code with the snapshot `tests/expansions/<name>.rs`. Set `EXPANSIONS=overwrite` to update the
/// snapshot.
fn expands_to(name: &str, arguments: &TokenStream, item: &TokenStream) {
    let expanded = attribute(arguments, item);
    // `prettyplease` formats only whole files, and a method with `self` needs an `impl`.
    let file = syn::parse2(quote!(impl Service { #expanded }))
        .expect("the generated code is not a method");
    let expanded = prettyplease::unparse(&file);
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/expansions")
        .join(name)
        .with_extension("rs");
    if std::env::var_os("EXPANSIONS").is_some_and(|value| value == "overwrite") {
        fs::write(&path, &expanded).expect("cannot write the expansion");
    }
    let expected = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        expanded == expected,
        "{} differs from the generated code:\n{expanded}",
        path.display()
    );
}

fn tokens(text: &str) -> TokenStream {
    text.parse().expect("the text is not valid tokens")
}

#[test]
fn a_method_with_a_template() {
    expands_to(
        "method",
        &quote!(key = "order:{order.id}", ttl = "8s"),
        &quote! {
            /// Pays.
            #[must_use]
            pub async fn pay(
                &self,
                order: Order,
                mut tries: u32,
                unused: u8,
                _: Permit
            ) -> Result<u64, Failure> {
                #![allow(clippy::unused_async)]
                tries += 1;
                Ok(order.total)
            }
        },
    );
}

#[cfg(feature = "remember")]
#[test]
fn a_payment_with_once_per() {
    expands_to(
        "once_per",
        &quote! {
            key = "account:{customer}",
            once_per = "debit:{customer}:{id}",
            ignore = [now],
            database = db,
            transaction = tx
        },
        &quote! {
            async fn debit(db: Pool, customer: i64, id: Key, now: Time) -> Result<(), Failure> {
                tx.debit(customer, now).await
            }
        },
    );
}

#[test]
fn most_arguments() {
    expands_to(
        "arguments",
        &quote! {
            keys = ["account:{from}", ACCOUNT],
            ttl = self.ttl,
            wait = forever,
            hold_at_least = "1m30s",
            manager = self.locks,
            name = "transfer",
            on_busy = |busy| Err(busy.into()),
            crate = app::locks,
        },
        &quote! {
            async fn transfer(self: Arc<Self>, from: u64) -> Result<impl Reply, Failure> {
                self.run(from).await
            }
        },
    );
}

#[test]
fn a_function_without_a_return_value() {
    expands_to(
        "unit",
        &quote!(key = "report", ttl = "1h", on_busy = skip),
        &quote! {
            async fn report() { write().await }
        },
    );
}

#[test]
fn a_job_with_a_period() {
    expands_to(
        "job",
        &quote!(key = "report", ttl = "30s", every = "5m", max_hold = "1m"),
        &quote! {
            async fn report() -> Result<(), Failure> { write().await }
        },
    );
}

#[test]
fn a_boxed_future() {
    expands_to(
        "boxed",
        &quote!(
            key = "{self.region}",
            ttl = "8s",
            wait = "500ms",
            on_busy = Ok(0)
        ),
        &quote! {
            fn count<'a>(
                &'a self,
                n: u64
            ) -> Pin<Box<dyn Future<Output = Result<u64, Failure>> + Send + 'a>> {
                let n = n + 1;
                Box::pin(async move { self.count(n).await })
            }
        },
    );
}

#[test]
fn a_closure_for_errors() {
    expands_to(
        "on_error",
        &quote!(
            key = "k",
            ttl = "8s",
            on_busy = skip,
            on_error = |error| Err(status(error))
        ),
        &quote! {
            async fn tick() -> Result<(), Status> { write().await }
        },
    );
}

#[test]
fn arguments_about_the_lease() {
    expands_to(
        "hold",
        &quote! {
            key = id,
            ttl = "8s",
            on_lost = continue,
            extend = self.extends(),
            max_hold = "1h",
            lease = held,
            fenced = true
        },
        &quote! {
            async fn write(&self, id: u64) -> Result<u64, Failure> {
                self.store(id, held.fence()).await
            }
        },
    );
}

#[test]
fn a_lease_must_not_hide_a_parameter() {
    let parameters = [
        "lease: u8",
        "mut lease: u8",
        "(_, lease): (u8, u8)",
        "Order { id: lease, .. }: Order",
    ];
    for parameter in parameters {
        let item = format!("async fn f({parameter}) -> u8 {{ 8 }}");
        let arguments = tokens("key = K, ttl = TTL, lease = lease");
        let expanded = attribute(&arguments, &tokens(&item)).to_string();
        assert!(
            expanded.contains("`lease` is already the name of a parameter"),
            "{expanded}"
        );
    }
    let arguments = tokens("key = K, ttl = TTL, lease = lease");
    let item = tokens("async fn f(other: lease::Kind) -> u8 { let lease = lease; 8 }");
    let expanded = attribute(&arguments, &item).to_string();
    assert!(!expanded.contains("compile_error"), "{expanded}");
}

/// `once_per` stops a body that borrows if its caller is dropped. That must not override a request to finish.
#[test]
fn a_method_that_borrows_cannot_finish_on_cancel() {
    let arguments = tokens("key = K, ttl = TTL, on_cancel = finish");
    let item = tokens("async fn f(&self) -> Result<(), E> { self.work().await }");
    let expanded = attribute(&arguments, &item).to_string();
    assert!(expanded.contains("compile_error"), "{expanded}");
    assert!(expanded.contains("it cannot borrow `self`"), "{expanded}");
}

#[test]
fn after_an_error_the_body_remains() {
    let arguments = tokens("ttl = 8");
    let item = tokens("async fn f(id: u64) -> Result<(), E> { half. ; written }");
    let expanded = attribute(&arguments, &item).to_string();
    assert!(expanded.contains("compile_error"), "{expanded}");
    assert!(expanded.contains("{ half . ; written }"), "{expanded}");
    assert!(expanded.contains("let _ = & id ;"), "{expanded}");
}

#[test]
fn after_an_error_other_items_do_not_change() {
    let items = [
        "fn f() -> u8 { 8 }",
        "struct S { f: u8 }",
        "impl S { async fn f() {} }",
        "async fn f();",
    ];
    for item in items {
        let expanded = attribute(&tokens("ttl = 8"), &tokens(item)).to_string();
        assert!(expanded.contains("compile_error"), "{item}");
        assert!(expanded.ends_with(&tokens(item).to_string()), "{item}");
    }
}

#[cfg(feature = "remember")]
#[test]
fn an_idempotency_key_generates_the_same_call_as_the_first_key() {
    let call = |keys: &str| {
        let arguments =
            format!("{keys}, remember = T, request = id, database = db, transaction = tx");
        let item = tokens("async fn f(id: u8) -> Result<(), E> { tx.work() }");
        let expanded = attribute(&tokens(&arguments), &item).to_string();
        let (_hints, call) = expanded.split_once("let __lock_keys").expect(keys);
        call.to_owned()
    };
    for (named, positional) in [
        (r#"idempotency_key = "p:{id}""#, r#"key = "p:{id}""#),
        (
            r#"idempotency_key = "p:{id}", key = A"#,
            r#"keys = ["p:{id}", A]"#,
        ),
        (
            r#"key = "p:{id.a}", idempotency_key = "p:{id.b}""#,
            r#"keys = ["p:{id.b}", "p:{id.a}"]"#,
        ),
        (
            r#"keys = [A, B], idempotency_key = "p:{id}""#,
            r#"keys = ["p:{id}", A, B]"#,
        ),
    ] {
        assert_eq!(call(named), call(positional));
    }
}
