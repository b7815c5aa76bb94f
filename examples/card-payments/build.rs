//! Generates the gRPC service from a definition in Rust, so that the tests do not need `protoc`.

use tonic_build::manual::{Builder, Method, Service};

fn main() {
    let pay = Method::builder()
        .name("pay")
        .route_name("Pay")
        .input_type("super::PayRequest")
        .output_type("super::PayReply")
        .codec_path("tonic_prost::ProstCodec");
    let service = Service::builder().package("shop").name("Payments");
    Builder::new().compile(&[service.method(pay.build()).build()]);
}
