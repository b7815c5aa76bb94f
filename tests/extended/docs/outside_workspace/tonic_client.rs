//! The client for tonic tells an answer of the service from a failure of its connection.

use lock_tests::DEADLINE;
use lock_tests::processes::{Peer, example};
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Speaks just enough HTTP/2 to reset the first request with this error code.
async fn reset_first_request(listener: TcpListener, code: u8) -> io::Result<TcpStream> {
    const HEADERS: u8 = 1;
    const RST_STREAM: u8 = 3;
    const SETTINGS: u8 = 4;
    let (mut stream, _) = listener.accept().await?;
    let (mut preface, mut frame) = ([0; 24], [0; 9]);
    stream.read_exact(&mut preface).await?;
    stream
        .write_all(&[0, 0, 0, SETTINGS, 0, 0, 0, 0, 0])
        .await?;
    while frame[3] != HEADERS {
        stream.read_exact(&mut frame).await?;
        let length = u16::from_be_bytes([frame[1], frame[2]]);
        stream.read_exact(&mut vec![0; length.into()]).await?;
    }
    let reset = [0, 0, 4, RST_STREAM, 0, 0, 0, 0, 1, 0, 0, 0, code];
    stream.write_all(&reset).await?;
    Ok(stream)
}

/// tonic gives these errors the codes that the service uses for 500, 503 and 429.
#[tokio::test]
async fn a_request_that_is_reset_has_no_answer() {
    for code in [2, 7, 11] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut command = example("tonic_client");
        command.args([&address, "1", "a", "500"]);
        let mut client = Peer::start(command);
        let reset = tokio::time::timeout(DEADLINE, reset_first_request(listener, code));
        let _open = reset.await.unwrap().unwrap();
        let (status, lines) = client.finish().await;
        assert_eq!((status.code(), lines), (Some(1), vec![]), "code {code}");
    }
}
