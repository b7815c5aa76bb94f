#[derive(serde::Serialize)]
struct Request(uuid::Uuid, u32, #[serde(skip_serializing_if = "Option::is_none")] Option<i64>);

#[derive(serde::Serialize, serde::Deserialize)]
#[serde(untagged)]
enum Booked {
    Id(i64),
    WithTotal { id: i64, cents: u32 },
}
