//! The code of the documentation is compiled, and the table in the README names the arguments of its recipes.

use super::text::{anchor, block, files, pages, read, repository};

/// Pages that print parts of these files. All other Rust code is in doctests.
const EXCERPTS: [(&str, &[&str]); 11] = [
    (
        "docs/recipes/stored-cart.md",
        &["tests/extended/docs/transactions/stored_cart.rs"],
    ),
    (
        "docs/guide/testing.md",
        &[
            "tests/extended/docs/real_servers/axum_app.rs",
            "tests/orms/tests/orms/sqlx_test.rs",
        ],
    ),
    (
        "docs/guide/deployment.md",
        &["tests/core/docs/shutdown/two_servers.rs"],
    ),
    (
        "docs/recipes/web-frameworks.md",
        &[
            "tests/extended/docs/payments/actix_handler.rs",
            "tests/extended/docs/payments/failing_server.rs",
        ],
    ),
    (
        "docs/recipes/background-tasks.md",
        &[
            "tests/core/docs/shutdown/consumer.rs",
            "tests/core/docs/shutdown/startup.rs",
            "tests/core/docs/shutdown/token.rs",
        ],
    ),
    (
        "docs/recipes/migrating.md",
        &["tests/core/docs/pages/migrating.rs"],
    ),
    (
        "docs/guide/payments.md",
        &[
            "tests/extended/docs/transactions/purchase.rs",
            "tests/extended/docs/transactions/bank.rs",
            "tests/extended/docs/transactions/transfer.rs",
            "tests/extended/docs/transactions/cart.rs",
        ],
    ),
    (
        "docs/reference/stored-results.md",
        &["tests/extended/docs/transactions/extended.rs"],
    ),
    (
        "docs/recipes/card-payments.md",
        &["examples/card-payments/pay.rs"],
    ),
    (
        "docs/guide/transactions.md",
        &[
            "tests/extended/docs/transactions/purchase.rs",
            "tests/extended/docs/transactions/withdraw.rs",
        ],
    ),
    (
        "docs/reference/databases.md",
        &[
            "tests/extended/docs/transactions/fee.rs",
            "tests/orms/tests/orms/bb8_pool.rs",
            "tests/orms/tests/orms/recipes.rs",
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
        let is_doctest = doctests.contains(&format!(r#"include_str!("../../{name}")"#));
        let sources = EXCERPTS.iter().filter(|(page, _)| *page == name);
        let sources = sources.flat_map(|(_, files)| *files);
        let mut sources: String = sources.map(|it| file(it) + "\n").collect();
        // `newcomer` builds this block in a project, because it needs a folder of migrations.
        sources += &block("docs/guide/deployment.md", "Write `main`", "rust");
        // The README opens with the signatures of its programs' functions.
        let readme = file("README.md");
        sources += &readme
            .split_once("## A lock")
            .unwrap()
            .1
            .replace(" {\n", ";\n");
        for block in read(&page).split("```").skip(1).step_by(2) {
            let (language, code) = block.split_once('\n').unwrap();
            assert!(!language.is_empty(), "{name}: no language: {code}");
            if language.starts_with("rust") {
                count += 1;
                let is_doctest = is_doctest && !language.contains("ignore");
                for item in code.split("\n\n") {
                    let is_compiled = is_doctest || sources.contains(item.trim_end());
                    assert!(is_compiled, "{name} prints what no file has:\n{item}");
                }
            }
        }
    }
    assert!(count > 20, "only {count} blocks were found");
}

#[test]
fn the_example_of_the_attribute_is_compiled() {
    let docs = file("lock-macros/src/lib.rs");
    let example = docs.split("```").nth(1).unwrap();
    assert!(file("tests/src/lib.rs").contains(example), "{example}");
}

#[test]
fn each_goal_in_the_readme_has_an_argument_of_its_recipe() {
    let readme = file("README.md");
    let rows = readme.lines().skip_while(|it| !it.starts_with("| goal |"));
    let rows: Vec<_> = rows.skip(2).take_while(|it| !it.is_empty()).collect();
    assert!(rows.len() >= 5);
    for row in rows {
        let (_, link) = row.split_once("](").unwrap();
        let (page, section) = link.trim_end_matches(") |").split_once('#').unwrap();
        let page = file(page);
        let mut sections = page.split("\n##").map(|it| it.trim_start_matches('#'));
        let recipe = sections.find(|it| anchor(it.lines().next().unwrap().trim()) == section);
        for argument in row.split('`').nth(1).unwrap().split(", ") {
            assert!(recipe.unwrap().contains(argument), "{row}");
        }
    }
}

/// Without `max_hold`, a run that hangs or a database connection that goes silent keeps the lock indefinitely.
#[test]
fn every_printed_transaction_and_job_has_a_time_limit() {
    let examples = files(&repository().join("examples"), "rs");
    let mut count = 0;
    for path in pages().into_iter().chain(examples) {
        for rest in read(&path).split("#[distributed_lock(").skip(1) {
            let (arguments, _) = rest.split_once(")]").unwrap();
            let kinds = ["transaction =", "cron =", "every =", "tick ="];
            if kinds.iter().any(|kind| arguments.contains(kind)) {
                count += 1;
                assert!(
                    arguments.contains("max_hold =") || arguments.contains("once_per ="),
                    "{}: {arguments}",
                    path.display()
                );
            }
        }
    }
    assert!(count > 25, "only {count} functions were found");
}
