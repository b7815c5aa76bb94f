//! Turns the `.sql` files in this folder into the statements that are sent.
//!
//! A file can include another one through a placeholder, such as `{now_ms}`. A string literal must not span lines.

/// Returns the file's statement on one line and without comments, so that it is one entry in the database's log.
///
/// `includes` pairs each placeholder with the file that replaces it. They are substituted in order, so an included file
/// can contain the later placeholders.
pub(super) fn expand(file: &str, includes: &[(&str, &str)]) -> String {
    let mut statement = one_line(file);
    for (name, included) in includes {
        statement = statement.replace(name, &one_line(included));
    }
    statement
}

fn one_line(file: &str) -> String {
    let lines = file.lines().map(|line| without_comment(line).trim());
    let mut statement = String::new();
    for line in lines.filter(|line| !line.is_empty()) {
        if !(statement.is_empty() || statement.ends_with('(') || line.starts_with(')')) {
            statement.push(' ');
        }
        statement.push_str(line);
    }
    statement
}

fn without_comment(line: &str) -> &str {
    line.match_indices("--")
        .map(|(start, _)| &line[..start])
        // After an odd number of quotes, the dashes are inside a string literal.
        .find(|code| code.matches('\'').count().is_multiple_of(2))
        .unwrap_or(line)
}

#[cfg(test)]
mod tests;
