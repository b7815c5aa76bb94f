//! Parses the function that the attribute is applied to.
//!
//! The signature is parsed, but the body is kept as tokens, so that a body with a syntax error still expands and
//! editors keep working. If the function is not `async`, its body is parsed too, to find the future that it returns.

use proc_macro2::{Delimiter, Group, Span, TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::ext::IdentExt;
use syn::parse::{Parse, ParseStream, Parser};
use syn::{
    Attribute, Block, Error, Expr, ExprAsync, ExprLet, Ident, Local, LocalInit, Pat, Result,
    Signature, Stmt, Token, Visibility, token,
};

use crate::groups::{with_visible_groups, without_group};
use crate::span::generated_at;

/// A function that can be guarded.
pub(crate) struct Function {
    pub(crate) attrs: Vec<Attribute>,
    pub(crate) vis: Visibility,
    pub(crate) signature: Signature,
    /// The attributes inside the body, such as `#![allow(…)]` and `//!`.
    pub(crate) inner_attrs: Vec<Attribute>,
    pub(crate) body: Braces,
    pub(crate) form: Form,
}

/// A block in the user's source.
pub(crate) struct Braces(Group);

impl Braces {
    pub(crate) fn span(&self) -> Span {
        self.0.span()
    }

    pub(crate) fn content(&self) -> TokenStream {
        self.0.stream()
    }

    /// Returns the block with its braces marked as generated, so that it follows this crate's edition and lints ignore
    /// the braces.
    pub(crate) fn block(&self) -> Group {
        let content = self.0.stream();
        if Block::parse_within.parse2(content.clone()).is_err() {
            // Keep the original token, so that the compiler does not report the syntax error twice.
            return self.0.clone();
        }
        let mut group = Group::new(Delimiter::Brace, content);
        group.set_span(generated_at(self.span()));
        group
    }

    /// Wraps `content` in braces that have the span of the user's block. A generated span would suppress the compiler's
    /// warnings about unused or undocumented functions.
    pub(crate) fn with_content(&self, content: TokenStream) -> Group {
        let mut group = Group::new(Delimiter::Brace, content);
        group.set_span(self.span());
        group
    }
}

/// Which part of the function runs under the lock.
pub(crate) enum Form {
    /// The body of an `async fn`.
    Async,
    /// The block in `async { … }` or `Box::pin(async { … })` at the end of a `fn`.
    Future(Box<Future>),
}

/// The future in the tail expression of a non-`async` function. `#[async_trait]` rewrites an `async fn` into this form.
pub(crate) struct Future {
    /// The statements before the future.
    pub(crate) before: TokenStream,
    /// The path of the `Box::pin` call around the async block, if there is one.
    pub(crate) wrapper: Option<Expr>,
    pub(crate) move_token: Option<Token![move]>,
    /// The statements that `#[async_trait]` adds to move the parameters into the future, such as `let id = id;`. They
    /// must come before the key expression, which can use the names they bind.
    pub(crate) parameters: Vec<Local>,
    pub(crate) block: Braces,
}

impl Parse for Function {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let attrs = input.call(Attribute::parse_outer)?;
        let vis = input.parse()?;
        if !can_be_function(input) {
            let problem = "`#[distributed_lock]` only works on functions: put it on each `async fn` that needs the lock";
            return Err(input.error(problem));
        }
        let signature: Signature = input.parse()?;
        if input.peek(Token![;]) {
            return Err(Error::new(
                signature.ident.span(),
                format!(
                    "`{}` has no body to guard: put `#[distributed_lock]` on the implementation",
                    signature.ident
                ),
            ));
        }
        let (inner_attrs, body) = parse_body(input)?;
        let form = if signature.asyncness.is_some() {
            Form::Async
        } else {
            let future = find_future(with_visible_groups(body.0.stream()));
            let (future, early_return) = future.ok_or_else(|| not_async(&signature))?;
            if let Some(early_return) = early_return {
                return Err(return_without_lock(&early_return));
            }
            Form::Future(Box::new(future))
        };
        Ok(Self {
            attrs,
            vis,
            signature,
            inner_attrs,
            body,
            form,
        })
    }
}

/// Whether the next token is a keyword that can start a function signature.
fn can_be_function(input: ParseStream<'_>) -> bool {
    const WORDS: [&str; 5] = ["async", "const", "extern", "fn", "unsafe"];
    let first = input.fork().call(Ident::parse_any);
    first.is_ok_and(|first| WORDS.iter().any(|word| first == word))
}

fn not_async(signature: &Signature) -> Error {
    Error::new(
        signature.fn_token.span,
        "`#[distributed_lock]` needs an `async fn`, or one that ends in `async move { … }` or \
         `Box::pin(async move { … })`.\n\
         For blocking work, await `spawn_blocking` in an `async fn`, as in docs/recipes/blocking-work.md.\n\
         If another attribute has taken the `async` away, such as `#[tokio::test]`, write `#[distributed_lock]` above it.",
    )
}

