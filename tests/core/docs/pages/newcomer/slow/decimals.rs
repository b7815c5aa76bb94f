use lock_runtime::{LockError, LockManager, distributed_lock};
use rust_decimal::Decimal;

#[derive(serde::Serialize, serde::Deserialize)]
struct Receipt {
    #[serde(with = "rust_decimal::serde::arbitrary_precision")]
    total: Decimal,
    #[serde(with = "rust_decimal::serde::arbitrary_precision_option")]
    discount: Option<Decimal>,
}

#[distributed_lock(idempotency_key = "pay:{id}", remember = "1h", request = ())]
async fn pay(id: u32, total: Decimal) -> Result<Receipt, LockError> {
    let discount = Some(-total);
    Ok(Receipt { total, discount })
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let (locks, mut random) = (LockManager::in_memory(), fastrand::Rng::with_seed(164));
    for id in 0..1000 {
        let digits = random.i128(0..10_i128.pow(id % 29));
        let total = Decimal::from_i128_with_scale(digits, random.u32(0..=28));

        locks.scope(pay(id, total)).await.unwrap();
        let again = locks.scope(pay(id, Decimal::ONE)).await.unwrap();
        assert_eq!((again.total, again.discount), (total, Some(-total)));
    }
}
