//! The code of the documentation is compiled, and the table in the README names the arguments of its recipes.

use super::text::{anchor, block, files, pages, read, repository};

use Source::{Parts, Whole};

/// A file that tests run, and how much of it a page prints.
enum Source {
    Whole(&'static str),
    Parts(&'static str),
}

/// The files that each page prints. All other Rust code is in doctests.
const PRINTED: &[(&str, &[Source])] = &[
    (
        "README.md",
        &[Whole("tests/extended/docs/transactions/debit.rs")],
    ),
    (
        "docs/guide/deployment.md",
        &[Parts("tests/core/docs/shutdown/two_servers.rs")],
    ),
    (
        "docs/guide/jobs.md",
        &[
            Whole("tests/core/docs/jobs/cron.rs"),
            Whole("tests/core/docs/jobs/leader.rs"),
            Whole("tests/core/docs/jobs/reports.rs"),
        ],
    ),
    (
        "docs/guide/payments.md",
        &[
            Parts("tests/extended/docs/transactions/purchase.rs"),
            Parts("tests/extended/docs/transactions/bank.rs"),
            Whole("tests/extended/docs/transactions/transfer.rs"),
            Whole("tests/extended/docs/transactions/cart.rs"),
        ],
    ),
    (
        "docs/guide/testing.md",
        &[
            Whole("tests/extended/docs/real_servers/axum_app.rs"),
            Parts("tests/orms/tests/orms/sqlx_test.rs"),
            Whole("tests/core/docs/jobs/month.rs"),
        ],
    ),
    (
        "docs/guide/transactions.md",
        &[
            Parts("tests/extended/docs/transactions/purchase.rs"),
            Parts("tests/extended/docs/transactions/withdraw.rs"),
        ],
    ),
    (
        "docs/recipes/background-tasks.md",
        &[
            Parts("tests/core/docs/shutdown/consumer.rs"),
            Parts("tests/core/docs/shutdown/startup.rs"),
            Parts("tests/core/docs/shutdown/token.rs"),
        ],
    ),
    (
        "docs/recipes/billing.md",
        &[Whole("tests/extended/docs/jobs/tenants.rs")],
    ),
    (
        "docs/recipes/blocking-work.md",
        &[Whole("tests/core/docs/waiting/blocking.rs")],
    ),
    (
        "docs/recipes/card-payments.md",
        &[Parts("examples/card-payments/pay.rs")],
    ),
    (
        "docs/recipes/disconnects.md",
        &[Whole("tests/core/docs/requests/middleware.rs")],
    ),
    (
        "docs/recipes/fencing.md",
        &[Whole("tests/extended/docs/transactions/ship.rs")],
    ),
    (
        "docs/recipes/job-patterns.md",
        &[
            Whole("tests/core/docs/jobs/scheduler.rs"),
            Whole("tests/core/docs/jobs/exclusive.rs"),
            Whole("tests/core/docs/jobs/sequence.rs"),
            Whole("tests/core/docs/jobs/setting.rs"),
            Whole("tests/extended/docs/jobs/fortnight.rs"),
        ],
    ),
    (
        "docs/recipes/lock-patterns.md",
        &[
            Whole("tests/core/docs/waiting/migration.rs"),
            Whole("tests/extended/docs/transactions/total.rs"),
        ],
    ),
    (
        "docs/recipes/mailing.md",
        &[Whole("tests/extended/docs/jobs/mailing.rs")],
    ),
    (
        "docs/recipes/migrating.md",
        &[Parts("tests/core/docs/pages/migrating.rs")],
    ),
    (
        "docs/recipes/outbox.md",
        &[
            Whole("tests/extended/docs/transactions/enqueue.rs"),
            Whole("tests/extended/docs/transactions/outbox.rs"),
        ],
    ),
    (
        "docs/recipes/slow-api.md",
        &[Whole("tests/extended/docs/slow_api/sync.rs")],
    ),
    (
        "docs/recipes/stored-cart.md",
        &[Whole("tests/extended/docs/transactions/stored_cart.rs")],
    ),
    (
        "docs/recipes/web-frameworks.md",
        &[
            Parts("tests/extended/docs/payments/actix_handler.rs"),
            Parts("tests/extended/docs/payments/failing_server.rs"),
        ],
    ),
    (
        "docs/recipes/webhooks.md",
        &[
            Whole("tests/extended/docs/transactions/webhook.rs"),
            Whole("tests/extended/docs/transactions/subscription.rs"),
        ],
    ),
    (
        "docs/reference/databases.md",
        &[
            Parts("tests/extended/docs/transactions/fee.rs"),
            Parts("tests/orms/tests/orms/bb8_pool.rs"),
            Parts("tests/orms/tests/orms/recipes.rs"),
            Whole("tests/extended/docs/transactions/rent.rs"),
        ],
    ),
    (
        "docs/reference/stored-results.md",
        &[Parts("tests/extended/docs/transactions/extended.rs")],
    ),
];

fn file(path: &str) -> String {
    read(&repository().join(path))
}

#[test]
fn each_recipe_is_printed_as_it_is_tested() {
    for (page, sources) in PRINTED {
        for source in *sources {
            if let Whole(source) = source {
                assert!(
                    file(page).contains(&file(source)),
                    "{page} does not print {source}"
                );
            }
        }
    }
}

#[test]
fn the_rust_of_each_page_is_compiled() {
    let doctests = file("tests/src/lib.rs");
    let mut count = 0;
    for page in pages() {
        let name = page.strip_prefix(repository()).unwrap().to_str().unwrap();
        let is_doctest = doctests.contains(&format!(r#"include_str!("../../{name}")"#));
        let sources = PRINTED.iter().filter(|(page, _)| *page == name);
        let sources = sources.flat_map(|(_, files)| *files);
        let mut sources: String = sources
            .map(|(Whole(it) | Parts(it))| file(it) + "\n")
            .collect();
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
