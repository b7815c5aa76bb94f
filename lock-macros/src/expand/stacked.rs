//! Recognizes the expansion of an earlier `#[distributed_lock]` on the same function, by the identifiers that it leaves
//! in the body.

use proc_macro2::{Span, TokenStream, TokenTree};
use syn::{Error, Result};

use crate::args::Options;
use crate::groups::{is_punct, words};

/// What the attributes above this one do.
#[derive(Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(super) struct Earlier {
    pub(super) has_transaction: bool,
    pub(super) is_job: bool,
    /// Whether the attribute directly above has `remember`.
    pub(super) remembers: bool,
    /// Whether the attribute directly above would finish the body of a handler.
    pub(super) may_be_handler: bool,
    /// Whether the attribute directly above leaves `on_cancel` to its default.
    pub(super) has_cancel_default: bool,
    /// Whether another macro has wrapped their expansion. The first three fields are then `false`.
    pub(super) is_wrapped: bool,
}

impl Earlier {
    /// Returns `None` if this is the function's first attribute.
    pub(super) fn of(body: &TokenStream) -> Option<Self> {
        let has = |name| body.clone().into_iter().any(|tree| is_name(&tree, name));
        if !has("__lock_guard") {
            return contains(body.clone(), "__lock_guard").then(|| Self {
                may_be_handler: contains(body.clone(), "__lock_kind"),
                has_cancel_default: contains(body.clone(), "without_on_cancel"),
                is_wrapped: true,
                ..Self::default()
            });
        }
        Some(Self {
            has_transaction: contains(body.clone(), "__lock_lent"),
            is_job: ["cron", "every", "tick", "around_job"].into_iter().any(has),
            remembers: has("remember"),
            may_be_handler: has("__lock_kind"),
            has_cancel_default: has("without_on_cancel"),
            is_wrapped: false,
        })
    }
}

/// Rejects `once_per` beside a second attribute, in either order. That one's lock would need Redis, and could end
/// before the commit.
pub(super) fn check_once_per(options: &Options, body: &TokenStream) -> Result<()> {
    let position = match options.once_per {
        Some(position) if contains(body.clone(), "__lock_guard") => position,
        None if contains(body.clone(), "__lock_once") => Span::call_site(),
        _ => return Ok(()),
    };
    let problem = "a function with `once_per` can have only one `#[distributed_lock]`: list all its locks in `keys`";
    Err(Error::new(position, problem))
}

/// Rejects a second attribute with `cron`. Its job would skip the other one unless both are due, and still succeed.
pub(super) fn check_cron(options: &Options, body: &TokenStream) -> Result<()> {
    match &options.cron {
        Some(schedule) if sets_cron(body.clone()) => {
            let problem = "a function can have only one `cron`, because its body would run only when both schedules are due: \
                write two jobs with different keys, and let both call one function";
            Err(Error::new_spanned(schedule, problem))
        }
        _ => Ok(()),
    }
}

/// Whether an earlier expansion, at any depth, has `.cron(…)` among the builder calls of its request. The user's
/// expressions are inside the parentheses of those calls, and a job that is defined in the body is not yet expanded.
fn sets_cron(tokens: TokenStream) -> bool {
    let trees: Vec<_> = tokens.into_iter().collect();
    let is_request = |statement: &&[TokenTree]| matches!(statement, [keyword, name, ..] if is_name(keyword, "let") && is_name(name, "__lock_request"));
    let is_call = |[dot, method]: &[TokenTree; 2]| is_punct(dot, '.') && is_name(method, "cron");
    let is_inside =
        |tree: &TokenTree| matches!(tree, TokenTree::Group(group) if sets_cron(group.stream()));

    let mut requests = trees.split(|tree| is_punct(tree, ';')).filter(is_request);
    requests.any(|request| request.array_windows().any(is_call)) || trees.iter().any(is_inside)
}

fn is_name(tree: &TokenTree, name: &str) -> bool {
    matches!(tree, TokenTree::Ident(ident) if ident == name)
}

fn contains(tokens: TokenStream, name: &str) -> bool {
    words(tokens).iter().any(|word| word == name)
}
