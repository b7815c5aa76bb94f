//! Long chains of callers above a guarded function. To prove that the outermost one is `Send`, the compiler follows each type in its
//! future, up to `recursion_limit`.

use crate::{DRIVERS, Driver, NO_DRIVER};

const WITHOUT_DATABASE: [&str; 4] = [
    "",
    "on_cancel = finish",
    r#"remember = "24h""#,
    r#"remember = "24h", on_cancel = stop"#,
];

const WITH_DATABASE: [&str; 3] = [
    r#"remember = "24h", database = DATABASE"#,
    "database = DATABASE, transaction = _tx",
    r#"remember = "24h", database = DATABASE, transaction = _tx"#,
];

const SPAWN: &str = "pub fn start(db: Pool) { tokio::spawn(async move { OUTERMOST(db).await }); }";

const ROUTE: &str = "
async fn handler(axum::extract::State(db): axum::extract::State<Pool>) -> Result<String, axum::http::StatusCode> {
    Ok(OUTERMOST(db).await?.to_string())
}
pub fn start(db: Pool) -> axum::Router {
    axum::Router::new().route(\"/\", axum::routing::post(handler)).with_state(db)
}";

/// The name of a chain, the attribute of each caller, their number, and what uses the outermost one.
const CHAINS: [(&str, &str, usize, &str); 3] = [
    ("plain", "", 24, SPAWN),
    (
        "guarded",
        r#"#[distributed_lock(key = "caller:NUMBER", ttl = "8s")]"#,
        19,
        SPAWN,
    ),
    ("traced", "#[tracing::instrument(skip_all)]", 8, ROUTE),
];

fn module((driver, pool, database): Driver, kind: usize, arguments: &str) -> String {
    let function = |attribute: &str, number: usize, body: &str| {
        let attribute = attribute.replace("NUMBER", &number.to_string());
        format!(
            "{attribute}\nasync fn call_{number}(db: Pool) -> Result<u64, LockError> {{ {body} }}\n"
        )
    };
    let arguments = arguments.replace("DATABASE", database);
    let attribute = format!(r#"#[distributed_lock(key = "order", ttl = "8s", {arguments})]"#);
    let innermost = function(&attribute, 0, "drop(db); Ok(0)");
    let chains = CHAINS.map(|(chain, attribute, depth, user)| {
        let body = |callee| format!("Ok(call_{callee}(db).await? + 1)");
        let callers = (1..=depth).map(|number| function(attribute, number, &body(number - 1)));
        let callers: String = callers.collect();
        let user = user.replace("OUTERMOST", &format!("call_{depth}"));
        format!(
            "pub mod {driver}_{kind}_{chain} {{\nuse super::*;\ntype Pool = {pool};\n{innermost}{callers}{user}\n}}\n"
        )
    });
    chains.concat()
}

pub fn source() -> String {
    let modules = |driver: Driver, all: &[&str]| -> String {
        let kinds = all.iter().enumerate();
        kinds.map(|(kind, it)| module(driver, kind, it)).collect()
    };
    let with_database = DRIVERS.map(|driver| modules(driver, &WITH_DATABASE));
    with_database.concat() + &modules(NO_DRIVER, &WITHOUT_DATABASE)
}
