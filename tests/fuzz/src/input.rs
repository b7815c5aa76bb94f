//! Random arguments and items: some are correct, and some have mistakes.

use std::panic::catch_unwind;

use proc_macro2::{Group, Literal, Span, TokenStream, TokenTree};

use crate::args::{ARGUMENTS, Args};
use crate::random::Random;
use crate::template;

const UNKNOWN_NAMES: &[&str] = &["tll", "r#type", "self"];

#[rustfmt::skip]
const VALUES: &[&str] = &[
    "\"order:{id}\"", "\"{order.id():05}\"", "\"8s\"", "\"1m30s\"", "\"0s\"", "\"\"", "8", "1.5", "-1", "true", "false",
    "forever", "skip", "error", "cancel", "continue", "continue 'a", "lease", "self.locks", "app::locks", "K",
    "[\"a\", b]", "[]", "[\"{}\"; 2]", "|busy| Err(busy)", "move |_| ()", "async { }", "format!(\"{id}\")",
    "if a { b } else { c }", "b\"x\"", "'c'", "c\"x\"", "&id", "*id", "_", "..", "return", "a = b", "x?", "<T as U>::V",
    "a.await", "{ }", "unsafe { f() }", "a as u8", "(a, b)", "S { a, ..b }", "r#\"{a}\"#", "loop { break }", "!",
];

#[rustfmt::skip]
const PATTERNS: &[&str] = &[
    "&self", "&mut self", "self", "mut self", "self: Arc<Self>", "self: Pin<&mut Self>", "id: u64", "mut n: u8", "_: T",
    "_x: T", "(a, mut b): (A, B)", "Path(id): Path<u64>", "Order { id, ref tags, .. }: Order", "[first, ..]: [u8; 3]",
    "whole @ B(..): B", "#[cfg(x)] a: impl T", "ref x: X", "&(a, b): &(A, B)", "A(a) | B(a): C", "r#type: u8",
    "f: impl FnOnce(&str) -> T", "x: &'a dyn T", "#[expect(unused)] e: u8", "_: impl T", "...", "m!(a): T",
];

#[rustfmt::skip]
const RETURNS: &[&str] = &[
    "", "-> Result<u64, E>", "-> ()", "-> !", "-> impl T", "-> Result<impl T, E>", "-> Option<T>", "-> u8",
    "-> impl Future<Output = T> + Send + 'a", "-> Pin<Box<dyn Future<Output = Result<T, E>> + Send + 'a>>",
    "-> BoxFuture<'a, T>", "-> (A, impl B)", "-> [impl T; 2]", "-> fn() -> T", "-> *const impl T", "-> m!()", "-> <A as B>::C",
    "-> _", "-> dyn T", "-> &mut impl T", "->",
];

#[rustfmt::skip]
const BODIES: &[&str] = &[
    "{ }", "{ Ok(id) }", "{ #![allow(unused)] //! docs\n id.await? }", "{ Box::pin(async move { id }) }",
    "{ let a = 1; async { a } }", "{ Box::pin(async move { let id = id; id }) }", "{ self. }", "{ let x = self.; }",
    "{ return \"{id}\" }", "{ async {} }", "{ Box::pin() }", "{ Box::pin(x) }", "{ pin(async || {}) }", "{ 'a: loop {} }",
    "{ macro_rules! m { () => {} } m!{} }", "{ fn g() {} ; }", "{ (Box::pin(async move {})) }", ";", "{ $x }", "{ #! }",
];

#[rustfmt::skip]
const ITEMS: &[&str] = &[
    "struct S;", "impl S { async fn f() {} }", "trait T { }", "mod m { }", "const K: u8 = 8;", "static S: u8 = 8;", "use a::b;",
    "type A = B;", "union U { a: u8 }", "extern \"C\" { }", "macro_rules! m { }", "unsafe impl A for B {}", "enum E { A }", "",
    "let x = async { };", "8", "async", "fn", "async fn", "async fn f", "async fn f(", "pub(in a::b)", "#[x]", "auto trait A {}",
];

/// Returns the text of an argument list. Half of them are correct.
pub(crate) fn arguments(random: &mut Random) -> String {
    if random.one_in(2) {
        return accepted_arguments(random);
    }
    let mut arguments = Vec::new();
    if random.one_in(2) {
        arguments.push(format!("key = {}", template::valid(random).literal));
        arguments.push("ttl = TTL".to_owned());
    }
    for _ in 0..random.below(5) {
        arguments.push(argument(random));
    }
    arguments.join(random.pick(&[", ", ", ", ", ", " ", ",, "]))
}

