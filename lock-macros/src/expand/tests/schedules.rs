//! Several attributes on one function, of which at most one may have `cron`.

use super::*;

const CRON: &str = r#"key = "job", cron = "@daily", max_hold = "1h""#;
const LOCK: &str = r#"key = "lock", on_busy = skip"#;

/// Stands for a macro such as `#[tracing::instrument]`, which moves the body into an inner block.
const WRAPPER: &str = "wrapper";

/// Expands the attributes from top to bottom, as the compiler does.
fn is_rejected(attributes: &[&str], item: &str) -> bool {
    let mut item = tokens(item);
    for &arguments in attributes {
        item = if arguments == WRAPPER {
            let function: syn::ItemFn = syn::parse2(item).expect("it is a function");
            let (signature, body) = (function.sig, function.block);
            quote!(#signature { instrument(async move #body).await })
        } else {
            attribute(&tokens(arguments), &item)
        };
    }

    let text = item.to_string();
    let advises_two_jobs = text.contains("write two jobs");
    assert_eq!(text.contains("compile_error"), advises_two_jobs, "{text}");
    advises_two_jobs
}

#[test]
fn a_second_cron_is_rejected_wherever_it_is() {
    for attributes in [
        &[CRON, CRON][..],
        &[LOCK, CRON, CRON],
        &[CRON, LOCK, CRON],
        &[CRON, WRAPPER, CRON],
        &[CRON, WRAPPER, LOCK, WRAPPER, CRON],
    ] {
        assert!(is_rejected(attributes, "async fn f() {}"), "{attributes:?}");
    }

    let boxed = "fn f() -> Pin<Box<dyn Future<Output = ()>>> { Box::pin(async move {}) }";
    assert!(is_rejected(&[CRON, CRON], boxed));
}

#[test]
fn other_uses_of_the_word_are_accepted() {
    let lock = "key = cron.key, ttl = settings.cron(), on_busy = skip, crate = cron::locks";
    for item in [
        "async fn f(cron: Settings) { let cron = cron.cron; }",
        r#"async fn f() { let request = locks.lock("inner").cron("@daily"); }"#,
        r#"async fn f() { #[distributed_lock(key = "inner", cron = "@daily")] async fn inner() {} }"#,
    ] {
        for attributes in [
            &[CRON][..],
            &[CRON, lock],
            &[lock, CRON],
            &[lock, WRAPPER, CRON],
        ] {
            assert!(!is_rejected(attributes, item), "{attributes:?} {item}");
        }
    }
}
