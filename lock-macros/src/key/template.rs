//! Splits a template into text and placeholders, by the grammar of `format!`.

/// A part of a template.
#[derive(Debug, PartialEq)]
pub(super) enum Piece<'a> {
    /// Literal text, with `{{` and `}}` unescaped.
    Text(String),
    /// A placeholder such as `{id:05}`. `spec` is the format spec including its colon, and may be empty.
    Placeholder { value: &'a str, spec: &'a str },
}

impl Piece<'_> {
    /// Returns the variable that a placeholder starts with, such as `order` for `{order.id}`.
    pub(super) fn variable(&self) -> Option<String> {
        let Self::Placeholder { value, .. } = self else {
            return None;
        };
        let name = value.split(['.', '[']).next()?.trim();
        Some(name.trim_start_matches("r#").to_owned())
    }
}

/// Splits a template into literal text and placeholders.
///
/// # Errors
///
/// Returns a message if the template is invalid. The syntax of format specs is left for `format!` to check.
pub(super) fn split(template: &str) -> Result<Vec<Piece<'_>>, String> {
    let pieces = split_format(template)?;
    pieces.iter().try_for_each(check_names)?;
    Ok(pieces)
}

/// Like [`split`], but allows positional placeholders.
pub(super) fn split_format(template: &str) -> Result<Vec<Piece<'_>>, String> {
    let mut pieces = Vec::new();
    let mut text = String::new();
    let mut rest = template;
    while let Some(at) = rest.find(['{', '}']) {
        text.push_str(&rest[..at]);
        rest = &rest[at..];
        if rest.starts_with("{{") || rest.starts_with("}}") {
            text.push_str(&rest[..1]);
            rest = &rest[2..];
        } else if rest.starts_with('}') {
            return Err("unmatched `}`: write `}}` for a brace in the key".to_owned());
        } else {
            if !text.is_empty() {
                pieces.push(Piece::Text(std::mem::take(&mut text)));
            }
            let (piece, after) = placeholder(&rest[1..])?;
            pieces.push(piece);
            rest = after;
        }
    }
    text.push_str(rest);
    if !text.is_empty() {
        pieces.push(Piece::Text(text));
    }
    Ok(pieces)
}

/// Parses a placeholder, starting just after its `{`. Returns the placeholder and the text after its `}`.
fn placeholder(text: &str) -> Result<(Piece<'_>, &str), String> {
    let unclosed = || "unmatched `{`: write `{{` for a brace in the key".to_owned();
    let end = value_end(text).ok_or_else(unclosed)?;
    let (value, rest) = (text[..end].trim(), &text[end..]);
    let end = spec_end(rest).ok_or_else(unclosed)?;
    let spec = rest[..end].trim_end();
    Ok((Piece::Placeholder { value, spec }, &rest[end + 1..]))
}

fn check_names(piece: &Piece<'_>) -> Result<(), String> {
    let Piece::Placeholder { value, spec } = *piece else {
        return Ok(());
    };
    if value == "_" || value.chars().all(|c| c.is_ascii_digit()) {
        return Err(format!(
            "`{{{value}{spec}}}` has no parameter name: write one, as in `{{id}}`"
        ));
    }
    if uses_position(spec) {
        return Err(format!(
            "`{{{value}{spec}}}` needs a number or the name of a parameter as its width or precision"
        ));
    }
    Ok(())
}

/// Finds the end of a placeholder's expression: the closing brace, or a colon that is outside brackets and not part of
/// a path. String literals are skipped, because they can contain both characters.
fn value_end(text: &str) -> Option<usize> {
    let mut depth = 0_usize;
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => drop(characters.find(|(_, next)| *next == '"')?),
            '(' | '[' => depth += 1,
            ')' | ']' => depth = depth.saturating_sub(1),
            '{' => return None,
            '}' => return Some(at),
            ':' if depth == 0 && !continues_path(&text[at..]) => return Some(at),
            ':' if depth == 0 => drop(characters.next()),
            _ => {}
        }
    }
    None
}

/// Whether the text begins with the `::` of a path or a turbofish. In `{x::<8}`, the second colon is a fill character.
fn continues_path(text: &str) -> bool {
    text.strip_prefix("::").is_some_and(|next| {
        next.starts_with(|c: char| c == '_' || c.is_alphabetic())
            || (next.starts_with('<')
                && next
                    .split('}')
                    .next()
                    .is_some_and(|value| value.contains(">(")))
    })
}

/// Finds the `}` that ends a format spec, skipping the fill character, which can itself be a brace.
fn spec_end(text: &str) -> Option<usize> {
    let mut characters = text.chars();
    let fill = match (characters.next(), characters.next(), characters.next()) {
        (Some(':'), Some(fill), Some('<' | '^' | '>')) => 1 + fill.len_utf8(),
        _ => 0,
    };
    text[fill..].find('}').map(|at| at + fill)
}

/// Whether a format spec takes its width or precision from a positional argument, as in `.*` or `1$`. `format!` would
/// then use another placeholder's value.
fn uses_position(spec: &str) -> bool {
    let is_position = |before: &str| {
        let word = before
            .rsplit(|c: char| c != '_' && !c.is_alphanumeric())
            .next();
        word.is_some_and(|word| !word.is_empty() && word.chars().all(|c| c.is_ascii_digit()))
    };
    spec.contains(".*")
        || spec
            .match_indices('$')
            .any(|(at, _)| is_position(&spec[..at]))
}
