//! Reads a list of URLs in JSON. `serde_json` is not used, because only the feature `remember` depends on it.

/// `None`: the text is not a list of at least one string.
pub(super) fn read(text: &str) -> Option<Vec<String>> {
    let mut rest = text.strip_prefix('[')?.strip_suffix(']')?.trim();
    let mut urls = Vec::new();
    loop {
        let (url, after) = string(rest)?;
        urls.push(url);
        match after.trim_start() {
            "" => return Some(urls),
            after => rest = after.strip_prefix(',')?.trim_start(),
        }
    }
}

/// Returns the first string, and the text after it.
fn string(text: &str) -> Option<(String, &str)> {
    let mut rest = text.strip_prefix('"')?.chars();
    // An escape can be one half of a character in UTF-16.
    let mut units = Vec::new();
    loop {
        match rest.next()? {
            '"' => return Some((String::from_utf16(&units).ok()?, rest.as_str())),
            '\\' => units.push(match rest.next()? {
                'u' => (0..4)
                    .try_fold(0_u32, |unit, _| {
                        Some(unit * 16 + rest.next()?.to_digit(16)?)
                    })?
                    .try_into()
                    .ok()?,
                c @ ('"' | '\\' | '/') => c as u16,
                // A URL has no control characters. So `\t` is a part of a password, and the list is not JSON.
                _ => return None,
            }),
            c => units.extend_from_slice(c.encode_utf16(&mut [0; 2])),
        }
    }
}
