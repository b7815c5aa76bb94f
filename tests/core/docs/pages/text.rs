//! The documentation: every link has a target, and every message in `docs/reference/errors.md` exists in the code.

use std::fs::{read_dir, read_to_string};
use std::path::{Path, PathBuf};

pub(super) fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

pub(super) fn read(path: &Path) -> String {
    read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the files in this folder and its subfolders, except for those of builds, git and editors.
fn all_files(folder: &Path) -> Vec<PathBuf> {
    let entries = read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut found = Vec::new();
    for entry in entries.map(|entry| entry.expect("the folder is readable")) {
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_ours = !name.starts_with('.') || [".ci", ".config", ".github"].contains(&&*name);
        let is_leftover = [".log", ".orig", "~"].iter().any(|end| name.ends_with(end));
        if !is_ours || is_leftover || name == "target" {
            continue;
        }
        if entry.path().is_dir() {
            found.extend(all_files(&entry.path()));
        } else {
            found.push(entry.path());
        }
    }
    found
}

/// Returns the files with this extension, including those in subfolders.
pub(super) fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut files = all_files(folder);
    files.retain(|path| path.extension().is_some_and(|it| it == extension));
    files
}

pub(super) fn pages() -> Vec<PathBuf> {
    let in_root = [
        "README.md",
        "CONTRIBUTING.md",
        "CHANGELOG.md",
        "SECURITY.md",
        "tests/README.md",
    ];
    let mut pages: Vec<_> = in_root.map(|page| repository().join(page)).into();
    for folder in ["docs", "deploy", "examples", "lock-runtime/src"] {
        pages.extend(files(&repository().join(folder), "md"));
    }
    pages
}

/// The first block of this language after the heading.
pub(super) fn block(page: &str, heading: &str, language: &str) -> String {
    let page = read(&repository().join(page));
    let (_, rest) = page.split_once(&format!("# {heading}\n")).unwrap();
    let (_, rest) = rest.split_once(&format!("```{language}")).unwrap();
    let (_, code) = rest.split_once('\n').unwrap();
    code.split_once("```").unwrap().0.to_owned()
}

/// A page without its blocks of code.
fn prose(page: &Path) -> String {
    let text = read(page);
    let mut is_code = false;
    let lines = text.lines().filter(|line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn headings(prose: &str) -> impl Iterator<Item = &str> {
    let marked = prose.lines().filter(|line| line.starts_with('#'));
    marked.map(|line| line.trim_start_matches('#').trim())
}

/// The anchor that GitHub gives a heading.
pub(crate) fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter_map(|character| match character {
        ' ' => Some('-'),
        '-' | '_' => Some(character),
        other => other.is_alphanumeric().then(|| other.to_ascii_lowercase()),
    });
    kept.collect()
}

/// Checks a `link` in the file `source`, whose path is relative to `folder`.
fn assert_exists(source: &Path, folder: &Path, link: &str) {
    let (path, section) = link.split_once('#').unwrap_or((link, ""));
    let target = match path {
        "" => source.to_owned(),
        path => folder.join(path),
    };
    let source = source.display();
    assert!(target.exists(), "{source}: no such file: {link}");
    if !section.is_empty() {
        let exists = headings(&prose(&target)).any(|heading| anchor(heading) == section);
        assert!(exists, "{source}: no such section: {link}");
    }
}

#[test]
fn every_link_has_a_target() {
    let mut count = 0;
    for page in pages() {
        let prose = prose(&page);
        let links = prose.split("](").skip(1);
        for link in links.filter_map(|rest| rest.split(')').next()) {
            if link.contains("://") {
                continue;
            }
            count += 1;
            assert_exists(&page, page.parent().expect("a folder"), link);
        }
    }
    assert!(count > 60, "only {count} links were found");
}

#[test]
fn every_page_that_a_message_comment_or_script_names_exists() {
    let is_in_path = |it: char| it.is_alphanumeric() || "/._-#".contains(it);
    let mut count = 0;
    for file in all_files(&repository()) {
        let text = read_to_string(&file).unwrap_or_default();
        for word in text.split(|it| !is_in_path(it)) {
            let path = word.trim_start_matches(['.', '/']).trim_end_matches('.');
            let is_page = path.starts_with("deploy/") && path.contains(".md");
            if is_page || path.starts_with("docs/") {
                count += 1;
                assert_exists(&file, &repository(), path);
            }
        }
    }
    assert!(count > 150, "only {count} paths were found");
}

/// A package does not contain the files that a relative link would name.
#[test]
fn the_readme_of_a_package_has_no_relative_link() {
    for package in ["lock-cron", "lock-macros", "lock-runtime", "lockctl"] {
        let prose = prose(&repository().join(package).join("README.md"));
        let mut links = prose.split("](").skip(1);
        assert!(links.all(|link| link.starts_with("https://")), "{package}");
    }
}

/// Returns the source code. Strings that continue on the next line are joined.
fn sources() -> String {
    let mut all = String::new();
    for package in ["lock-runtime", "lock-macros", "lock-cron"] {
        for file in files(&repository().join(package).join("src"), "rs") {
            let source = read(&file);
            let mut pieces = source.split("\\\n");
            all.push_str(pieces.next().unwrap_or_default());
            pieces.for_each(|piece| all.push_str(piece.trim_start()));
        }
    }
    all
}

/// A user who gets an error searches `docs/reference/errors.md` for its exact words.
#[test]
fn every_documented_message_exists() {
    let page = prose(&repository().join("docs/reference/errors.md"));
    let sources = sources().replace('`', "");
    // A heading is either a variant, whose messages are quoted below it, or a message.
    let headings = page.lines().filter_map(|line| line.strip_prefix("### "));
    let headings = headings.filter_map(|heading| heading.rsplit("::").next());
    let quotations = page.lines().filter_map(|line| line.strip_prefix("> "));
    let messages = headings.chain(quotations).map(|text| text.replace('`', ""));
    // In this section, the first column of each table has messages.
    let (_, tables) = page
        .split_once("## Per-server errors")
        .expect("the section exists");
    let (tables, _) = tables.split_once("\n## ").expect("another section follows");
    let cells = tables.lines().filter(|line| line.starts_with("| `"));
    let cells = cells.filter_map(|line| line.split('|').nth(1));
    let quoted = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    // Errors of Redis start with a word in capitals. They are not in our code.
    let is_from_redis = |text: &&str| text.chars().take(3).all(|it| it.is_ascii_uppercase());
    let quoted = quoted
        .filter(|text| !is_from_redis(text))
        .map(str::to_owned);
    let mut count = 0;
    for message in messages.chain(quoted) {
        for part in message.split('…').map(|part| part.trim_matches([' ', ':'])) {
            count += 1;
            assert!(
                sources.contains(part),
                "docs/reference/errors.md: no message in the code contains {part:?}"
            );
        }
    }
    assert!(count > 40, "only {count} messages were found");
}