/// Adds random arguments to a key, and keeps those that the attribute accepts. They are tried in pairs too, because
/// some require each other.
fn accepted_arguments(random: &mut Random) -> String {
    let mut accepted = random
        .pick(&["key = \"a:{a.b}\"", "keys = [\"a:{id}\", \"b\"]"])
        .to_owned();
    for _ in 0..random.below(16) {
        let added: Vec<_> = (0..=random.below(2)).map(|_| argument(random)).collect();
        let candidate = format!("{accepted}, {}", added.join(", "));
        match catch_unwind(|| is_accepted(&candidate)) {
            Ok(true) => accepted = candidate,
            Ok(false) => {}
            // The case then panics too, and reports its input.
            Err(_) => return candidate,
        }
    }
    accepted
}

fn is_accepted(arguments: &str) -> bool {
    let tokens = arguments.parse();
    tokens.is_ok_and(|tokens| Args::parse(tokens, Span::call_site()).is_ok())
}

/// Returns an entry of the attribute's own table, with its example or a random value.
fn argument(random: &mut Random) -> String {
    let known = &ARGUMENTS[random.below(ARGUMENTS.len())];
    let name = if random.one_in(20) {
        random.pick(UNKNOWN_NAMES)
    } else {
        known.name
    };
    let value = match random.below(10) {
        0 => text_literal(random),
        1 => template::valid(random).literal,
        2 => mistyped(random, known.example),
        3 | 4 => random.pick(VALUES).to_owned(),
        _ => known.example.to_owned(),
    };
    format!("{name} = {value}")
}

/// Replaces one character, which reaches deeper into the parsers of schedules and durations than random text does.
fn mistyped(random: &mut Random, example: &str) -> String {
    let mut parts: Vec<_> = example.chars().map(String::from).collect();
    let position = random.below(parts.len());
    parts[position] = random.text("0179*/-,?#@LWé dhms", 4);
    parts.concat()
}

/// Returns a string literal with random text.
fn text_literal(random: &mut Random) -> String {
    let text = random.text("{}{}:.()[]\"\\#r'/*a1_ µé語\u{0}\n\r\t-hms08$?<>&|!;,=", 12);
    Literal::string(&text).to_string()
}

/// Returns the text of an item, mostly of a function.
pub(crate) fn item(random: &mut Random) -> String {
    if random.one_in(12) {
        return random.pick(ITEMS).to_owned();
    }
    let parameters: Vec<_> = (0..random.below(4))
        .map(|_| random.pick(PATTERNS))
        .collect();
    [
        random.pick(&["", "", "/// Docs\n", "#[must_use]", "#[doc = \"{\"]"]),
        random.pick(&["", "", "pub", "pub(crate)", "pub(in a::b)"]),
        random.pick(&[
            "async",
            "async",
            "async",
            "async",
            "",
            "const",
            "async unsafe",
            "async extern \"C\"",
        ]),
        "fn",
        random.pick(&["f", "f", "r#fn", "été"]),
        random.pick(&[
            "",
            "",
            "<T>",
            "<'a, T: 'a, const N: usize>",
            "<#[cfg(x)] T>",
        ]),
        &format!("({})", parameters.join(", ")),
        random.pick(RETURNS),
        random.pick(&["", "", "where T: U", "where"]),
        random.pick(BODIES),
    ]
    .join(" ")
}

/// Removes, repeats or moves some tokens.
pub(crate) fn damage(random: &mut Random, tokens: TokenStream) -> TokenStream {
    let mut trees: Vec<TokenTree> = tokens.into_iter().collect();
    for _ in 0..=random.below(2) {
        if trees.is_empty() {
            break;
        }
        let at = random.below(trees.len());
        match random.below(5) {
            0 => drop(trees.remove(at)),
            1 => trees.insert(at, trees[at].clone()),
            2 => {
                let other = random.below(trees.len());
                trees.swap(at, other);
            }
            _ => {
                if let TokenTree::Group(group) = &trees[at] {
                    let content = damage(random, group.stream());
                    trees[at] = Group::new(group.delimiter(), content).into();
                }
            }
        }
    }
    trees.into_iter().collect()
}
