//! One spawned function for each pair of arguments that `lock-runtime/src/attribute.md` accepts.

use std::collections::BTreeSet;

use crate::{DRIVERS, Driver, NO_DRIVER, table};

/// The drivers that get every pair with `database`. `chains.rs` spawns each kind of database call with all drivers.
const PAIRED_DRIVERS: [&str; 2] = ["sqlx_09_pool", "diesel_bb8"];

type Settings = BTreeSet<&'static str>;

/// The name of a setting in the table, and its text. Each expression uses a parameter that is not `Copy`, if it may.
const SETTINGS: [(&str, &str); 32] = [
    ("key", "key = &order.id"),
    ("keys", r#"keys = ["a:{order.id}", order.id.as_str()]"#),
    ("ttl", "ttl = order.time()"),
    ("wait", "wait = order.time()"),
    ("on_busy", "on_busy = |_| Err(Failure(order.id))"),
    ("permits", "permits = order.id.len()"),
    ("lease", "lease = lease"),
    ("cron", "cron = order.id.as_str()"),
    ("zone", "zone = order.id.as_str()"),
    ("catch_up", "catch_up = order.time()"),
    ("every", "every = order.time()"),
    ("tick", "tick = order.due()"),
    ("max_hold", "max_hold = order.time()"),
    ("idempotency_key", r#"idempotency_key = "pay:{order.id}""#),
    ("remember", "remember = order.time()"),
    ("request", "request = &order"),
    ("on_replay", "on_replay = |value| value.or(order.find())"),
    ("on_cancel", "on_cancel = finish"),
    ("on_cancel", "on_cancel = stop"),
    ("database", "database = DATABASE"),
    ("transaction", "transaction = tx"),
    ("redis = optional", "redis = optional"),
    ("isolation", "isolation = serializable"),
    ("on_error", "on_error = |error| Err(error.into())"),
    ("on_lost", "on_lost = continue"),
    ("fenced", "fenced = true"),
    ("release = background", "release = background"),
    ("hold_at_least", "hold_at_least = order.time()"),
    ("extend = false", "extend = false"),
    ("manager", "manager = locks"),
    ("name", r#"name = "orders::pay""#),
    ("crate", "crate = lock_runtime"),
];

/// `once_per` has its own rules, so one function has all that it accepts, one only what it needs, and one borrows.
const ONCE_PER: &str = r#"
#[distributed_lock(once_per = "pay:{order.id}", database = DATABASE, transaction = tx)]
async fn shortest(order: Order, db: Pool) -> Result<(), Failure> {
    work((tx, order)).await.map(drop)
}
#[distributed_lock(once_per = "pay:{order.id}", database = DATABASE, transaction = tx, ignore = [locks],
    keys = ["a:{order.id}", order.id.as_str()], remember = order.time(), wait = order.time(), ttl = order.time(),
    max_hold = order.time(), redis = required, release = confirmed, isolation = serializable, manager = locks,
    on_error = |error| Err(error.into()), on_replay = |value| value.or(Ok(order.find())), name = "orders::pay",
    crate = lock_runtime)]
async fn longest(order: Order, locks: LockManager, db: Pool) -> Result<Result<Option<u64>, ()>, Failure> {
    work((tx, order, locks)).await.map(Ok)
}
#[distributed_lock(once_per = "pay:{order.id}", database = DATABASE, transaction = tx)]
async fn borrowing(order: &Order, db: &Pool) -> Result<u64, Failure> {
    Ok(work((tx, order)).await?.unwrap_or(0))
}
pub fn spawn_once_per(orders: [Order; 3], locks: LockManager, db: Pool) {
    let ([first, second, third], pool) = (orders, db.clone());
    tokio::spawn(async move { borrowing(&third, &pool).await });
    tokio::spawn(shortest(first, db.clone()));
    tokio::spawn(longest(second, locks, db));
}
"#;

fn name_of(text: &str) -> &'static str {
    let setting = SETTINGS.iter().find(|setting| setting.1 == text);
    setting.expect("each text is from the list").0
}

