//! Parses the argument list, recovering after each error so that several errors can be reported together.

use proc_macro2::{Span, TokenTree};
use quote::quote;
use syn::ext::IdentExt;
use syn::parse::ParseStream;
use syn::{Error, Expr, Ident, Result, Token};

use super::{
    ARGUMENTS, Args, Draft, InvalidArgs, OnBusy, conflicts, idempotency, once_per, synonyms,
};
use crate::groups::without_group;
use crate::key::{Keys, with_rollout_note};

#[derive(Default)]
pub(super) struct Reader {
    has_once_per: bool,
    draft: Draft,
    seen: Vec<Ident>,
    unknown: Vec<Ident>,
    errors: Option<Error>,
}

impl Reader {
    pub(super) fn new(has_once_per: bool) -> Self {
        Self {
            has_once_per,
            ..Self::default()
        }
    }

    pub(super) fn read_all(&mut self, input: ParseStream<'_>) {
        while !input.is_empty() {
            if let Err(error) = self.read_one(input) {
                self.report(error);
                skip_to_comma(input);
            }
            if !input.is_empty() && !input.peek(Token![,]) {
                self.report(input.error("a comma is missing before this"));
                // If a name follows, recover by parsing it as the next argument.
                if input.peek(Ident::peek_any) {
                    continue;
                }
                skip_to_comma(input);
            }
            let _ = input.parse::<Option<Token![,]>>();
        }
    }

    fn read_one(&mut self, input: ParseStream<'_>) -> Result<()> {
        if !input.peek(Ident::peek_any) {
            return Err(input.error(format!(
                "expected `name = value`; the arguments are {}",
                self.argument_list()
            )));
        }
        let name = input.call(Ident::parse_any)?;
        let argument = ARGUMENTS.iter().find(|known| name == known.name);
        if self.has_once_per && !once_per::ACCEPTED.iter().any(|it| name == it) {
            self.unknown.push(name.clone());
            return Err(once_per::reject(&name, argument.is_some()));
        }
        let Some(argument) = argument else {
            self.unknown.push(name.clone());
            let problem = match synonyms::hint(&name.to_string()) {
                Some(hint) if hint.contains("`idempotency_key`") => {
                    with_rollout_note(&format!("unknown argument `{name}`. {hint}"))
                }
                Some(hint) => format!("unknown argument `{name}`. {hint}"),
                None => format!(
                    "unknown argument `{name}`; the arguments are {}",
                    self.argument_list()
                ),
            };
            return Err(Error::new(name.span(), problem));
        };
        self.add_name(&name)?;
        let no_value = |tokens| {
            let problem = format!(
                "`{name}` needs a value, as in `{name} = {}`",
                argument.example
            );
            Error::new_spanned(tokens, problem)
        };
        if !input.peek(Token![=]) || input.peek(Token![==]) || input.peek(Token![=>]) {
            return Err(no_value(quote!(#name)));
        }
        let equals: Token![=] = input.parse()?;
        if input.is_empty() || input.peek(Token![,]) {
            return Err(no_value(quote!(#name #equals)));
        }
        let value: Expr = input.parse().map_err(|error| {
            if input.is_empty() {
                no_value(quote!(#name #equals))
            } else {
                error
            }
        })?;
        (argument.read)(&mut self.draft, without_group(value))
    }

    /// Records an argument's name. Fails for a duplicate, or if both `key` and `keys` are given.
    fn add_name(&mut self, name: &Ident) -> Result<()> {
        let is_second_key =
            (*name == "key" || *name == "keys") && (self.has("key") || self.has("keys"));
        let problem = if self.has_once_per && is_second_key {
            "the lock keys are given twice: put all of them into `keys`".to_owned()
        } else if *name == "key" && self.has("key") {
            with_rollout_note(
                "`key` is given twice: put several lock keys into `keys`, and a key that identifies the request into `idempotency_key`",
            )
        } else if self.has(&name.to_string()) {
            format!("`{name}` is given twice: remove one")
        } else if is_second_key {
            with_rollout_note(
                "`key` and `keys` cannot be combined: put all lock keys into `keys`, and a key that identifies the request into `idempotency_key`",
            )
        } else {
            self.seen.push(name.clone());
            return Ok(());
        };
        Err(Error::new(name.span(), problem))
    }

    fn has(&self, name: &str) -> bool {
        self.seen.iter().any(|seen| seen == name)
    }

    fn argument_list(&self) -> String {
        let names = ARGUMENTS.iter().map(|argument| argument.name);
        let names = names.filter(|name| !self.has_once_per || once_per::ACCEPTED.contains(name));
        format!("`{}`", names.collect::<Vec<_>>().join("`, `"))
    }

    pub(super) fn report(&mut self, error: Error) {
        match &mut self.errors {
            Some(errors) => errors.combine(error),
            None => self.errors = Some(error),
        }
    }

    /// Checks for missing and conflicting arguments, in an attribute without `once_per`.
    fn check(&mut self, attribute: Span) {
        // Report missing arguments only if there was no other error, which could make an argument appear to be missing.
        if self.errors.is_none() {
            if !self.has("key") && !self.has("keys") && !self.has("idempotency_key") {
                let problem = if self.has("remember") {
                    &with_rollout_note(
                        "missing `idempotency_key`: name the request whose result is stored, as in `idempotency_key = \"pay:{customer}:{request_id}\"`",
                    )
                } else {
                    "missing `key`: name what to lock, as in `key = \"order:{id}\"`"
                };
                self.report(Error::new(attribute, problem));
            }
            if let Some(error) = conflicts::missing_ttl(&self.draft.options, &self.seen) {
                self.report(error);
            }
        }
        for error in conflicts::check(self.draft.ttl.as_ref(), &self.draft.options, &self.seen) {
            self.report(error);
        }
        for error in idempotency::check(&self.draft, &self.seen) {
            self.report(error);
        }
    }

    /// Returns the arguments or all errors. A missing key is reported at the span `attribute`.
    pub(super) fn finish(mut self, attribute: Span) -> std::result::Result<Args, InvalidArgs> {
        if self.has_once_per {
            for error in once_per::check(&self.draft, &self.seen) {
                self.report(error);
            }
        } else {
            self.check(attribute);
        }
        let skips_by_default = self.draft.options.is_job() && !self.has("on_busy");
        let Draft {
            keys,
            once_per,
            idempotency_key,
            ttl,
            mut options,
        } = self.draft;
        if skips_by_default {
            // Jobs default to `on_busy = skip`, because most replicas have nothing to do.
            options.on_busy = OnBusy::Skip;
        }
        let once_per = once_per.map(|key| key.serialized);
        if let Some(key) = &once_per {
            once_per::apply_defaults(&mut options, &self.seen, key.position());
        }
        let keys = match once_per.or(idempotency_key) {
            Some(first) => Some(Keys::starting_with(first, keys)),
            None => keys,
        };
        let names = [self.seen, self.unknown].concat();
        match (self.errors, keys) {
            (None, Some(keys)) => Ok(Args {
                keys,
                ttl,
                options,
                names,
            }),
            (errors, ..) => Err(InvalidArgs {
                errors: errors.unwrap_or_else(|| Error::new(attribute, "`key` is required")),
                lease: options.lease,
                transaction: options
                    .transaction
                    .map(|name| Box::new((name, options.database))),
                krate: options.krate.map(Box::new),
                names,
            }),
        }
    }
}

fn skip_to_comma(input: ParseStream<'_>) {
    while !input.is_empty() && !input.peek(Token![,]) && input.parse::<TokenTree>().is_ok() {}
}