fn return_without_lock(early_return: &Ident) -> Error {
    Error::new(
        early_return.span(),
        "this `return` skips the lock, because `#[distributed_lock]` guards the future at the end of the function: return \
         inside that future, or write an `async fn`",
    )
}

fn parse_body(input: ParseStream<'_>) -> Result<(Vec<Attribute>, Braces)> {
    let block = match input.fork().parse() {
        Ok(TokenTree::Group(block)) if block.delimiter() == Delimiter::Brace => block,
        _ => return Err(input.error("expected the body of the function")),
    };
    input.parse::<TokenTree>()?;
    let split = |input: ParseStream<'_>| Ok((input.call(Attribute::parse_inner)?, input.parse()?));
    match split.parse2(block.stream()) {
        Ok((attrs, rest)) if !attrs.is_empty() => {
            let mut rest = Group::new(Delimiter::Brace, with_visible_groups(rest));
            rest.set_span(block.span());
            Ok((attrs, Braces(rest)))
        }
        _ => Ok((Vec::new(), Braces(block))),
    }
}

/// Finds the future in the body's tail expression, and the first `return` in the statements before it, if any.
fn find_future(body: TokenStream) -> Option<(Future, Option<Ident>)> {
    let mut statements = Block::parse_within.parse2(body).ok()?;
    let Some(Stmt::Expr(tail, None)) = statements.pop() else {
        return None;
    };
    let (wrapper, block) = match without_group(tail) {
        Expr::Async(block) => (None, block),
        Expr::Call(mut call) if call.args.len() == 1 && is_pin(&call.func) => {
            let Expr::Async(block) = without_group(call.args.pop()?) else {
                return None;
            };
            (Some(*call.func), block)
        }
        _ => return None,
    };
    let ExprAsync {
        capture: move_token,
        block: Block {
            brace_token: token::Brace { span },
            stmts,
        },
        ..
    } = block;
    let early_return = statements
        .iter()
        .filter(|statement| !matches!(statement, Stmt::Item(_)))
        .find_map(|statement| find_return(statement.to_token_stream()));
    let mut parameters = Vec::new();
    let mut content = TokenStream::new();
    let mut in_prelude = true;
    for statement in stmts {
        match statement {
            Stmt::Local(local) if in_prelude && moves_parameter(&local) => parameters.push(local),
            statement => {
                in_prelude &= precedes_parameters(&statement);
                statement.to_tokens(&mut content);
            }
        }
    }
    let mut block = Group::new(Delimiter::Brace, content);
    block.set_span(span.join());
    let future = Future {
        before: quote!(#(#statements)*),
        wrapper,
        move_token,
        parameters,
        block: Braces(block),
    };
    Some((future, early_return))
}

fn find_return(tokens: TokenStream) -> Option<Ident> {
    tokens.into_iter().find_map(|tree| match tree {
        TokenTree::Ident(word) if word == "return" => Some(word),
        TokenTree::Group(group) => find_return(group.stream()),
        _ => None,
    })
}

/// Whether `#[async_trait]` has added this statement to move a parameter into the future. Examples are `let id = id;`
/// and `let Order { id, .. } = { let __arg1 = __arg1; __arg1 };`.
///
/// Any other statement may be user code, which must not run before the lock is acquired.
fn moves_parameter(local: &Local) -> bool {
    let Some(LocalInit {
        expr,
        diverge: None,
        ..
    }) = &local.init
    else {
        return false;
    };
    match (&local.pat, &**expr) {
        (Pat::Ident(name), Expr::Path(value)) => {
            name.by_ref.is_none() && name.subpat.is_none() && value.path.is_ident(&name.ident)
        }
        (_, Expr::Block(block))
            if let [Stmt::Local(inner), Stmt::Expr(Expr::Path(value), None)] =
                &*block.block.stmts =>
        {
            let positional = value.path.get_ident();
            moves_parameter(inner)
                && matches!(&inner.pat, Pat::Ident(name) if Some(&name.ident) == positional)
                && positional.is_some_and(|name| name.to_string().starts_with("__arg"))
        }
        _ => false,
    }
}

/// Whether this is a statement that `#[async_trait]` puts before the parameter bindings: `let __self = self;`, or the
/// `if let` that only declares the type of `__ret`.
fn precedes_parameters(statement: &Stmt) -> bool {
    let (pattern, expected) = match statement {
        Stmt::Local(local) => (Some(&local.pat), "__self"),
        Stmt::Expr(Expr::If(condition), _)
            if let Expr::Let(ExprLet { pat, .. }) = &*condition.cond
                && let Pat::TupleStruct(some) = &**pat =>
        {
            (some.elems.first(), "__ret")
        }
        _ => return false,
    };
    matches!(pattern, Some(Pat::Ident(name)) if name.ident == expected)
}

fn is_pin(function: &Expr) -> bool {
    matches!(function, Expr::Path(path) if path.path.segments.last().is_some_and(|last| last.ident == "pin"))
}
