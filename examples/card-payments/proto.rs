//! The messages and the service, as tonic generates them from a `.proto` file.

#[derive(prost::Message)]
pub struct PayRequest {
    #[prost(string, tag = "1")]
    pub idempotency_key: String,
    #[prost(uint32, tag = "2")]
    pub cents: u32,
}

#[derive(prost::Message)]
pub struct PayReply {
    #[prost(uint64, tag = "1")]
    pub charge: u64,
}

include!(concat!(env!("OUT_DIR"), "/shop.Payments.rs"));
