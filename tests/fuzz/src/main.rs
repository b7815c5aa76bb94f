//! Runs the attribute on random arguments and items, and checks three rules:
//!
//! - The attribute never panics.
//! - If it reports an error, the item is still there, apart from the body of a function with `transaction`.
//! - If the function was valid, the generated function is valid too.

mod input;
#[path = "../../../lock-macros/src"]
mod product {
    pub(crate) mod args;
    pub(crate) mod duration;
    pub(crate) mod editor;
    pub(crate) mod expand;
    pub(crate) mod groups;
    pub(crate) mod item;
    pub(crate) mod key;
    pub(crate) mod params;
    pub(crate) mod returns;
    pub(crate) mod span;
    pub(crate) mod unguarded;
}
mod random;
mod template;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use product::{
    args, duration, editor, expand, groups, item, key, params, returns, span, unguarded,
};

use crate::random::Random;

const USAGE: &str = "usage: fuzz [--seconds N | --cases N] [--seed N]";

struct Options {
    seconds: Option<u64>,
    cases: u64,
    seed: u64,
}

fn options() -> Result<Options, lexopt::Error> {
    use lexopt::prelude::*;

    let mut options = Options {
        seconds: None,
        cases: 20_000,
        seed: 1,
    };
    let mut parser = lexopt::Parser::from_env();
    while let Some(argument) = parser.next()? {
        match argument {
            Long("seconds") => options.seconds = Some(parser.value()?.parse()?),
            Long("cases") => options.cases = parser.value()?.parse()?,
            Long("seed") => options.seed = parser.value()?.parse()?,
            other => return Err(other.unexpected()),
        }
    }
    Ok(options)
}

/// How many cases had each result.
#[derive(Debug, Default)]
struct Counts {
    /// The random text was not valid Rust tokens.
    not_tokens: u64,
    /// The attribute reported an error.
    refused: u64,
    expanded: u64,
    /// The function was valid before it was expanded.
    parsed: u64,
}

fn main() -> ExitCode {
    let options = match options() {
        Ok(options) => options,
        Err(error) => {
            eprintln!("fuzz: {error}\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    let end = options
        .seconds
        .map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let mut counts = Counts::default();
    let mut case = options.seed.wrapping_mul(1 << 40);
    let mut done = 0;
    while end.map_or(done < options.cases, |end| Instant::now() < end) {
        if let Err(problem) = run(case, &mut counts) {
            eprintln!("fuzz: {problem}");
            return ExitCode::FAILURE;
        }
        case = case.wrapping_add(1);
        done += 1;
    }
    println!("{done} cases from seed {}: {counts:?}", options.seed);
    ExitCode::SUCCESS
}

/// Runs one case. Returns an error if it breaks a rule.
fn run(case: u64, counts: &mut Counts) -> Result<(), String> {
    let mut random = Random::new(case);
    let (arguments, item) = (input::arguments(&mut random), input::item(&mut random));
    let (Ok(mut arguments), Ok(mut item)) = (
        arguments.parse::<TokenStream>(),
        item.parse::<TokenStream>(),
    ) else {
        counts.not_tokens += 1;
        return Ok(());
    };
    if random.one_in(3) {
        arguments = input::damage(&mut random, arguments);
    }
    if random.one_in(3) {
        item = input::damage(&mut random, item);
    }
    let problem = |what: &str| Err(format!("{what}\narguments: {arguments}\nitem: {item}"));
    let expand = AssertUnwindSafe(|| expand::attribute(&arguments, &item));
    let Ok(output) = catch_unwind(expand) else {
        return problem("the attribute panics");
    };
    let text = output.to_string();
    if text.contains("compile_error") {
        counts.refused += 1;
        // The type of `tx` may be unknown, so the attribute replaces a body that could use it.
        let has_placeholder = arguments.to_string().contains("transaction")
            && text.contains("fn ")
            && text.contains("loop { }");
        let expected = if has_placeholder {
            up_to_parameters(item.clone())
        } else {
            item.clone()
        };
        return if contains_item(output, expected) {
            Ok(())
        } else {
            problem("a part of the item is missing after the error")
        };
    }
    counts.expanded += 1;
    let calls = |step: &str| text.contains(&format!("__lock_guard . {step} ("));
    if !["finish", "complete", "spawn"].into_iter().any(calls) {
        return problem("the generated function does not release its lock");
    }
    if syn::parse2::<syn::ImplItemFn>(item.clone()).is_ok() {
        counts.parsed += 1;
        if let Err(error) = syn::parse2::<syn::ImplItemFn>(output) {
            return problem(&format!("the generated function is not valid: {error}"));
        }
    }
    Ok(())
}

/// Cuts a function off after its parameters.
fn up_to_parameters(item: TokenStream) -> TokenStream {
    let mut head = Vec::new();
    let mut is_after_fn = false;
    for tree in item {
        head.push(tree.clone());
        match tree {
            TokenTree::Ident(word) if word == "fn" => is_after_fn = true,
            TokenTree::Group(it) if is_after_fn && it.delimiter() == Delimiter::Parenthesis => {
                break;
            }
            _ => {}
        }
    }
    head.into_iter().collect()
}

/// Whether the output has all tokens of the item's last group in the same order, and enough tokens for the rest of the item.
///
/// The rest can change a little. For example, an empty `where` disappears.
fn contains_item(output: TokenStream, item: TokenStream) -> bool {
    let output = flatten(output);
    let body = flatten(item.clone().into_iter().last().into_iter().collect());
    let mut rest = output.iter();
    output.len() >= flatten(item).len() && body.iter().all(|token| rest.any(|other| other == token))
}

/// Returns all tokens in their order. The brackets of a group become two tokens.
fn flatten(tokens: TokenStream) -> Vec<String> {
    let flat = |tree| match tree {
        TokenTree::Group(group) => {
            let bracket = format!("{:?}", group.delimiter());
            let mut all = vec![bracket.clone()];
            all.extend(flatten(group.stream()));
            all.push(bracket);
            all
        }
        tree => vec![tree.to_string()],
    };
    tokens.into_iter().flat_map(flat).collect()
}
