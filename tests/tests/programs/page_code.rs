//! The code of the documentation is compiled, and the table in the README names the arguments of its recipes.

use super::pages::{anchor, pages, read, repository};
use std::collections::BTreeSet;

/// Pages that print parts of these files. All other pages with Rust are doctests.
const EXCERPTS: [(&str, &[&str]); 2] = [
    (
        "docs/payments.md",
        &["examples/services/pay.rs", "examples/services/payment.rs"],
    ),
    (
        "docs/transactions.md",
        &[
            "tests/tests/transactions/recipes/withdraw.rs",
            "tests/tests/transactions/recipes/fee.rs",
            "tests/orms/tests/orms/recipes.rs",
            "tests/orms/tests/orms/sqlx_test.rs",
        ],
    ),
];

fn file(path: &str) -> String {
    read(&repository().join(path))
}

#[test]
fn the_rust_of_each_page_is_compiled() {
    let doctests = file("tests/src/lib.rs");
    let mut count = 0;
    for page in pages() {
        let name = page.strip_prefix(repository()).unwrap().to_str().unwrap();
        let is_doctest = name == "docs/attribute.md"
            || doctests.contains(&format!(r#"include_str!("../../{name}")"#));
        let sources = EXCERPTS.iter().filter(|(page, _)| *page == name);
        let sources = sources.flat_map(|(_, files)| *files);
        let sources: String = sources.map(|it| file(it) + "\n").collect();
        for block in read(&page).split("```").skip(1).step_by(2) {
            let (language, code) = block.split_once('\n').unwrap();
            assert!(!language.is_empty(), "{name}: no language: {code}");
            if language.starts_with("rust") {
                count += 1;
                assert!(!language.contains("ignore"), "{name}: {code}");
                for item in code.split("\n\n") {
                    let is_compiled = is_doctest || sources.contains(item.trim_end());
                    assert!(is_compiled, "{name} prints what no file has:\n{item}");
                }
            }
        }
    }
    assert!(count > 20, "only {count} blocks were found");
}

/// Each `name = value`, without those that the table leaves to its introduction or to the reader.
fn arguments(list: &str) -> BTreeSet<String> {
    // In the recipe for cards, the id of a payment includes its customer.
    let list = list
        .replace("{payment.id}", "{customer}:{id}")
        .replace("shop.", "");
    let mut depth = 0;
    let arguments = list.split(|character| {
        depth += i32::from("([".contains(character)) - i32::from(")]".contains(character));
        character == ',' && depth == 0
    });
    let is_listed =
        |it: &&str| it.contains(" = ") && !it.starts_with("ttl") && !it.starts_with("zone");
    let arguments = arguments.map(str::trim).filter(is_listed);
    arguments.map(str::to_owned).collect()
}

#[test]
fn each_goal_in_the_readme_has_the_arguments_of_its_recipe() {
    let readme = file("README.md");
    assert!(readme.lines().count() <= 170);
    let rows = readme.lines().skip_while(|it| !it.starts_with("| goal |"));
    let rows: Vec<_> = rows.skip(2).take_while(|it| !it.is_empty()).collect();
    assert_eq!(rows.len(), 8);
    for row in rows {
        let link = row.split(['(', ')']).nth(1).unwrap();
        let (page, section) = link.split_once('#').unwrap();
        let page = file(page);
        let mut sections = page.split("\n##").map(|it| it.trim_start_matches('#'));
        let recipe = sections.find(|it| anchor(it.lines().next().unwrap().trim()) == section);
        let recipe = recipe.unwrap();
        let attributes = recipe.split("#[distributed_lock(").skip(1);
        let attributes = attributes.map(|rest| rest.split_once(")]\n").unwrap().0);
        let printed: BTreeSet<_> = attributes.flat_map(arguments).collect();
        let code = row.split('`').skip(1).step_by(2);
        let listed: BTreeSet<_> = code.flat_map(arguments).collect();
        assert_eq!(listed, printed, "{link}");
        if printed.is_empty() {
            let methods = |text: &str| {
                ["lead(", ".name(", ".ttl(", ".restart(", ".run("].map(|it| text.contains(it))
            };
            assert_eq!([methods(row), methods(recipe)], [[true; 5]; 2], "{link}");
        }
    }
}
