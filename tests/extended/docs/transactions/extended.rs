#[derive(serde::Serialize)]
struct Request(
    IdempotencyKey,
    u32,
    #[serde(skip_serializing_if = "Option::is_none")] Option<i64>,
);

#[derive(serde::Serialize, serde::Deserialize)]
#[serde(untagged)]
enum Debited {
    Paid(bool),
    WithBalance { paid: bool, cents: i64 },
}
