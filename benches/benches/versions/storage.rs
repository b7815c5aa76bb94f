//! Measures how many bytes a payment adds to PostgreSQL's write-ahead log (WAL) and to `lock_claims_v1`.

use lock_tests::Postgres;

use crate::{Call, Error, Versions};

const PAYMENTS: usize = 20_000;

pub(crate) async fn measure(versions: &mut Versions, postgres: &Postgres) -> Result<(), Error> {
    let (mut wal, mut table) = ([0.0; 2], [0.0; 2]);
    for side in 0..2 {
        postgres.query("TRUNCATE lock_claims_v1, ledger");
        postgres.query("CHECKPOINT");
        let start = postgres.query("SELECT pg_current_wal_lsn()");
        for _ in 0..PAYMENTS {
            versions.time(side, Call::Payment).await?;
        }

        let per_payment = |bytes: &str| {
            postgres
                .query(&format!("SELECT ({bytes})::float8 / {PAYMENTS}"))
                .parse::<f64>()
        };
        wal[side] = per_payment(&format!("pg_current_wal_lsn() - '{start}'"))?;
        table[side] = per_payment("pg_total_relation_size('lock_claims_v1')")?;
    }

    println!("\n| bytes per payment | the commit | this version | ratio |\n|---|---|---|---|");
    for (name, [old, new]) in [("WAL", wal), ("table and indexes", table)] {
        println!("| {name} | {old:.0} | {new:.0} | {:.2} |", new / old);
    }
    Ok(())
}
