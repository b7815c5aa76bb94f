//! Tests the spans of generated tokens, which editors use to resolve names in the attribute.

use proc_macro2::{TokenStream, TokenTree};

use super::attribute;

const ITEM: &str =
    "async fn pay(&self, order: Order, id: u64) -> Result<u64, Failure> { held.fence(); Ok(id) }";

fn tokens(text: &str) -> TokenStream {
    text.parse().expect("the text is not valid tokens")
}

/// Returns the source text of each generated token that is equal to `word`.
fn sources(arguments: &str, word: &str) -> Vec<String> {
    fn collect(tokens: TokenStream, word: &str, found: &mut Vec<String>) {
        for tree in tokens {
            match tree {
                TokenTree::Group(group) => collect(group.stream(), word, found),
                tree if tree.to_string() == word => {
                    found.push(tree.span().source_text().unwrap_or_default());
                }
                _ => {}
            }
        }
    }
    let mut found = Vec::new();
    let expanded = attribute(&tokens(arguments), &tokens(ITEM));
    collect(expanded, word, &mut found);
    found
}

#[test]
fn names_in_the_attribute_keep_their_position() {
    let arguments = r#"key = "k", ttl = TTL, wait = WAIT, manager = self.locks, lease = held, fenced = true, on_busy = Err(BUSY)"#;
    for (word, count) in [
        ("TTL", 1),
        ("WAIT", 1),
        ("locks", 1),
        ("BUSY", 1),
        ("held", 4),
    ] {
        assert_eq!(sources(arguments, word), vec![word; count], "{word}");
    }
}

#[test]
fn a_template_with_plain_names_keeps_its_literal() {
    for literal in [r#""order:{id}""#, r#"r"{id:05}:{id}""#, r#""\t{id}""#] {
        let arguments = format!("key = {literal}, ttl = TTL");
        assert_eq!(sources(&arguments, literal), [literal]);
    }
}

#[test]
fn after_an_error_the_function_keeps_its_tokens() {
    let arguments = "key = , ttl = TTL, lease = held";
    for word in ["pay", "Failure", "held", "Ok"] {
        let found = sources(arguments, word);
        assert!(!found.is_empty(), "{word}");
        assert!(
            found.iter().all(|source| source == word),
            "{word}: {found:?}"
        );
    }
}

#[test]
fn the_name_of_an_argument_keeps_its_position_even_while_it_is_typed() {
    for (arguments, name) in [("key = K, max_hold = T", "key"), ("key = K, max", "max")] {
        assert_eq!(sources(arguments, name), [name]);
    }
    assert_eq!(sources("key = f::<A, B>()", "B").len(), 1);
}
