//! The functions for both ORMs in `docs/reference/transactions.md`.

use anyhow::Result;
use diesel::ExpressionMethods;
use diesel_async::pooled_connection::deadpool::Pool;
use diesel_async::{AsyncPgConnection, RunQueryDsl};
use lock_runtime::distributed_lock;
use sea_orm::{ActiveModelTrait, DatabaseConnection, Set};

mod booking {
    use sea_orm::entity::prelude::*;

    #[derive(Clone, Debug, DeriveEntityModel)]
    #[sea_orm(table_name = "bookings")]
    pub struct Model {
        #[sea_orm(primary_key, auto_increment = false)]
        pub id: i64,
    }

    #[derive(Clone, Copy, Debug, EnumIter, DeriveRelation)]
    pub enum Relation {}

    impl ActiveModelBehavior for ActiveModel {}
}

diesel::table! {
    bookings (id) {
        id -> BigInt,
    }
}

#[distributed_lock(once_per = "pay:{id}", database = db, transaction = tx)]
pub async fn with_sea_orm(db: DatabaseConnection, id: i64) -> Result<i64> {
    let booking = booking::ActiveModel { id: Set(id) };
    Ok(booking.insert(tx).await?.id)
}

#[distributed_lock(once_per = "book:{id}", database = db, transaction = tx)]
pub async fn with_diesel(db: Pool<AsyncPgConnection>, id: i64) -> Result<usize> {
    let inserted = diesel::insert_into(bookings::table)
        .values(bookings::id.eq(id))
        .execute(tx)
        .await?;
    Ok(inserted)
}
