//! The result key, the hash of the request and the JSON of the result.

use super::*;

/// Deployed services compare these with their stored results, so no release may change them.
#[tokio::test]
async fn the_key_the_hash_and_the_json_are_fixed() {
    #[derive(Serialize)]
    struct Order {
        note: Option<u8>,
        items: Vec<Option<u8>>,
        id: i128,
    }

    #[distributed_lock(once_per = "pay:{{{id}}}:{order.id}", database = db, transaction = _tx)]
    async fn pay(
        id: String,
        db: SqlitePool,
        coupon: Option<u8>,
        order: Order,
        tip: Option<u8>,
    ) -> Result<Result<u8, String>, Error> {
        Ok(coupon.ok_or("no coupon".to_owned()))
    }
    #[distributed_lock(once_per = "event:{id}", name = "event", database = db, transaction = _tx)]
    async fn event(db: SqlitePool, id: u128) -> Result<(), Error> {
        Ok(())
    }

    let db = sqlite().await;
    for (id, coupon) in [("é\"", Some(9)), ("b", None)] {
        let order = Order {
            note: None,
            items: vec![None],
            id: -2,
        };
        let paid = alone().scope(pay(id.to_owned(), db.clone(), coupon, order, None));
        assert_eq!(paid.await.unwrap().ok(), coupon);
    }
    alone().scope(event(db.clone(), 1 << 64)).await.unwrap();

    let order = b"\xa2\x62id\x21\x65items\x81\xf6".as_slice();
    let expected = [
        record(
            "event:18446744073709551616",
            b"\x81\xc2\x49\x01\0\0\0\0\0\0\0\0",
            r#"{"Ok":null}"#,
        ),
        record(
            "pay:{b}:-2",
            &[b"\x83\x61b\xf6", order].concat(),
            r#"{"Err":"no coupon"}"#,
        ),
        record(
            "pay:{é\"}:-2",
            &[b"\x83\x63\xc3\xa9\"\x09", order].concat(),
            r#"{"Ok":9}"#,
        ),
    ];
    assert_eq!(records(&db).await, expected);
}

#[tokio::test]
async fn the_hash_of_a_float_an_enum_and_a_uuid_is_fixed() {
    #[derive(Serialize)]
    enum Method {
        Cash,
        Card(u8),
        Split { cash: u8 },
    }

    #[distributed_lock(once_per = "pay:{id}", name = "pay", database = db, transaction = _tx)]
    async fn pay(
        db: SqlitePool,
        id: uuid::Uuid,
        rates: (f32, f64, f64),
        methods: [Method; 3],
    ) -> Result<(), Error> {
        Ok(())
    }

    let db = sqlite().await;
    let id = uuid::Uuid::from_bytes(*b"0123456789abcdef");
    let methods = [Method::Cash, Method::Card(1), Method::Split { cash: 2 }];
    let paid = pay(db.clone(), id, (0.1, 0.1, 1.5), methods);
    alone().scope(paid).await.unwrap();

    let request = [
        b"\x83".as_slice(),
        b"\x500123456789abcdef",
        b"\x83\xfa\x3d\xcc\xcc\xcd\xfb\x3f\xb9\x99\x99\x99\x99\x99\x9a\xf9\x3e\x00",
        b"\x83\x64Cash\xa1\x64Card\x01\xa1\x65Split\xa1\x64cash\x02",
    ];
    let key = "pay:30313233-3435-3637-3839-616263646566";
    let expected = record(key, &request.concat(), r#"{"Ok":null}"#);
    assert_eq!(records(&db).await, [expected]);
}

#[tokio::test]
async fn only_the_none_fields_of_structs_are_left_out() {
    #[derive(Serialize)]
    struct Newtype(Option<Box<Action>>);
    #[derive(Serialize)]
    enum Action {
        Capture(Option<u8>),
        Refund(Option<u8>),
        Old {
            cents: u8,
        },
        #[serde(rename = "Old")]
        New {
            note: Option<u8>,
            cents: u8,
        },
        Pair(u8, Newtype),
        Patch(BTreeMap<u8, Vec<Action>>),
        Json(serde_json::Value),
    }
    use Action::*;

    #[distributed_lock(once_per = "pay:{id}", name = "pay", ttl = "30s", database = db, transaction = _tx)]
    async fn pay(db: SqlitePool, id: u8, action: Action) -> Result<(), Error> {
        Ok(())
    }

    let nested = |action| {
        let pair = Pair(1, Newtype(Some(Box::new(action))));
        Patch([(1, vec![pair])].into())
    };
    let json = |text: &str| Json(text.parse().unwrap());
    let (cents, db) = (5, sqlite().await);
    let new = |note| nested(New { note, cents });
    for (id, first, retry, is_same) in [
        (1, nested(Old { cents }), new(None), true),
        (2, nested(Old { cents }), new(Some(0)), false),
        (3, Capture(None), Refund(None), false),
        (4, json(r#"{"a":null}"#), json(r#"{"b":null}"#), false),
    ] {
        alone().scope(pay(db.clone(), id, first)).await.unwrap();
        match alone().scope(pay(db.clone(), id, retry)).await {
            Ok(()) => assert!(is_same, "{id}"),
            Err(Error::Lock(LockError::Conflict { .. })) => assert!(!is_same, "{id}"),
            Err(error) => panic!("{error:?}"),
        }
    }
}
