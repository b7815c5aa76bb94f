//! The functions for both ORMs in `docs/reference/databases.md`.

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
        pub customer: i64,
        #[sea_orm(primary_key, auto_increment = false)]
        pub id: i64,
    }

    #[derive(Clone, Copy, Debug, EnumIter, DeriveRelation)]
    pub enum Relation {}

    impl ActiveModelBehavior for ActiveModel {}
}

diesel::table! {
    bookings (customer, id) {
        customer -> BigInt,
        id -> BigInt,
    }
}

#[distributed_lock(once_per = "pay:{customer}:{id}", database = db, transaction = tx)]
pub async fn with_sea_orm(db: DatabaseConnection, customer: i64, id: i64) -> Result<i64> {
    let booking = booking::ActiveModel {
        customer: Set(customer),
        id: Set(id),
    };
    Ok(booking.insert(tx).await?.id)
}

#[distributed_lock(once_per = "book:{customer}:{id}", database = db, transaction = tx)]
pub async fn with_diesel(db: Pool<AsyncPgConnection>, customer: i64, id: i64) -> Result<usize> {
    let inserted = diesel::insert_into(bookings::table)
        .values((bookings::customer.eq(customer), bookings::id.eq(id)))
        .execute(tx)
        .await?;
    Ok(inserted)
}