fn is_accepted(settings: &Settings) -> bool {
    let names: Vec<_> = settings.iter().map(|text| name_of(text)).collect();
    let has_twice = names.iter().collect::<BTreeSet<_>>().len() < names.len();
    let has_both_keys = names.contains(&"key") && names.contains(&"keys");
    !has_twice && !has_both_keys && table::allows(&names)
}

/// The pair with each smallest set of the arguments that it needs.
fn completed(pair: [&'static str; 2]) -> Vec<Settings> {
    let rows = table::rows();
    let needed: BTreeSet<_> = rows.iter().flat_map(|row| table::names(row[1])).collect();
    let needed: Vec<_> = SETTINGS.iter().filter(|it| needed.contains(it.0)).collect();
    let subsets = (0..1_usize << needed.len()).map(|bits| {
        let chosen = (0..needed.len()).filter(|bit| bits >> bit & 1 == 1);
        chosen.map(|bit| needed[bit].1).chain(pair).collect()
    });
    let accepted: BTreeSet<Settings> = subsets.filter(is_accepted).collect();
    let is_smallest = |one: &&Settings| !accepted.iter().any(|it| it != *one && it.is_subset(one));
    accepted.iter().filter(is_smallest).cloned().collect()
}

fn function(number: usize, settings: &Settings, database: &str) -> String {
    let has = |name| settings.iter().any(|text| name_of(text) == name);
    let mut arguments = Vec::from_iter(settings.iter().copied());
    if !has("key") && !has("keys") && !has("idempotency_key") {
        arguments.push(r#"key = "order:{order.id}""#);
    }
    if !has("ttl") && (has("extend = false") || has("hold_at_least")) {
        arguments.push(r#"ttl = "8s""#);
    }
    let mut arguments = arguments.join(", ").replace("DATABASE", database);
    if !has("transaction") {
        // The closure may then be called after the body, which has taken the parameters.
        arguments = arguments.replace("order.find()", "Some(0)");
    }
    let bound = [("lease", "lease, "), ("transaction", "tx, ")];
    let bound: String = bound.iter().filter(|it| has(it.0)).map(|it| it.1).collect();
    // The body of a transaction must not use its pool.
    let pool = if has("transaction") { "" } else { "db" };
    format!(
        "#[distributed_lock({arguments})]
async fn pair_{number}(order: Order, locks: LockManager, db: Pool) -> Result<Option<u64>, Failure> {{
    work(({bound}order, locks, {pool})).await
}}
pub fn spawn_{number}(order: Order, locks: LockManager, db: Pool) {{
    tokio::spawn(pair_{number}(order, locks, db));
}}
"
    )
}

fn module((name, pool, database): Driver, all: &[Settings], more: &str) -> String {
    let functions = all.iter().enumerate();
    let functions = functions.map(|(number, settings)| function(number, settings, database));
    let functions = functions.collect::<String>() + &more.replace("DATABASE", database);
    format!("pub mod {name} {{\nuse super::*;\ntype Pool = {pool};\n{functions}}}\n")
}

pub fn source() -> String {
    let overview = table::PAGE.lines().filter(|line| line.starts_with("| ["));
    for argument in overview.flat_map(table::names) {
        let is_known = |it: &(&str, _)| it.0.split(' ').next() == Some(argument);
        let is_known = SETTINGS.iter().any(is_known) || ["once_per", "ignore"].contains(&argument);
        assert!(is_known, "add {argument} to the list");
    }
    let texts = SETTINGS.map(|setting| setting.1);
    let pairs = texts
        .iter()
        .flat_map(|&one| texts.map(|other| [one, other]));
    let all: BTreeSet<_> = pairs
        .filter(|it| it[0] <= it[1])
        .flat_map(completed)
        .collect();
    let has_database = |settings: &Settings| settings.iter().any(|it| name_of(it) == "database");
    let (with, without): (Vec<_>, Vec<_>) = all.into_iter().partition(has_database);
    assert!(!with.is_empty() && !without.is_empty());
    let modules = PAIRED_DRIVERS.map(|name| {
        let driver = DRIVERS.into_iter().find(|driver| driver.0 == name);
        module(driver.expect("each name is from the list"), &with, ONCE_PER)
    });
    modules.concat() + &module(NO_DRIVER, &without, "")
}
