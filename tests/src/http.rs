//! A small HTTP client that opens a connection for each request.

use crate::wait::DEADLINE;
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The response of a service.
#[derive(Debug)]
pub struct Response {
    /// The status code, for example 200.
    pub status: u16,
    /// The status line and the headers.
    pub head: String,
    /// The whole body.
    pub body: String,
}

impl Response {
    /// Returns the value of a header. The name is case-insensitive.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(": "));
        let found = headers.find(|header| header.0.eq_ignore_ascii_case(name))?;
        Some(found.1)
    }
}

/// Sends a request and waits for the response. `what` is `GET /path`, or `POST /path` with a JSON body.
pub async fn ask(address: &str, what: &str, body: &str) -> Response {
    answer(send(address, what, body).await).await
}

/// Like [`ask`], for a service that may be starting or stopping.
///
/// # Errors
/// If no service listens, if it closes the connection without a valid response, or if the response takes too long.
pub async fn try_ask(address: &str, what: &str, body: &str) -> io::Result<Response> {
    try_answer(try_send(address, what, "", body).await?).await
}

/// Sends a whole request on a new connection.
pub async fn send(address: &str, what: &str, body: &str) -> TcpStream {
    let sent = try_send(address, what, "", body).await;
    sent.expect("the service listens")
}

/// Opens a connection whose request never ends. Like an event stream, it keeps a graceful shutdown waiting.
pub async fn send_half_a_request(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).await;
    let mut stream = stream.expect("the service listens");
    let written = stream.write_all(b"POST / HTTP/1.1\r\n").await;
    written.expect("the service reads");
    stream
}

/// Waits for the response to the request that was sent on this connection.
pub async fn answer(stream: TcpStream) -> Response {
    try_answer(stream).await.expect("an answer")
}

/// Like [`send`], with more headers. Each one ends with `\r\n`.
///
/// # Errors
/// If no service listens, or if the request cannot be written.
pub async fn try_send(
    address: &str,
    what: &str,
    headers: &str,
    body: &str,
) -> io::Result<TcpStream> {
    let length = body.len();
    // With HTTP/1.0, the response is never chunked.
    let request = format!(
        "{what} HTTP/1.0\r\nHost: {address}\r\n{headers}\
         Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(request.as_bytes()).await?;
    Ok(stream)
}

/// Like [`answer`], for a service that may be stopping.
///
/// # Errors
/// If the service closes the connection without a valid response, or if the response takes too long.
pub async fn try_answer(mut stream: TcpStream) -> io::Result<Response> {
    let mut text = String::new();
    timeout(DEADLINE, stream.read_to_string(&mut text)).await??;
    let unreadable = || io::Error::new(io::ErrorKind::InvalidData, text.clone());
    let (head, body) = text.split_once("\r\n\r\n").ok_or_else(unreadable)?;
    let status = head.split(' ').nth(1).and_then(|word| word.parse().ok());
    Ok(Response {
        status: status.ok_or_else(unreadable)?,
        head: head.to_owned(),
        body: body.to_owned(),
    })
}
